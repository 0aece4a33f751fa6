// JSON without rounding. `JSON.parse` makes a double of every number, which changes integers above 2^53.

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"?|[{}[\],:]|[^\s{}[\],:"]+/g;
const DEEPEST_INDENT = 40;

/** Parses JSON. An integer that a double cannot hold becomes a bigint. @param {string} text @returns {unknown} */
export function parseJson(text) {
	const rounded = JSON.parse(text);
	if (!/[:,[]\s*-?\d{16}|^\s*-?\d{16}/.test(text)) return rounded;
	const tokens = text.match(TOKEN) ?? [];
	let at = 0;
	/** @returns {unknown} */
	function value() {
		const token = tokens[at++] ?? "";
		if (token !== "[" && token !== "{") {
			return /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token)) ? BigInt(token) : JSON.parse(token);
		}
		const items = [];
		while (tokens[at] !== "]" && tokens[at] !== "}") {
			const first = value();
			if (token === "{") at++;
			items.push(token === "{" ? [first, value()] : first);
			if (tokens[at] === ",") at++;
		}
		at++;
		return token === "[" ? items : Object.fromEntries(/** @type {[string, unknown][]} */ (items));
	}
	return value();
}

/** Returns the fields of a valid JSON object, each as the text of its value. @param {string} text */
export function jsonMembers(text) {
	/** @type {Map<string, string>} */
	const members = new Map();
	let [depth, name, value] = [0, "", ""];
	for (const token of text.match(TOKEN)?.slice(1) ?? []) {
		if (depth === 0 && token === ":") [name, value] = [value, ""];
		else if (depth === 0 && (token === "," || token === "}")) {
			if (name) members.set(JSON.parse(name), value);
			value = "";
		} else {
			depth += Number(token === "{" || token === "[") - Number(token === "}" || token === "]");
			value += token;
		}
	}
	return members;
}

/** Like `JSON.stringify`, and writes a bigint as a number. @param {unknown} value @returns {string} */
export function stringifyJson(value) {
	if (typeof value === "bigint") return String(value);
	if (Array.isArray(value)) return `[${value.map(stringifyJson)}]`;
	if (value === null || typeof value !== "object") return JSON.stringify(value) ?? "null";
	const fields = Object.entries(value).filter(([, field]) => field !== undefined);
	return `{${fields.map(([key, field]) => `${JSON.stringify(key)}:${stringifyJson(field)}`)}}`;
}

/** Spells out the escapes of JSON that stand for letters, such as `\u00fc`. The meaning stays. @param {string} json */
export const readableJson = (json) =>
	json.replace(/(?:\\u[\da-fA-F]{4})+|\\./g, (it) =>
		it.length > 2 ? JSON.stringify(JSON.parse(`"${it}"`)).slice(1, -1) : it,
	);

/** @typedef {{kind: "key" | "string" | "number" | "word" | "mark", text: string}} Token */

/**
 * Returns the tokens of a text with indentation, or null if it is not JSON. Numbers keep their spelling.
 * @param {string} text
 * @param {boolean} [compact] Puts all tokens on one line.
 * @param {boolean} [isCut] True for a text that is known to be the beginning of JSON.
 * @returns {Token[] | null}
 */
export function jsonTokens(text, compact = false, isCut = false) {
	try {
		if (!isCut) JSON.parse(text);
	} catch {
		return null;
	}
	let depth = 0;
	const line = () => (compact ? "" : `\n${"  ".repeat(Math.min(depth, DEEPEST_INDENT))}`);
	return (text.match(TOKEN) ?? []).map((token, at, all) => {
		const [before, after] = [all[at - 1], all[at + 1]];
		if (token === "{" || token === "[") {
			depth++;
			return { kind: "mark", text: after === "}" || after === "]" ? token : token + line() };
		}
		if (token === "}" || token === "]") {
			depth = Math.max(0, depth - 1);
			return { kind: "mark", text: before === "{" || before === "[" ? token : line() + token };
		}
		if (token === ",") return { kind: "mark", text: `,${line() || " "}` };
		if (token === ":") return { kind: "mark", text: ": " };
		if (token.startsWith('"')) return { kind: after === ":" ? "key" : "string", text: readableJson(token) };
		return { kind: /^[tfn]/.test(token) ? "word" : "number", text: token };
	});
}

/** Indents a text if it is JSON, and otherwise returns it as it is. @param {string} text */
export function indentJson(text) {
	const tokens = jsonTokens(text);
	return tokens ? tokens.map((token) => token.text).join("") : text;
}
