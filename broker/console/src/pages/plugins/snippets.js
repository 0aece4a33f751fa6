// Adds a plugin of the plugin store to a topic file.

import * as ui from "../../ui.js";

/** @import { Query } from "../../types.js" */
/** @import { AddProps, Version } from "./types.js" */

const { html, SelectField } = ui;

const STATE = 'state = "64MiB"';

/**
 * What each built-in plugin does, a config to begin with, and its other keys. FIELD is a field of the records, and VALUE
 * one of its values.
 * @type {Record<string, string[]>}
 */
const BUILT_IN = {
	"add-headers": ["Adds and removes headers.", 'texts = { origin = "shop" }'],
	"cast-fields": ["Converts fields to other types.", 'fields = { FIELD = "string" }'],
	"connect-transforms": ["Runs a transform of Kafka Connect.", 'type = "MaskField$Value", fields = "FIELD"'],
	"count-by-window": ["Counts the records of each key in windows.", 'window = { tumbling = "1m" }', STATE],
	dedupe: ["Leaves out records whose id has occurred recently.", 'within = "1h", by = { field = "FIELD" }', STATE],
	"encrypt-fields": [
		"Encrypts fields.",
		`fields = ["FIELD"], keys = [{ id = "1", key = "\${env:KEY}" }]`,
		"random = true",
	],
	"encrypt-per-person": [
		"Encrypts fields with a key for each person.",
		'person = "id", fields = ["FIELD"]',
		'table = { topic = "person-keys" }',
	],
	enrich: ["Adds a value from a compacted topic.", 'field = "FIELD", into = "user"', 'table = { topic = "users" }'],
	"enrich-as-of": [
		"Adds the value that a key had at the time of the record.",
		'field = "FIELD", into = "rate"',
		'table = { topic = "rates", history = "7d" }',
	],
	"filter-fields": ["Keeps the records that meet a condition.", `where = "FIELD == VALUE"`],
	flatten: ["Moves nested fields to the top level.", 'delimiter = "_"'],
	"hash-fields": ["Replaces fields by their hashes.", `fields = ["FIELD"], secret = "\${env:HASH_SECRET}"`],
	join: ["Pairs the records of two topics by key and time.", 'within = "1m"', 'inputs = ["payments"]', STATE],
	"join-tables": ["Joins the current rows of two topics.", 'kind = "left"', 'inputs = ["users"]', STATE],
	"mask-fields": ["Masks fields.", 'fields = ["FIELD"]'],
	"project-fields": ["Keeps or removes fields.", 'keep = ["FIELD"]'],
	"rate-limit": ["Copies a limited number of records for each key.", 'records = 10, per = "1m"', STATE],
	"rename-fields": ["Renames fields.", 'fields = { FIELD = "renamed" }'],
	"route-by-field": ["Chooses an output by a field.", 'field = "FIELD", routes = { eu = OUTPUT }, otherwise = OUTPUT'],
	sample: ["Keeps a fraction of the records.", "fraction = 0.1", "random = true"],
	"set-key": ["Makes the key from a field.", 'field = "FIELD"'],
	split: ["Makes a record of each element of an array.", 'field = "FIELD"'],
	sql: ["Runs a query on each record.", 'SELECT * WHERE "FIELD" IS NOT NULL'],
	timestamp: ["Converts times.", 'field = "FIELD", from = "unix-ms", to = "rfc3339"'],
	"unwrap-debezium": ["Replaces a change event by its row.", 'deletes = "rewrite"'],
	"validate-json": ["Rejects records that do not match a JSON Schema.", 'schema = { required = ["FIELD"] }'],
};
const ONLY_FOLLOW = [
	"count-by-window",
	"dedupe",
	"enrich",
	"enrich-as-of",
	"join",
	"join-tables",
	"rate-limit",
	"route-by-field",
];

/** @param {string} name */
const entryOf = (name) => (Object.hasOwn(BUILT_IN, name) && BUILT_IN[name]) || [];

/** Says what a built-in plugin does. @param {string} name */
export const purposeOf = (name) => entryOf(name)[0];

