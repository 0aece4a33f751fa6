// The plugins of one topic.

import * as ui from "../../ui.js";
import { queryTextOf } from "../sql/steps.js";
import { Commands, rollBack } from "./commands.js";
import { Generations, OfTopic, Refusals, State } from "./inspect.js";
import { FIGURES, idOf, nameOf, pageOf, stateOf, titleOf, topicOfFile, useAttachments } from "./status.js";

/** @import { Attachment, TopicInfo, Usage } from "./types.js" */

const { Button, Card, format, html, link, path, Text } = ui;

const STAGES = {
	produce: "In this order, before a record is stored.",
	fetch: "In this order, when a consumer reads the view.",
	follow: "They read the stored records. One without outputs passes its results to the next.",
};

/** @type {Record<string, string>} */
const POLICIES = {
	reject: "The batch is rejected",
	drop: "The record is dropped",
	halt: "The plugin halts",
	pass: "The record passes unchanged",
	"dead-letter": "The record becomes a dead letter",
};

/** @param {string} section @param {string[]} names */
const links = (section, names) =>
	html`<div class="row">${names.map((it) => html`<${ui.NameLink} href=${link`/${section}/${it}`} name=${it} />`)}</div>`;

/** A long config is folded, so that the pipeline stays in view. @param {{info: Attachment["info"]}} props */
function Config({ info }) {
	const sql = queryTextOf(info);
	if (sql) return html`<${ui.Code} text=${sql} />`;
	const text = ui.stringifyJson(info.config);
	const [lines, view] = [ui.indentJson(text).split("\n").length, html`<${ui.JsonView} text=${text} />`];
	return lines > 14 ? html`<${ui.Disclosure} title="Config, ${format.count(lines)} lines">${view}<//>` : view;
}

/** @param {{plugin: Attachment, may: May}} props */
function Step({ plugin, may }) {
	const { limits, on_fault, outputs, follow, dead_letter_topic, owner } = plugin.info;
	const bounds = [
		`${format.bytes(limits.memory_bytes)} of memory`,
		`${format.duration(limits.time_ms)} for a call`,
		limits.failures && `${format.plural(limits.failures, "failure")} in a row`,
		follow?.state_bytes && `${format.bytes(follow.state_bytes)} of state`,
		follow?.rate && `${format.rate(follow.rate)} for a partition`,
	];
	const entries = [
		plugin.topic !== topicOfFile(plugin.topic) && ["Reads", links("topics", [plugin.topic])],
		!!outputs && ["Writes to", links("topics", outputs)],
		!!follow?.table && ["Looks up in", links("topics", [follow.table.topic])],
		["On a fault", POLICIES[on_fault] ?? on_fault],
		!!dead_letter_topic && ["Dead letters", links("dead-letters", [dead_letter_topic])],
		["Limits", bounds.filter(Boolean).join(", ")],
		["Owner", owner?.replace(/^User:/, "") ?? "The node"],
	];
	const figures = FIGURES.filter((it) => follow || it.title !== "Lag").map(
		(it) => html`<div><dt>${it.title}</dt><dd>${it.cell(plugin)}</dd></div>`,
	);
	return html`
		<li>
			<div class="row">
				<h3>${titleOf(plugin)}</h3>${stateOf(plugin)}<span class="grow" />
				${follow && may("alter") && html`<${Commands} plugin=${plugin} />`}
			</div>
			<dl class="plugin-figures">${figures}</dl>
			<div class="columns"><${ui.KeyValues} entries=${entries} /><${Config} info=${plugin.info} /></div>
		</li>`;
}

/** Its steps stop and start together. @param {{query: NonNullable<TopicInfo["query"]>, plugins: Attachment[], may: May}} props */
function TopicQuery({ query, plugins, may }) {
	const steps = plugins.filter((it) => it.info.follow?.query);
	const input = (/** @type {string} */ name) => html`<div><${Text} value=${nameOf(steps, name)} /></div>`;
	const stepOf = (/** @type {Attachment} */ plugin) => query.steps.find((it) => it.name === plugin.name);
	/** @type {Column<Attachment>[]} */
	const columns = [
		{ title: "Step", cell: titleOf },
		{ title: "Status", cell: stateOf },
		{ title: "Reads", cell: (it) => stepOf(it)?.reads.map(input) },
		{ title: "Work", cell: (it) => html`<${Text} value=${stepOf(it)?.summary ?? ""} />` },
		{ title: "State", cell: (it) => html`<${Text} value=${stepOf(it)?.state ?? "–"} />` },
		...FIGURES,
	];
	return html`
		<${Card} flush title="Query" actions=${steps[0] && may("alter") && html`<${Commands} plugin=${steps[0]} />`}>
			<${ui.Code} text=${query.text.trim()} />
			<${ui.Table} label="Steps" columns=${columns} rows=${steps} />
		<//>`;
}

