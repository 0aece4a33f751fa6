// Saves the results of a query as JSON or as CSV.

import {
	Button,
	csvCell,
	download,
	format,
	get,
	html,
	readableJson,
	toast,
	useEffect,
	useMemo,
	withQuery,
} from "../../ui.js";

/** @import { Payload, RecordsAnswer, StoredRecord } from "./types.js" */

/** A file ends after so many records, or characters of them. */
const [MOST_RECORDS, MOST_TEXT] = [10_000, 100e6];

/**
 * Objects and arrays are embedded as they are, so that their numbers keep every digit. A text such as `1.10` or `null` is
 * JSON only by chance, and stays a string. Only the schema of a value says that it is more; a typed key is also its bare text.
 * @param {Payload} payload
 */
function jsonOf({ encoding, text, truncated }, isValue = false) {
	if (encoding === "null") return "null";
	if (encoding === "binary") return JSON.stringify({ base64: text });
	const isJson = encoding !== "text" && !truncated && (/^\s*[[{]/.test(text) || (isValue && encoding !== "json"));
	return isJson ? readableJson(text) : JSON.stringify(text);
}

/** @param {StoredRecord} record */
const headersOf = ({ headers }) =>
	`[${headers.map((it) => `{"key":${JSON.stringify(it.name)},"value":${jsonOf(it.value)}}`)}]`;

/** @param {StoredRecord} record */
const isCut = ({ key, value, headers, header_count }) =>
	header_count > headers.length || [key, value, ...headers.map((it) => it.value)].some((it) => it.truncated);

/** @param {Payload} payload */
function textOf(payload) {
	if (payload.encoding === "binary" && !payload.truncated) return jsonOf(payload);
	return payload.encoding === "text" || payload.truncated ? payload.text : readableJson(payload.text);
}

/** @param {StoredRecord[]} records */
function asJson(records) {
	const line = (/** @type {StoredRecord} */ it) =>
		`{"partition":${it.partition},"offset":${it.offset},"timestamp":${it.timestamp},"key":${jsonOf(it.key)},"value":${jsonOf(it.value, true)},"headers":${headersOf(it)},"truncated":${isCut(it)}}`;
	return `[\n${records.map(line).join(",\n")}\n]\n`;
}

/** Without the byte order mark, Excel would not read UTF-8. @param {StoredRecord[]} records */
function asCsv(records) {
	const line = (/** @type {StoredRecord} */ it) => {
		const time = it.timestamp === -1 ? "" : format.time(it.timestamp, true);
		return `${it.partition},${it.offset},${[time, textOf(it.key), textOf(it.value), headersOf(it)].map(csvCell)},${isCut(it)}\r\n`;
	};
	return `\ufeffpartition,offset,time,key,value,headers,truncated\r\n${records.map(line).join("")}`;
}

/** Reads the results from their beginning, and warns of what is left out. @param {string} url @param {AbortSignal} signal */
async function collect(url, signal) {
	/** @type {StoredRecord[]} */
	const records = [];
	for (let [cursor, size, skipped] = ["", 0, 0]; ;) {
		const limit = Math.min(1000, MOST_RECORDS - records.length);
		/** @type {RecordsAnswer} */
		const page = await get(withQuery(url, { cursor, limit, max_bytes: 1 << 20 }), { signal });
		const [silent] = page.progress.unanswered;
		if (silent) throw new Error(`partition ${silent.partitions[0]} cannot be read now: ${silent.reason}`);
		records.push(...page.records);
		for (const it of page.records) size += it.key.text.length + it.value.text.length + headersOf(it).length;
		skipped += Number(page.progress.skipped);
		cursor = page.next;
		if (!page.complete && records.length < MOST_RECORDS && size < MOST_TEXT) continue;
		if (skipped > 0) toast(`${format.plural(skipped, "record")} could not be read or checked.`, "warn");
		if (!page.complete)
			toast(`The file ends after ${format.count(records.length)} records. Use millrace consume for more.`, "warn");
		return records;
	}
}

/** Without a `url`, it saves the records that are `shown`. @param {{topic: string, url?: string, shown: StoredRecord[]}} props */
export function Downloads({ topic, url, shown }) {
	const abort = useMemo(() => new AbortController(), [url]);
	useEffect(() => () => abort.abort(), [abort]);
	return Object.entries({ JSON: asJson, CSV: asCsv }).map(([kind, write]) => {
		async function save() {
			const records = url ? await collect(url, abort.signal) : shown;
			if (records.some(isCut)) toast("Some records are too large, and are marked as truncated.", "warn");
			download(`${topic}.${kind.toLowerCase()}`, write(records));
		}
		const onClick = () => save().catch((error) => abort.signal.aborted || Promise.reject(error));
		return html`<${Button} kind="quiet" icon="download" label="Download as ${kind}" onClick=${onClick}>${kind}<//>`;
	});
}