/** Returns the fields of JSON values that need no quotes, each with a value as a condition has it. @param {string[]} texts */
function fieldsOf(texts) {
	const entries = texts.flatMap((text) => {
		try {
			return text.trimStart().startsWith("{") ? Object.entries(JSON.parse(text)) : [];
		} catch {
			return [];
		}
	});
	const literal = (/** @type {unknown} */ it) =>
		typeof it === "string" && /^[\w .@-]{1,80}$/.test(it) ? `'${it}'` : Number.isSafeInteger(it) ? String(it) : "null";
	const plain = entries.filter(([name]) => /^[a-z_]\w{0,60}$/i.test(name));
	return new Map(plain.slice(0, 1000).map(([name, value]) => [name, literal(value)]));
}

/** @param {string} name @param {string} stage @param {string} output @param {Record<string, string>} [sample] */
function snippetOf(name, stage, output, sample) {
	const [, config, ...keys] = entryOf(name);
	const quoted = JSON.stringify(output);
	/** @type {Record<string, string>} */
	const words = { OUTPUT: quoted, ...sample };
	const outputs = stage === "follow" ? [`outputs = [${quoted}]`] : [];
	const text = config?.replace(/OUTPUT|FIELD|VALUE/g, (it) => words[it] ?? it);
	if (name === "sql") return ["[[plugin]]", `stage = "${stage}"`, ...outputs, `query = '${text}'\n`].join("\n");
	const table = text ? `{ ${text} }` : "{}";
	return ["[[plugin]]", `use = "${name}"`, `stage = "${stage}"`, ...outputs, ...keys, `config = ${table}\n`].join("\n");
}

/** Returns the names of the plugins that are no connectors. @param {AbortSignal} signal */
async function loadNames(signal) {
	const [versions, connectors] = /** @type {[Version[], {class: string}[]]} */ (
		await Promise.all([ui.get("/v1/plugins", { signal }), ui.get("/connector-plugins", { signal })])
	);
	return [...new Set(versions.map((it) => it.name))].filter((name) => !connectors.some((it) => it.class === name));
}

/** @param {AddProps} props */
export function AddDialog({ isView, values, onAdd }) {
	/** @type {Query<string[]>} */
	const { data, error } = ui.useQuery("names", loadNames);
	// Whoever may attach plugins can use those of the plugin store, also without the right to list them.
	const names = [...new Set([...Object.keys(BUILT_IN), ...(data ?? [])])]
		.filter((it) => it !== "sql-aggregate" && (!isView || !ONLY_FOLLOW.includes(it)))
		.sort();
	const [{ name, output, ...chosen }, bind] = ui.useFields({ name: "mask-fields", stage: "", output: "", field: "" });
	const fields = ui.useMemo(() => fieldsOf(values), [values]);
	const text = [...fields].find(([, value]) => value.startsWith("'"))?.[0];
	const field = chosen.field || (fields.has("email") ? "email" : (text ?? [...fields.keys()][0] ?? "id"));
	const stages = isView ? ["fetch"] : ONLY_FOLLOW.includes(name) ? ["follow"] : ["produce", "follow"];
	const stage = stages.find((it) => it === chosen.stage) ?? stages[0] ?? "";
	const snippet = snippetOf(name, stage, output.trim(), { FIELD: field, VALUE: fields.get(field) ?? "1" });
	return html`
		<${ui.FormDialog} title="Add a plugin" submit="Add to the file" onSubmit=${() => onAdd(snippet, stage === "follow" ? name : `~${stage}`)}>
			<${ui.ErrorNotice} error=${error} />
			<div class="fields">
				<${SelectField} label="Plugin" options=${names} hint=${purposeOf(name)} ...${bind("name")} />
				<${SelectField} label="Stage" options=${stages} ...${bind("stage")} value=${stage} />
				${fields.size > 0 && entryOf(name)[1]?.includes("FIELD") && html`<${SelectField} label="Field" options=${[...fields.keys()]} ...${bind("field")} value=${field} />`}
			</div>
			${stage === "follow" && html`<${ui.TextField} label="Output" required hint="The topic that gets its results." ...${bind("output")} />`}
			<${ui.Code} text=${snippet} />
		<//>`;
}
