// Adds a plugin of the registry to a topic file.

import * as ui from "../../ui.js";

/** @import { Query } from "../../types.js" */
/** @import { Version } from "./types.js" */

const { html, SelectField } = ui;

const STATE = 'state = "64MiB"';

/** What each built-in plugin does, a config to begin with, and its other keys. @type {Record<string, string[]>} */
const BUILT_IN = {
  "add-headers": ["Adds and removes headers.", 'texts = { origin = "shop" }'],
  "cast-fields": ["Converts fields to other types.", 'fields = { id = "string" }'],
  "connect-transforms": ["Runs a transform of Kafka Connect.", 'type = "MaskField$Value", fields = "email"'],
  "count-by-window": ["Counts the records of each key in windows.", 'window = { tumbling = "1m" }', STATE],
  dedupe: ["Leaves out records whose id has occurred recently.", 'within = "1h", by = { field = "id" }', STATE],
  "encrypt-fields": [
    "Encrypts fields.",
    `fields = ["card"], keys = [{ id = "1", key = "\${env:KEY}" }]`,
    "random = true",
  ],
  enrich: ["Adds a value from a compacted topic.", 'field = "user_id", into = "user"', 'table = { topic = "users" }'],
  "filter-fields": ["Keeps the records that meet a condition.", `where = "region == 'eu'"`],
  flatten: ["Moves nested fields to the top level.", 'delimiter = "_"'],
  "hash-fields": ["Replaces fields by their hashes.", `fields = ["email"], secret = "\${env:HASH_SECRET}"`],
  "mask-fields": ["Masks fields.", 'fields = ["email"]'],
  "project-fields": ["Keeps or removes fields.", 'keep = ["id"]'],
  "rate-limit": ["Copies a limited number of records for each key.", 'records = 10, per = "1m"', STATE],
  "rename-fields": ["Renames fields.", 'fields = { ts = "time" }'],
  "route-by-field": ["Chooses an output by a field.", 'field = "region", routes = { eu = OUTPUT }, otherwise = OUTPUT'],
  sample: ["Keeps a fraction of the records.", "fraction = 0.1", "random = true"],
  "set-key": ["Makes the key from a field.", 'field = "id"'],
  split: ["Makes a record of each element of an array.", 'field = "items"'],
  timestamp: ["Converts times.", 'field = "created", from = "unix-ms", to = "rfc3339"'],
  "unwrap-debezium": ["Replaces a change event by its row.", 'deletes = "rewrite"'],
  "validate-json": ["Rejects records that do not match a JSON Schema.", 'schema = { required = ["id"] }'],
};
const ONLY_FOLLOW = ["count-by-window", "dedupe", "enrich", "rate-limit", "route-by-field"];

/** @param {string} name @param {string} stage @param {string} output */
function snippetOf(name, stage, output) {
  const [, config, ...keys] = Object.hasOwn(BUILT_IN, name) ? (BUILT_IN[name] ?? []) : [];
  const quoted = JSON.stringify(output);
  const outputs = stage === "follow" ? [`outputs = [${quoted}]`] : [];
  const table = config ? `{ ${config.replaceAll("OUTPUT", () => quoted)} }` : "{}";
  return ["[[plugin]]", `use = "${name}"`, `stage = "${stage}"`, ...outputs, ...keys, `config = ${table}\n`].join("\n");
}

/** Returns the names of the plugins that are no connectors. @param {AbortSignal} signal */
async function loadNames(signal) {
  const [versions, connectors] = /** @type {[Version[], {class: string}[]]} */ (
    await Promise.all([ui.get("/v1/plugins", { signal }), ui.get("/connector-plugins", { signal })])
  );
  return [...new Set(versions.map((it) => it.name))].filter((name) => !connectors.some((it) => it.class === name));
}

/** @param {{isView: boolean, onAdd: (snippet: string) => void}} props */
export function AddDialog({ isView, onAdd }) {
  /** @type {Query<string[]>} */
  const { data, error } = ui.useQuery("names", loadNames);
  // Whoever may attach plugins can use those of the registry, also without the right to list them.
  const names = [...new Set([...Object.keys(BUILT_IN), ...(data ?? [])])]
    .filter((it) => !isView || !ONLY_FOLLOW.includes(it))
    .sort();
  const [{ name, output, ...chosen }, bind] = ui.useFields({ name: "mask-fields", stage: "", output: "" });
  const stages = isView ? ["fetch"] : ONLY_FOLLOW.includes(name) ? ["follow"] : ["produce", "follow"];
  const stage = stages.find((it) => it === chosen.stage) ?? stages[0] ?? "";
  const snippet = snippetOf(name, stage, output.trim());
  return html`
    <${ui.FormDialog} title="Add a plugin" submit="Add to the file" onSubmit=${() => onAdd(snippet)}>
      <${ui.ErrorNotice} error=${error} />
      <div class="fields">
        <${SelectField} label="Plugin" options=${names} hint=${BUILT_IN[name]?.[0]} ...${bind("name")} />
        <${SelectField} label="Stage" options=${stages} ...${bind("stage")} value=${stage} />
      </div>
      ${stage === "follow" && html`<${ui.TextField} label="Output" required hint="A topic that exists." ...${bind("output")} />`}
      <${ui.Code} text=${snippet} />
    <//>`;
}
