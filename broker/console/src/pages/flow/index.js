import * as ui from "../../ui.js";
import { Graph, Legend } from "./graph.js";
import { describe, figuresOf, STATES } from "./parts.js";
import { useFlow } from "./steady.js";

/** @import { Described } from "./parts.js" */
/** @import { Edge, Flow } from "./types.js" */

const { Button, format, html, link } = ui;

/** The number of parts at first, and after "Show more". */
const [FEW, MANY] = [60, 300];

/** The same facts as the graph, for screen readers and phones. @param {{flow: Flow}} props */
function PartList({ flow }) {
	const parts = describe(flow);
	function output(/** @type {Edge} */ edge) {
		const count = edge.kind === "table" || edge.records_per_second || edge.records === null ? "" : " so far";
		const { traffic, lag } = figuresOf(edge, flow, parts);
		const text = [edge.kind === "dead-letters" && "dead letters", traffic + count, lag].filter(Boolean).join(", ");
		return html`<div><${ui.Text} value=${parts.get(edge.to)?.name ?? ""} /> <span class="muted">${text}</span></div>`;
	}
	const outputs = (/** @type {Described} */ { id }) =>
		flow.edges.filter((edge) => edge.from === id).sort((a, b) => a.to.localeCompare(b.to));
	/** @type {Column<Described>[]} */
	const columns = [
		{ title: "Name", cell: ({ href, name }) => html`<${ui.NameLink} href=${href} name=${name} />` },
		{ title: "Kind", cell: ({ note, topic, title }) => (topic && !title ? `${note} · ${topic}` : note) },
		{
			title: "State",
			cell: ({ state }) => html`<${ui.Badge} dot tone=${STATES[state].tone}>${STATES[state].title}<//>`,
		},
		{ title: "Sends to", cell: (part) => (outputs(part).length > 0 ? outputs(part).map(output) : "–") },
		{
			title: "Actions",
			kind: "actions",
			cell: ({ focus, name }) =>
				focus &&
				html`<${Button} kind="quiet" icon="filter" href=${`${focus}&view=list`} label=${`Show only the flow of ${name}`} />`,
		},
	];
	const rank = (/** @type {Described} */ part) => Object.keys(STATES).indexOf(part.state);
	const rows = [...parts.values()].sort((a, b) => rank(a) - rank(b) || a.id.localeCompare(b.id));
	const detail = (/** @type {Described} */ { problem }) =>
		problem && html`<${ui.Message} value=${format.sentence(problem.cause)} />`;
	return html`<${ui.Table} label="The parts of the flow" columns=${columns} rows=${rows} rowKey=${(it) => it.id} detail=${detail} />`;
}

/** @param {{flow: Flow}} props */
function Summary({ flow: { parts, left_out } }) {
	const halted = parts.filter((part) => part.state === "halted").length;
	return html`
		${format.plural(parts.length, "part")}${left_out > 0 && `, ${format.count(left_out)} left out`}${" "}
		${halted > 0 && html`<${ui.Badge} dot tone="bad">${`${format.count(halted)} halted`}<//>`}`;
}

/** @param {{flow: Flow, isList: boolean, still: boolean}} props */
function Content({ flow, isList, still }) {
	const { search, topic, more } = ui.useParams();
	if (flow.parts.length === 0 && search) {
		const clear = html`<${Button} onClick=${() => ui.setParams({ search: null })}>Clear the search<//>`;
		return html`<${ui.Empty} icon="search" title=${`No part matches “${search}”`} actions=${clear} />`;
	}
	if (flow.parts.length === 0) {
		return html`
			<${ui.Empty} icon="flow" title="Nothing flows yet" command="millrace topic create orders">
				Topics appear here with their producers, plugins and consumers, if you may describe them.
			<//>`;
	}
	const isFound = (/** @type {Described} */ part) =>
		search
			? `${part.name}\n${part.title ? part.note : ""}`.toLowerCase().includes(search.toLowerCase())
			: !!part.focus && part.name === topic;
	const rest = html`
		<div class="legend">
			<p class="grow">
				${format.plural(flow.left_out, "more part is", "more parts are")} left out. Those with a problem come first, then${" "}
				${topic ? "the nearest" : "the busiest"}. Search for a name to see another.
			</p>
			${!more && html`<${Button} onClick=${() => ui.setParams({ more: 1 })}>Show more<//>`}
		</div>`;
	return html`
		${flow.left_out > 0 && rest}
		${isList ? html`<${PartList} flow=${flow} />` : html`<${Graph} flow=${flow} isFound=${isFound} still=${still} legend=${Legend()} />`}`;
}

function FlowCard() {
	const { search, topic, more, view } = ui.useParams();
	const [still, setStill] = ui.useState(false);
	const [usual] = ui.useState(matchMedia("(max-width: 640px)").matches ? "list" : "graph");
	const url = ui.withQuery("/v1/flow", { search, topic, limit: more ? MANY : FEW });
	const flow = useFlow(url, !still);
	const isList = (view ?? usual) === "list";
	const halted = flow.data?.parts.flatMap((part) => (part.state === "halted" && part.problem) || []) ?? [];
	return html`
		<${ui.Unanswered} nodes=${flow.data?.unanswered} />
		<div class="card list" aria-busy=${flow.loading}>
			<div class="toolbar">
				<${ui.Search} label="Search the flow" />
				<span class="grow muted" role="status">${flow.data && html`<${Summary} flow=${flow.data} />`}</span>
				<${Button} icon=${still ? "play" : "pause"} onClick=${() => setStill(!still)}>${still ? "Go live" : "Freeze"}<//>
				<${ui.Segments} label="View" value=${isList ? "list" : "graph"} onChange=${(view) => ui.setParams({ view })}
					options=${[["graph", "Graph"], ["list", "List"]]} />
			</div>
			<${ui.Loaded} query=${flow}>${(data) => html`<${Content} flow=${data} isList=${isList} still=${still} />`}<//>
		</div>
		${!isList && html`<${ui.ProblemNotices} problems=${halted} />`}`;
}

function FlowPage() {
	const { topic } = ui.useParams();
	const may = ui.useRights("topic", topic || null);
	if (!topic) {
		return html`<${ui.Page} title="Flow" about="Where records come from, what they pass, and who reads them."><${FlowCard} /><//>`;
	}
	return html`
		<${ui.Page} title=${`Flow of ${topic}`} trail=${[["Flow", link`/flow`]]} about="What leads to this topic, and what its records reach."
			actions=${html`<${Button} icon="flow" href=${link`/flow`}>Show the whole flow<//>`}>
			<${ui.Allowed} may=${may} needs="describe"><${FlowCard} key=${topic} /><//>
		<//>`;
}

export const routes = { "/flow": FlowPage };