/** @param {{plugins: Attachment[], may: May}} props */
function Pipeline({ plugins, may }) {
	if (plugins.length === 0)
		return html`<${ui.Empty} icon="plugin" title="This topic has no plugins of its own">Add one in the workbench, and try it on the stored records.<//>`;
	return Object.entries(STAGES).map(([stage, about]) => {
		const steps = plugins
			.filter((it) => it.info.stage === stage && !it.info.follow?.query)
			.map((it) => html`<${Step} key=${idOf(it)} plugin=${it} may=${may} />`);
		return (
			steps.length > 0 &&
			html`<${Card} flush title="Stage ${stage}" about=${about}><ol class="plugin-steps">${steps}</ol><//>`
		);
	});
}

/** @param {{plugins: Attachment[], series: string[], samples: Sample[][]}} props */
function Cost({ plugins, series, samples: [records, load] }) {
	/** @type {(title: string, of: (usage: Usage) => number, show?: typeof format.count) => Column<Attachment>} */
	const column = (title, of, show) => ({
		title,
		kind: "number",
		cell: (it) => format.atLeast(it.usage && of(it.usage), it.isPartial, show),
	});
	const outcomes = /** @type {const} */ (["read", "written", "filtered", "late", "dead_letters", "dropped"]).map(
		(key) =>
			column(
				key.replace("_", " ").replace(/^./, (it) => it.toUpperCase()),
				(it) => it.balance[key],
			),
	);
	const columns = [
		{ title: "Plugin", cell: titleOf },
		column("Time", (it) => it.seconds * 1000, format.duration),
		column("Memory", (it) => it.memory_bytes, format.bytes),
		...outcomes,
	];
	return html`
		<div class="columns">
			<${Card} title="Records"><${ui.Chart} label="Records" series=${series} samples=${records} format=${format.rate} /><//>
			<${Card} title="Share of a core"><${ui.Chart} label="Share of a core" series=${series} samples=${load} format=${format.percent} /><//>
		</div>
		<${Card} flush title="Totals" about="Over all nodes, since each has started the plugin.">
			<${ui.Table} label="Totals" columns=${columns} rows=${plugins} />
		<//>`;
}

/** The plugins at the produce stage share their problem, so it is shown once. @param {Attachment[]} plugins @param {unknown} fix */
function problemsOf(plugins, fix) {
	const all = plugins.flatMap((plugin) => plugin.problems.map((problem) => ({ ...problem, plugin })));
	return [...new Map(all.map((it) => [it.cause + it.plugin.info.outputs, it])).values()].map(({ plugin, ...it }) => {
		const subject =
			plugin.info.follow || !plugin.halted ? (plugin.title ?? plugin.name) : `The stage ${plugin.info.stage}`;
		return html`
			<${ui.Notice} tone=${plugin.halted ? "bad" : "warn"} actions=${it.code === "plugin-halted" && fix}
				title="${subject} ${plugin.halted ? "is halted" : "has a problem"} (since ${format.clock(it.since)})">
				${`${format.sentence(it.cause)}\n${format.sentence(it.next_step)}`}
			<//>`;
	});
}

