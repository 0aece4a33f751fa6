// What the plugins of a topic have done: refusals, state and generations.

import * as ui from "../../ui.js";
import { pageOf, topicOfFile, useChoice } from "./status.js";

/** @import { Children, Column, Query } from "../../types.js" */
/** @import { Attachment, Bytes, Refusal, StateEntry, TopicInfo, Unanswered } from "./types.js" */

const { Badge, Button, Empty, html, List, path, setParams, Text } = ui;

/** Lets the user choose among a topic and those of its `repartition`. @param {{topics: string[], children: (topic: string) => Children}} props */
export function OfTopic({ topics, children }) {
	const topic = useChoice(topics);
	const choice = html`<${ui.Segments} label="Topic" value=${topic} options=${topics} onChange=${(of) => setParams({ of })} />`;
	return [topics.length > 1 && choice, children(topic)];
}

/** @param {{topic: string}} props */
export function Refusals({ topic }) {
	/** @type {Query<{refusals: Refusal[], unanswered?: Unanswered}>} */
	const query = ui.useGet(path`/v1/topics/${topic}/refusals`, { every: 5000 });
	const list = ui.useLocalList(
		{ ...query, data: query.data?.refusals.toReversed() },
		(it) => `${it.plugin} ${it.reason}`,
	);
	function place(/** @type {Refusal} */ { partition, offset, plugin }) {
		if (offset === undefined) return html`<span class="nowrap">Partition ${partition}</span>`;
		const pipeline = plugin.split("@")[0];
		const href = ui.withQuery(`${pageOf(topic)}/workbench`, { from: "offset", partition, offset, pipeline });
		const text = `${partition}:${offset}`;
		return topic === topicOfFile(topic)
			? html`<a class="mono" href=${href} title="Try it in the workbench">${text}</a>`
			: text;
	}
	/** @type {Column<Refusal>[]} */
	const columns = [
		{ title: "Time", cell: (it) => html`<${ui.Time} value=${it.time_ms} />` },
		{ title: "Reason", cell: (it) => html`<${ui.Message} value=${it.reason} />` },
		{ title: "Plugin", cell: (it) => html`<span class="nowrap"><${Text} value=${it.plugin} /></span>` },
		{ title: "Record", cell: place },
		{
			title: "Effect",
			cell: (it) => html`<${Badge} tone=${it.effect === "halted" ? "bad" : "warn"}>${it.effect.replace("-", " ")}<//>`,
		},
	];
	const empty = html`<${Empty} icon="good" title="No refusals">No plugin has refused a record since the brokers started.<//>`;
	return html`<${ui.Unanswered} nodes=${query.data?.unanswered} /><${List} label="refusals" list=${list} columns=${columns} empty=${empty} />`;
}

/** @param {Bytes} bytes */
function bytesView(bytes) {
	if (bytes === "") return html`<span class="muted">empty</span>`;
	if (typeof bytes === "string") return html`<${ui.JsonView} inline max=${2000} text=${bytes} />`;
	return bytes ? html`<${Badge}>hex<//> <${Text} mono max=${2000} value=${bytes.hex} />` : "–";
}

/** @type {Column<StateEntry>[]} */
const STATE_COLUMNS = [
	{ title: "Key", cell: (it) => bytesView(it.key) },
	{ title: "Value", cell: (it) => bytesView(it.value) },
	{ title: "Partition", kind: "number", cell: (it) => it.partition },
	{ title: "Expires (stream time)", kind: "number", cell: (it) => ui.format.time(it.expires) },
];

/** Each request reads the whole changelog, so this neither polls nor searches while the user types. @param {{plugins: Attachment[]}} props */
export function State({ plugins }) {
	const { key, prefix, next } = ui.useParams();
	const names = plugins.map((it) => it.name);
	const name = useChoice(names);
	const topic = plugins[names.indexOf(name)]?.topic ?? "";
	const [{ by, text }, bind] = ui.useFields({ by: key ? "key" : "prefix", text: key ?? prefix ?? "" });
	/** @type {Query<{entries: StateEntry[], next?: string}>} */
	const query = ui.useGet(ui.withQuery(path`/v1/topics/${topic}/plugins/${name}/state`, { key, prefix, next }));
	function search(/** @type {Event} */ event) {
		event.preventDefault();
		setParams({ key: null, prefix: null, next: null, [by]: text });
		if (!next && text === ((by === "key" ? key : prefix) ?? "")) query.reload();
	}
	const empty = html`<${Empty} icon="search" title=${key || prefix ? "No key matches" : "The state is empty"}>Only committed entries are shown.<//>`;
	const entries = (/** @type {{entries: StateEntry[], next?: string}} */ data) => html`
		<${ui.Table} label="State" columns=${STATE_COLUMNS} rows=${data.entries} empty=${empty} />
		<div class="pager">
			<span class="grow muted">${ui.format.plural(data.entries.length, "entry", "entries")}</span>
			${next && html`<${Button} onClick=${() => setParams({ next: null })}>First entries<//>`}
			${data.next && html`<${Button} onClick=${() => setParams({ next: data.next })}>Next entries<//>`}
		</div>`;
	return html`
		<div class="card list">
			<form class="toolbar" onSubmit=${search}>
				${names.length > 1 && html`<${ui.SelectField} inline label="Plugin" value=${name} options=${names} onChange=${(of) => setParams({ of, next: null })} />`}
				<${ui.Segments} label="Search by" options=${Object.entries({ prefix: "Prefix", key: "Whole key" })} ...${bind("by")} />
				<${ui.TextField} inline mono label="Key" ...${bind("text")} />
				<${Button} type="submit" icon="search">Search<//>
			</form>
			<${ui.Loaded} query=${query}>${entries}<//>
		</div>`;
}

/** @param {{info: TopicInfo}} props */
export function Generations({ info }) {
	const textOf = (/** @type {unknown} */ plugins = []) => ui.indentJson(ui.stringifyJson(plugins));
	const list = ui.useLocalList(info.generations ?? [], (it) => `partition ${it.partition} ${it.plugins}`);
	/** @type {Column<NonNullable<TopicInfo["generations"]>[0]>[]} */
	const columns = [
		{ title: "Generation", cell: (it) => it.generation },
		{ title: "Plugins", cell: (it) => it.plugins.map((plugin) => plugin.split(":")[0]).join(" → ") || "None" },
		{ title: "Partition", kind: "number", cell: (it) => it.partition },
		{ title: "From offset", kind: "number", cell: (it) => String(it.first_offset) },
	];
	return html`
		<${ui.Card} flush title="The last change" about="It has made generation ${info.generation}.${info.previous_plugins ? " A rollback undoes it." : ""}">
			<${ui.Diff} before=${textOf(info.previous_plugins)} after=${textOf(info.plugins)} />
		<//>
		${
			!!info.generations?.length &&
			html`<h2>The plugins that the records of this node have passed</h2><${List} label="generations" list=${list} columns=${columns} />`
		}`;
}
