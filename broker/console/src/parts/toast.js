import { ApiError } from "../core/api.js";
import { refresh } from "../core/data.js";
import { sentence } from "../core/format.js";
import { html, Store, useStore } from "../core/html.js";
import { Icon } from "./icon.js";
import { Message } from "./text.js";

/** @typedef {{id: number, message: string, tone: "good" | "warn" | "bad"}} Toast */

const toasts = new Store(/** @type {Toast[]} */ ([]));
let lastId = 0;

/** @param {number} id */
const dismiss = (id) => toasts.set(toasts.value.filter((it) => it.id !== id));

/** Shows a message. A warning or an error stays until the user closes it. @param {string} message @param {Toast["tone"]} tone */
export function toast(message, tone = "good") {
	const id = ++lastId;
	const others = toasts.value.filter((it) => it.tone !== "good" && it.message !== message);
	toasts.set([...others.slice(-3), { id, message, tone }]);
	if (tone === "good") setTimeout(() => dismiss(id), 5000);
}

export const clearToasts = () => toasts.set([]);

/** @param {unknown} error */
export const toastError = (error) => toast(sentence(ApiError.from(error).message), "bad");

/** Reports a change with the broker's warnings, and loads the page's data again. @param {string} message @param {string[]} [warnings] */
export function done(message, warnings = []) {
	if (warnings.length > 0) toast(warnings.map(sentence).join("\n"), "warn");
	toast(message);
	refresh();
}

/** @param {Toast} toast */
const toastView = ({ id, message, tone }) => html`
	<div key=${id} class="toast ${tone}">
		<${Icon} name=${tone} />
		<p><${Message} value=${message} /></p>
		<button type="button" class="button quiet square" aria-label="Dismiss" onClick=${() => dismiss(id)}>
			<${Icon} name="close" />
		</button>
	</div>`;

/** The messages that go by themselves. They float above the page. */
export function Toasts() {
	const shown = useStore(toasts).filter(({ tone }) => tone === "good");
	return html`<section class="toasts" aria-label="Notifications" aria-live="polite">${shown.map(toastView)}</section>`;
}

/** The messages that stay. They take room of their own, so that they cover no button. */
export function Alerts() {
	const shown = useStore(toasts).filter(({ tone }) => tone !== "good");
	return html`<section class="alerts" aria-label="Warnings" aria-live="polite">${shown.map(toastView)}</section>`;
}