/** @param {{name: string, info: TopicInfo, list: import("./types.js").Attachments, may: May}} props */
function Details({ name, info, list, may }) {
	const plugins = list.rows.toSorted((a, b) => a.topic.length - b.topic.length || a.position - b.position);
	const maySource = ui.useRights("topic", info.view_of ?? name);
	const mayRead = may("read") && maySource("read") && plugins.length > 0;
	const topics = [...new Set([name, ...plugins.map((it) => it.topic)])];
	const aggregates = plugins.filter((it) => it.info.follow?.state_bytes && !it.info.follow.query);
	const isPartial = list.unanswered.length > 0;
	const samples = [
		ui.useSamples(list, () => plugins.map((it) => it.rates?.records ?? null), isPartial),
		ui.useSamples(list, () => plugins.map((it) => it.rates?.load ?? null), isPartial),
	];
	/** @type {(view: (topic: string) => unknown) => () => unknown} */
	const ofTopic = (view) => () => html`<${OfTopic} topics=${topics}>${view}<//>`;
	const cost = () =>
		html`<${Cost} plugins=${plugins} series=${plugins.map((it) => it.title ?? it.name)} samples=${samples} />`;
	const query = info.query && html`<${TopicQuery} query=${info.query} plugins=${plugins} may=${may} />`;
	// A query that has stopped has no steps, which could have its problem.
	const stops = ui.useProblems(!!info.query && plugins.length === 0)("topic", name);
	const pipeline = (!query || plugins.length > 0) && html`<${Pipeline} plugins=${plugins} may=${may} />`;
	const tabs = [
		{
			id: "pipeline",
			title: "Pipeline",
			view: () => html`<${ui.ProblemNotices} problems=${stops} />${query}${pipeline}`,
		},
		plugins.length > 0 && { id: "cost", title: "Cost", view: cost },
		mayRead && {
			id: "refusals",
			title: "Refusals",
			view: ofTopic((it) => html`<${Refusals} topic=${it} plugins=${plugins} />`),
		},
		mayRead && {
			id: "log",
			title: "Log",
			view: ofTopic(
				(it) => html`<${ui.Logs} url=${path`/v1/topics/${it}/logs`} nameOf=${(name) => nameOf(plugins, name)} />`,
			),
		},
		mayRead && {
			id: "profile",
			title: "Profile",
			view: () => html`<${ui.Profile} key=${name} url=${path`/v1/topics/${name}/profile`} />`,
		},
		mayRead &&
			aggregates.length > 0 && { id: "state", title: "State", view: () => html`<${State} plugins=${aggregates} />` },
		{ id: "generations", title: "Generations", view: () => html`<${Generations} info=${info} />` },
	];
	const fix = may("alter-configs") && html`<${Button} href="${pageOf(name)}/workbench">Fix it in the workbench<//>`;
	return html`<${ui.Unanswered} nodes=${list.unanswered} />${problemsOf(plugins, fix)}<${ui.Tabs} tabs=${tabs} />`;
}

/** @param {{topic: string}} props */
export function TopicPage({ topic }) {
	const name = topicOfFile(topic);
	const may = ui.useRights("topic", name);
	const list = useAttachments(may("describe-configs") ? { topic: name } : null);
	// The description of a topic is costly, so it is loaded again only when the plugins change.
	const settings = list.data ? ui.stringifyJson(list.data.rows.map((it) => it.info)) : null;
	/** @type {Query<{info: TopicInfo}>} */
	const detail = ui.useQuery(settings, (signal) => ui.get(path`/v1/topics/${name}`, { signal }), { keep: true });
	const info = detail.data?.info;
	// The last change may have been on an internal topic.
	const hasEarlier = !!info?.previous_plugins || !!list.data?.rows.some((it) => it.topic !== name);
	const actions = html`
		<${Button} icon="topic" href=${link`/topics/${name}`}>Topic<//>
		${may("alter-configs") && hasEarlier && html`<${Button} icon="undo" onClick=${() => rollBack(name)}>Roll back<//>`}
		<${Button} kind="primary" icon="edit" href="${pageOf(name)}/workbench">Workbench<//>`;
	const details = (/** @type {unknown} */ data) =>
		html`<${ui.Loaded} query=${detail}>${() => html`<${Details} name=${name} info=${info} list=${data} may=${may} />`}<//>`;
	return html`
		<${ui.Page} title=${name} trail=${[["Plugins", link`/plugins`]]} actions=${info && actions}
			badges=${info?.view_of && html`<${ui.Badge} tone="accent">View of <${Text} value=${info.view_of} /><//>`}>
			<${ui.Allowed} may=${may} needs="describe-configs"><${ui.Loaded} query=${list}>${details}<//><//>
		<//>`;
}
