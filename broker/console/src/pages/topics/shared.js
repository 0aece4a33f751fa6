// What the pages for topics and for groups have in common.

import { Badge, Card, format, html, link, NameLink, Notice, Table, TextField } from "../../ui.js";

/** @import { Health, TopicSummary } from "./types.js" */

/** @type {Record<Health, [Tone, string]>} */
const HEALTH = {
	healthy: ["good", "Healthy"],
	"under-replicated": ["warn", "Under-replicated"],
	"plugin-halted": ["bad", "Plugin halted"],
	stopped: ["bad", "Stopped"],
	"under-min-isr": ["bad", "Too few in sync"],
	offline: ["bad", "Offline"],
};

/** @param {{health: Health}} it */
export const healthOf = ({ health }) => html`<${Badge} dot tone=${HEALTH[health][0]}>${HEALTH[health][1]}<//>`;

/** @param {TopicSummary} topic */
export const kindOf = ({ kind }) =>
	kind !== "topic" && html`<${Badge} tone=${kind === "internal" ? "neutral" : "accent"}>${kind}<//>`;

/** The broker counts offsets, and a record that a plugin drops has one, too. @param {TopicSummary} topic */
export const atMost = ({ records, plugins }) => (records && plugins.length > 0 ? "up to " : "");

/** @param {string} name @param {string} [note] */
export const topicLink = (name, note) => html`<${NameLink} href=${link`/topics/${name}`} name=${name} note=${note} />`;

/** Returns null for a text that is no integer. @param {string} text */
export const integer = (text) => (/^\s*-?\d+\s*$/.test(text) ? BigInt(text) : null);

/** Reads the value of a field for a time. @param {string} text */
export const milliseconds = (text) => (Number.isNaN(Date.parse(text)) ? null : Date.parse(text));

/** Reads "0, 2". Returns undefined for an empty text, which means all, and null for a wrong one. @param {string} text */
export function partitionsOf(text) {
	const words = text.split(/[\s,]+/).filter(Boolean);
	if (words.length === 0) return undefined;
	return words.every((it) => /^\d{1,9}$/.test(it)) ? words.map(Number) : null;
}

/** @param {{value: string}} props */
export const PartitionsField = (props) => html`
	<${TextField} label="Partitions" placeholder="All" error=${partitionsOf(props.value) === null && "write numbers, such as 0, 2"} ...${props} />`;

/** @param {{value: string}} props */
export const IntegerField = (props) =>
	html`<${TextField} mono error=${props.value.length > +props.value.startsWith("-") && integer(props.value) === null && "write a whole number"} ...${props} />`;

/** @param {object} props */
export const TimeField = (props) =>
	html`<${TextField} label="Time" type="datetime-local" step="1" hint=${Intl.DateTimeFormat().resolvedOptions().timeZone} ...${props} />`;

/** Returns the exact sum of a figure of rows. @template T @param {T[]} rows @param {(row: T) => number | bigint} of */
export const sum = (rows, of) => rows.reduce((total, row) => total + BigInt(of(row)), 0n);

/** @param {{warnings: string[]}} answer */
export const warningsOf = ({ warnings }) =>
	warnings.map((it) => html`<${Notice} tone="warn">${format.sentence(it)}<//>`);

/** The first rows of an effect. @param {{rows: unknown[], columns: unknown[]}} props */
export const EffectTable = ({ rows, columns }) => html`
	<${Card} flush>
		<${Table} label="The effect on each partition" columns=${columns} rows=${rows.slice(0, 200)} />
		${rows.length > 200 && html`<p class="padded muted">These are the first 200 of ${format.count(rows.length)} partitions.</p>`}
	<//>`;
