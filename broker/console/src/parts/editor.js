import { useLayoutEffect, useMemo, useRef } from "../../vendor/hooks.js";
import { html } from "../core/html.js";
import { Field } from "./form.js";
import { Message, printable } from "./text.js";

/** @typedef {{line: number, column?: number, reason: string}} Mark A line counts from 1, and 0 is the whole text. A `FileProblem` fits. */

/** A text area cannot show escapes, so the lines with hidden characters are marked. @param {string[]} lines @returns {Mark[]} */
function hiddenCharacters(lines) {
	const found = lines.flatMap((text, at) => {
		const line = text.replace(/[\t\r]/g, " ");
		const shown = printable(line);
		return shown === line ? [] : [{ line: at + 1, reason: `has hidden characters: ${shown.trim().slice(0, 200)}` }];
	});
	return found.slice(0, 10);
}

/**
 * A text area with line numbers and marks. It grows from `rows` to `maxRows` lines. Tab leaves it, as in any field.
 * @param {import("./form.js").FieldProps & {value: string, onChange: (value: string) => void, marks?: Mark[], rows?: number, maxRows?: number}} props
 */
export function Editor({ label, hint, error, required, value, onChange, marks = [], rows = 8, maxRows = 28, ...rest }) {
	const area = useRef(/** @type {HTMLTextAreaElement | null} */ (null));
	const gutter = useRef(/** @type {HTMLElement | null} */ (null));
	const lines = useMemo(() => value.split("\n"), [value]);
	const numbers = useMemo(() => lines.map((_, at) => at + 1).join("\n"), [lines.length]);
	const all = [...marks, ...useMemo(() => hiddenCharacters(lines), [lines])];
	const follow = () => gutter.current?.style.setProperty("translate", `0 ${-(area.current?.scrollTop ?? 0)}px`);
	useLayoutEffect(follow);
	function select(/** @type {number} */ line, column = 1) {
		const start = lines.slice(0, line - 1).reduce((sum, text) => sum + text.length + 1, 0);
		const before = [...(lines[line - 1] ?? "")].slice(0, column - 1).join("");
		area.current?.focus();
		area.current?.setSelectionRange(start + before.length, start + (lines[line - 1]?.length ?? 0));
		area.current?.scrollTo(0, (area.current.scrollHeight * (line - 4)) / lines.length);
	}
	const stripes = all.map(({ line }) => line > 0 && html`<i style=${{ top: `${line - 1}lh` }} />`);
	const reasons = all.map(
		({ line, column, reason }) => html`
		<li>${line > 0 && html`<button type="button" onClick=${() => select(line, column)}>Line ${line}${column && `, column ${column}`}</button> `}<${Message} value=${reason} /></li>`,
	);
	const control = (/** @type {object} */ attributes) => html`
		<div class="editor" style=${{ "--digits": String(Math.max(2, String(lines.length).length)) }}>
			<div class="gutter" ref=${gutter} aria-hidden="true">${stripes}<pre>${numbers}</pre></div>
			<textarea ref=${area} dir="ltr" wrap="off" spellcheck=${false} autocapitalize="off" autocomplete="off" value=${value}
				rows=${Math.min(maxRows, Math.max(rows, lines.length + 1))} onScroll=${follow}
				onInput=${(event) => onChange(event.target.value)} ...${attributes} aria-invalid=${!!error || marks.length > 0} ...${rest} />
		</div>
		<ul class="marks" aria-live="polite">${reasons}</ul>`;
	return html`<${Field} ...${{ label, hint, error, required }}>${control}<//>`;
}
