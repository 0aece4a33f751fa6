// console, which writes to the plugin's log.

import logging from "millrace:plugin/logging@0.1.1";
import inspect from "object-inspect";
import { atStart, isStarted } from "./start.js";

/** @type {(value: unknown) => string} */
function show(value) {
	if (typeof value === "string") return value;
	// These keep their content where `inspect` does not look.
	if (/^\[object URL(SearchParams)?\]$/.test(Object.prototype.toString.call(value))) return String(value);
	return value instanceof Error ? `${value}\n${value.stack ?? ""}`.trimEnd() : inspect(value);
}

/** @type {Record<string, (value: unknown) => unknown>} */
const SPECIFIERS = {
	"%s": (value) =>
		[undefined, Object.prototype.toString].includes(Object(value).toString) ? show(value) : String(value),
	"%d": (value) => Number.parseInt(String(value), 10),
	"%i": (value) => Number.parseInt(String(value), 10),
	"%f": (value) => Number.parseFloat(String(value)),
	"%o": inspect,
	"%O": inspect,
	"%c": () => "",
};

/** @type {(values: unknown[]) => string} */
function format([first, ...rest]) {
	/** @type {(specifier: string) => string} */
	const fill = (specifier) => {
		if (specifier === "%%") return "%";
		return rest.length > 0 ? String(SPECIFIERS[specifier]?.(rest.shift())) : specifier;
	};
	const head = typeof first === "string" && rest.length > 0 ? first.replace(/%[sdifoOc%]/g, fill) : show(first);
	return [head, ...rest.map(show)].join(" ").toWellFormed();
}

/** @type {(level: string) => (...values: unknown[]) => void} */
const writer =
	(level) =>
	(...values) => {
		if (values.length === 0) return;
		const line = format(values);
		if (isStarted) logging.log(level, line);
		else atStart.push(() => logging.log(level, line));
	};

const [debug, info, warn, error] = [writer("debug"), writer("info"), writer("warn"), writer("error")];
/** @type {Map<string, number>} */
const counts = new Map();
/** @type {Map<string, number>} */
const timers = new Map();

/** @type {(label?: string, ...values: unknown[]) => void} */
function timeLog(label = "default", ...values) {
	const began = timers.get(label);
	if (began === undefined) warn("there is no timer %s", label);
	else info("%s: %s ms", label, Date.now() - began, ...values);
}

/** @type {Omit<Console, "Console" | "profile" | "profileEnd" | "timeStamp">} */
const console = {
	debug,
	info,
	warn,
	error,
	log: info,
	dirxml: info,
	group: info,
	groupCollapsed: info,
	// A log has neither indentation nor a screen.
	groupEnd() {},
	clear() {},
	dir: (value) => info(inspect(value)),
	table: (value) => info(inspect(value)),
	trace: (...values) => info(...values, `\n${new Error().stack}`.trimEnd()),
	assert(condition, ...values) {
		if (!condition) error(values.length > 0 ? `assertion failed: ${format(values)}` : "assertion failed");
	},
	count(label = "default") {
		counts.set(label, (counts.get(label) ?? 0) + 1);
		info("%s: %s", label, counts.get(label));
	},
	countReset: (label = "default") => void counts.delete(label),
	time: (label = "default") => void timers.set(label, Date.now()),
	timeLog,
	timeEnd(label = "default") {
		timeLog(label);
		timers.delete(label);
	},
};

Object.assign(globalThis, { console });
