// Text that users or their programs have written. It cannot hide characters or change the direction of its neighbours.

import { count, time } from "../core/format.js";
import { classes, html } from "../core/html.js";

/** Control and format characters, and half pairs. Emoji and some scripts need the joiners after their letters. */
const HIDDEN = /((?<![^\p{ASCII}\p{C}])[\u200c\u200d]|(?![\u200c\u200d])[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}])/u;

/** @param {string} character */
function escapeOf(character) {
	const hex = (character.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, "0");
	return { "\n": "\\n", "\r": "\\r", "\t": "\\t" }[character] ?? `\\u{${hex}}`;
}

/** Does what `Text` does where only a string fits: in a title, a label or an option. @param {string} text */
export const printable = (text) => text.replace(new RegExp(HIDDEN, "gu"), escapeOf);

/** Returns a text with its hidden characters as marked escapes. @param {string} text @returns {Children} */
export function escaped(text, multiline = false) {
	const parts = text.split(HIDDEN);
	const isLayout = (/** @type {string} */ part) => multiline && (part === "\n" || part === "\t");
	// Binary data would make an element of every other character.
	const mark = (/** @type {string} */ part, /** @type {number} */ at) =>
		at < 2000 ? html`<span class="escape">${escapeOf(part)}</span>` : escapeOf(part);
	if (parts.every((part, at) => at % 2 === 0 || isLayout(part))) return text;
	return parts.map((part, at) => (at % 2 === 0 || isLayout(part) ? part : mark(part, at)));
}

/**
 * Shows untrusted text. `multiline` keeps line breaks, and `max` is the most characters that are shown.
 * @param {{value: string, mono?: boolean, multiline?: boolean, max?: number}} props
 */
export function Text({ value, mono, multiline, max = 10_000 }) {
	const rest = value.length > max && html`<span class="muted">… ${count(value.length - max)} more characters</span>`;
	// A table breaks a single word last.
	const name = /^\S{1,80}$/.test(value) ? value : undefined;
	return html`<bdi class=${classes("text", mono && "mono")} data-name=${name}>${escaped(value.slice(0, max), multiline)}${rest}</bdi>`;
}

/** Makes a `Text` of a string, and leaves other content as it is. @param {Children} content @returns {Children} */
export const asText = (content) => (typeof content === "string" ? html`<${Text} value=${content} />` : content);

/** Shows a message of the broker or a plugin, with the words between backticks as code. @param {{value: string}} props */
export function Message({ value }) {
	const parts = value.slice(0, 10_000).split(/`([^`\n]+)`/);
	const shown = parts.map((part, at) => (at % 2 ? html`<code>${escaped(part)}</code>` : escaped(part, true)));
	return html`<bdi class="text" dir="ltr">${shown}${value.length > 10_000 && "…"}</bdi>`;
}

/** A link whose text is an untrusted name. @param {{href: string, name: string, note?: string}} props */
export const NameLink = ({ href, name, note }) =>
	html`<a class="name" href=${href}><${Text} value=${name} />${note && html`<div class="hint"><${Text} value=${note} /></div>`}</a>`;

/** A time in the browser's zone, with UTC as its tooltip. @param {{value: Int64, precise?: boolean}} props */
export function Time({ value, precise }) {
	const utc = new Date(Number(value)).toJSON();
	return html`<time datetime=${utc} title=${utc}>${time(value, precise)}</time>`;
}
