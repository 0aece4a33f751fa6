// Numbers and times for people. A missing value is a dash.

/** @typedef {number | bigint | null | undefined} Figure */

const NONE = "–";
const exact = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const rounded = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** Every digit: 1,234,567. @param {Figure} value */
export const count = (value) => (value === null || value === undefined ? NONE : exact.format(value));

/** Three digits: 1.23M. @param {Figure} value */
export const compact = (value) => (value === null || value === undefined ? NONE : short.format(value));

/**
 * Marks a sum that lacks a part: ≥ 12. Such a zero says nothing, so it is a dash.
 * @template {Figure} T @param {T} value @param {unknown} isPartial @param {(value: T) => string} [show]
 */
export const atLeast = (value, isPartial, show = count) =>
	!isPartial ? show(value) : value ? `≥ ${show(value)}` : NONE;

/** 1 task, 2 tasks. @param {number | bigint} value @param {string} one */
export const plural = (value, one, many = `${one}s`) => `${count(value)} ${Number(value) === 1 ? one : many}`;

/** 1.5 MiB. @param {Figure} value */
export function bytes(value) {
	if (value === null || value === undefined) return NONE;
	const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
	let [rest, unit] = [Number(value), 0];
	for (; Math.abs(rest) >= 999.5 && unit < units.length - 1; unit++) rest /= 1024;
	return `${rounded.format(rest)} ${units[unit]}`;
}

/** 1.2K/s. @param {Figure} value */
export const rate = (value) => (value === null || value === undefined ? NONE : `${compact(value)}/s`);

/** 1.5 MiB/s. @param {Figure} value */
export const byteRate = (value) => (value === null || value === undefined ? NONE : `${bytes(value)}/s`);

/** 0.125 is 12.5 %. @param {number | null | undefined} share */
export const percent = (share) => (share === null || share === undefined ? NONE : `${rounded.format(share * 100)} %`);

/** 250 µs, 1.5 s, 3 h. @param {Figure} milliseconds */
export function duration(milliseconds) {
	if (milliseconds === null || milliseconds === undefined) return NONE;
	const value = Number(milliseconds);
	const units = { d: 86_400_000, h: 3_600_000, min: 60_000, s: 1000, ms: 1, µs: 0.001, ns: 0.000_001 };
	const [unit, size] = Object.entries(units).find(([, size]) => Math.abs(value) >= size) ?? ["ms", 1];
	return `${rounded.format(value / size)} ${unit}`;
}

/** 2026-03-01 14:05:09 UTC+01:00, in the browser's zone. A number that is no date stays a number. @param {Figure} milliseconds */
export function time(milliseconds, withMilliseconds = false) {
	if (milliseconds === null || milliseconds === undefined) return NONE;
	const ahead = -Math.round(new Date(Number(milliseconds)).getTimezoneOffset()) * 60_000;
	const local = new Date(Number(milliseconds) + ahead).toJSON();
	if (!local) return String(milliseconds);
	const zone = ahead ? (ahead > 0 ? "+" : "-") + new Date(Math.abs(ahead)).toJSON().slice(11, 16) : "";
	return `${local.replace("T", " ").slice(0, withMilliseconds ? -1 : -5)} UTC${zone}`;
}

/** 14:05:09 UTC. @param {Figure} milliseconds */
export const clock = (milliseconds) => time(milliseconds).replace(/^\S* /, "");

/** 5 min ago. @param {Figure} milliseconds */
export function ago(milliseconds) {
	if (milliseconds === null || milliseconds === undefined) return NONE;
	const age = Date.now() - Number(milliseconds);
	const text = duration(Math.abs(age)).replace(/\.\d+/, "");
	return Math.abs(age) < 5000 ? "just now" : age > 0 ? `${text} ago` : `in ${text}`;
}

/** The words with which messages begin. Any other first word may be a name, whose case must stay. */
const OPENERS = new Set(
	`a after all an another apply ask at cannot check choose compare correct create delete each every expected find fix for
	give grant if in install invalid it its let look make move no nobody node not nothing one only partition raise register
	remove repeat restart restore resume run see set several some somebody start stop that the there these they this to too
	try unknown use wait when with without write you your`.split(/\s+/),
);

/** Makes a sentence of a message of the broker, which begins in lower case. @param {string} message */
export function sentence(message) {
	const [first = ""] = message.split(" ", 1);
	const start = OPENERS.has(first) ? message.charAt(0).toUpperCase() : message.charAt(0);
	return (start + message.slice(1)).replace(/(?<=[\w"`)])$/, ".");
}

/** Quotes a name for a command that the user copies to a shell. @param {string} name */
export const shellWord = (name) => (/^[\w@%+=:,./-]+$/.test(name) ? name : `'${name.replaceAll("'", "'\\''")}'`);
