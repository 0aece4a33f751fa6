// Modal dialogs. At most one is open, and a navigation closes it.

import { useId, useLayoutEffect, useRef, useState } from "../../vendor/hooks.js";
import { useQuery } from "../core/data.js";
import { classes, html, Store, useStore } from "../core/html.js";
import { route } from "../core/router.js";
import { Button } from "./button.js";
import { Form, TextField } from "./form.js";
import { PlanView } from "./plan.js";
import { Loaded } from "./status.js";
import { Message, printable, Text } from "./text.js";
import { toastError } from "./toast.js";

const current = new Store(/** @type {{key: number, content: Children} | null} */ (null));
let lastKey = 0;

/** Shows a component whose root is a `Dialog` or a `FormDialog`. @param {Children} content */
export const openDialog = (content) => current.set({ key: ++lastKey, content });

export const closeDialog = () => current.set(null);

let lastPath = location.pathname;
route.subscribe(() => {
	if (lastPath !== location.pathname) closeDialog();
	lastPath = location.pathname;
});

export function Dialogs() {
	const open = useStore(current);
	return open && html`<div key=${open.key}>${open.content}</div>`;
}

/** `bare` leaves out the heading and the padding. @param {{title: string, wide?: boolean, bare?: boolean, children: Children}} props */
export function Dialog({ title, wide, bare, children }) {
	const [element, id] = [useRef(/** @type {HTMLDialogElement | null} */ (null)), useId()];
	useLayoutEffect(() => {
		const dialog = element.current;
		dialog?.showModal();
		/** @type {HTMLElement | null | undefined} */ (dialog?.querySelector("input, select, textarea"))?.focus();
		// This gives the focus back to the button that has opened the dialog.
		return () => dialog?.close();
	}, []);
	const onClick = (/** @type {Event} */ event) => bare && event.target === element.current && closeDialog();
	// A file picker that is cancelled sends this event, too.
	const onCancel = (/** @type {Event} */ event) => event.target === element.current && closeDialog();
	return html`
		<dialog ref=${element} class=${classes(wide && "wide", bare && "bare")} aria-labelledby=${id} onCancel=${onCancel} onClick=${onClick}>
			<header class=${bare ? "unseen" : undefined}>
				<h2 id=${id} class="grow"><${Text} value=${title} /></h2>
				${!bare && html`<${Button} kind="quiet" icon="close" label="Close" onClick=${closeDialog} />`}
			</header>
			${children}
		</dialog>`;
}

/**
 * A `Form` in a dialog, which closes when `onSubmit` succeeds.
 * @param {{title: string, wide?: boolean} & Parameters<typeof Form>[0]} props
 */
export function FormDialog({ title, wide, onSubmit, actions, ...form }) {
	async function submit() {
		// The user can close the dialog, or open another one, before the answer arrives.
		const own = current.value;
		try {
			await onSubmit();
		} catch (error) {
			if (current.value === own) throw error;
			toastError(error);
		}
		if (current.value === own) closeDialog();
	}
	const buttons = html`<${Button} onClick=${closeDialog}>Cancel<//>${actions}`;
	return html`<${Dialog} title=${title} wide=${wide}><${Form} onSubmit=${submit} actions=${buttons} ...${form} /><//>`;
}

/**
 * Returns whether the user has typed a name, and the field for it. Without a name, there is nothing to type.
 * @param {string | undefined} name
 * @param {string} [subject] What is confirmed. If it changes, the name must be typed again.
 * @returns {[boolean, Children]}
 */
export function useTypedName(name, subject) {
	const [typed, setTyped] = useState("");
	useLayoutEffect(() => setTyped(""), [subject]);
	if (name === undefined) return [true, null];
	const label = html`Type <strong><${Text} mono value=${name} /></strong> to confirm`;
	const field = html`<${TextField} label=${label} hint="This cannot be undone." mono value=${typed} onChange=${setTyped} />`;
	// Hidden characters are typed as they are shown.
	return [typed === name || typed === printable(name), field];
}

/** @param {Confirmation} props */
function Confirm({ title, effect, preview, name, submit, danger = true, run }) {
	const plan = useQuery(preview ? "preview" : null, async (signal) => preview?.(signal));
	const [isNamed, nameField] = useTypedName(name);
	return html`
		<${FormDialog} title=${title} submit=${submit} danger=${danger} disabled=${!isNamed || (preview && !plan.data)} onSubmit=${run}>
			${typeof effect === "string" ? html`<p><${Message} value=${effect} /></p>` : effect}
			${preview && html`<${Loaded} query=${plan}>${(data) => html`<${PlanView} plan=${data} empty=${null} />`}<//>`}
			${nameField}
		<//>`;
}

/** Shows the effect of a change, and makes it if the user agrees. @param {Confirmation} confirmation */
export const confirmChange = (confirmation) => openDialog(html`<${Confirm} ...${confirmation} />`);
