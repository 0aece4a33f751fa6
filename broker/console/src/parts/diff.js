// The differences between two texts, line by line.

import { useMemo, useState } from "../../vendor/hooks.js";
import { plural } from "../core/format.js";
import { html } from "../core/html.js";
import { escaped } from "./text.js";

/** @typedef {{kind: "same" | "removed" | "added", text: string, before?: number, after?: number}} DiffLine */

/** The largest table of the comparison. Beyond it, the changed middle is shown as removed and added. */
const MOST_CELLS = 16_000_000;
const [CONTEXT, PART] = [3, 2000];

/**
 * Returns a function that gives the length of the longest common subsequence of two lists, from two positions on.
 * @param {string[]} old
 * @param {string[]} now
 */
function commonLengths(old, now) {
	const width = now.length + 1;
	const table = new Uint16Array(old.length * now.length > MOST_CELLS ? 0 : (old.length + 1) * width);
	const length = (/** @type {number} */ i, /** @type {number} */ j) => table[i * width + j] ?? 0;
	for (let i = old.length - 1; i >= 0 && table.length > 0; i--) {
		for (let j = now.length - 1; j >= 0; j--) {
			table[i * width + j] =
				old[i] === now[j] ? length(i + 1, j + 1) + 1 : Math.max(length(i + 1, j), length(i, j + 1));
		}
	}
	return length;
}

/** @param {string} before @param {string} after */
export function diffLines(before, after) {
	const linesOf = (/** @type {string} */ text) => (text === "" ? [] : text.replace(/\n$/, "").split("\n"));
	const [old, now] = [linesOf(before), linesOf(after)];
	let [head, oldEnd, nowEnd] = [0, old.length, now.length];
	while (head < oldEnd && head < nowEnd && old[head] === now[head]) head++;
	for (; head < oldEnd && head < nowEnd && old[oldEnd - 1] === now[nowEnd - 1]; oldEnd--) nowEnd--;
	const common = commonLengths(old.slice(head, oldEnd), now.slice(head, nowEnd));
	/** @type {DiffLine[]} */
	const lines = [];
	for (let [i, j] = [0, 0]; i < old.length || j < now.length;) {
		if (i < oldEnd === j < nowEnd && old[i] === now[j]) {
			lines.push({ kind: "same", text: old[i] ?? "", before: ++i, after: ++j });
		} else if (i < oldEnd && (j >= nowEnd || common(i - head + 1, j - head) >= common(i - head, j - head + 1))) {
			lines.push({ kind: "removed", text: old[i] ?? "", before: ++i });
		} else {
			lines.push({ kind: "added", text: now[j] ?? "", after: ++j });
		}
	}
	return lines;
}

/** @param {DiffLine} line */
function row({ kind, text, before, after }) {
	const tag = { same: "span", removed: "del", added: "ins" }[kind];
	const sign = { same: "", removed: "−", added: "+" }[kind];
	return html`<div class=${kind}><i>${before}</i><i>${after}</i><b>${sign}</b><${tag}>${escaped(text, true)}<//></div>`;
}

/** Shows the changed lines with some around them. @param {{before: string, after: string, label?: string}} props */
export function Diff({ before, after, label = "Differences" }) {
	const lines = useMemo(() => diffLines(before, after), [before, after]);
	const [[isWhole, limit], setShown] = useState(/** @type {[boolean, number]} */ ([false, PART]));
	const isChanged = (/** @type {DiffLine} */ line) => line.kind !== "same";
	if (!lines.some(isChanged)) return html`<p class="padded muted">There are no differences.</p>`;
	const isShown = lines.map(
		(_, at) => isWhole || lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(isChanged),
	);
	const rows = [];
	let at = 0;
	while (at < lines.length && rows.length < limit) {
		const start = at++;
		while (!isShown[start] && at < lines.length && !isShown[at]) at++;
		const gap = html`<button type="button" onClick=${() => setShown([true, limit])}>${plural(at - start, "unchanged line")}</button>`;
		rows.push(at - start > 1 ? gap : row(/** @type {DiffLine} */ (lines[start])));
	}
	const more = html`<button type="button" onClick=${() => setShown([isWhole, limit * 4])}>${plural(lines.length - at, "more line")}</button>`;
	return html`<div class="diff" role="group" aria-label=${label} dir="ltr">${rows}${at < lines.length && more}</div>`;
}
