// Text in a block. Long text is shown in parts, so that a large record does not freeze the page.

import { useMemo, useState } from "../../vendor/hooks.js";
import { count } from "../core/format.js";
import { html } from "../core/html.js";
import { jsonTokens } from "../core/json.js";
import { Button, CopyButton } from "./button.js";
import { escaped } from "./text.js";

/** @import { Token } from "../core/json.js" */

/** The characters of one part. */
const PART = 30_000;

/** Returns the first characters of tokens as elements, and the number of the others. @param {Token[]} tokens @param {number} limit */
function coloured(tokens, limit) {
	const shown = [];
	let left = limit;
	for (const { kind, text } of tokens) {
		const part = left > 0 && escaped(text.slice(0, left), true);
		if (part) shown.push(kind === "mark" ? part : html`<span class="json-${kind}">${part}</span>`);
		left -= text.length;
	}
	return { shown, rest: Math.max(0, -left) };
}

/** @param {{tokens: Token[], text: string}} props */
function Block({ tokens, text }) {
	const [limit, setLimit] = useState(PART);
	const { shown, rest } = useMemo(() => coloured(tokens, limit), [tokens, limit]);
	return html`
		<div class="code">
			<${CopyButton} text=${text} />
			<pre dir="ltr">${shown}</pre>
			${rest > 0 && html`<${Button} onClick=${() => setLimit(limit * 4)}>Show more (${count(rest)} characters left)<//>`}
		</div>`;
}

/** @param {string} text @returns {Token[]} */
const plain = (text) => [{ kind: "mark", text }];

/** Shows untrusted text as it is, with a button that copies it. @param {{text: string}} props */
export const Code = ({ text }) => html`<${Block} text=${text} tokens=${useMemo(() => plain(text), [text])} />`;

/**
 * Shows a text as indented JSON, or as it is if it is not JSON. Numbers keep every digit. `inline` shows its first
 * `max` characters on one line, for a table. `cut` says that it is the beginning of JSON.
 * @param {{text: string, inline?: boolean, max?: number, cut?: boolean}} props
 */
export function JsonView({ text, inline, max = 300, cut }) {
	const tokens = useMemo(() => jsonTokens(text, inline, cut) ?? plain(text), [text, inline, cut]);
	if (!inline) return html`<${Block} text=${text} tokens=${tokens} />`;
	const { shown, rest } = coloured(tokens, max);
	return html`<bdi class="text mono" dir="ltr">${shown}${rest > 0 && "…"}</bdi>`;
}
