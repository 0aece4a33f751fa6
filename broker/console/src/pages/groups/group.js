// One group or queue.

import {
	Allowed,
	Button,
	Card,
	Chart,
	confirmChange,
	done,
	Empty,
	format,
	html,
	List,
	Loaded,
	link,
	navigate,
	openDialog,
	Page,
	path,
	Stats,
	send,
	Tabs,
	Text,
	Unanswered,
	useGet,
	useList,
	useLocalList,
	useRights,
	useSamples,
	withQuery,
	withRevision,
} from "../../ui.js";
import { Configs } from "../topics/configs.js";
import { sum, topicLink } from "../topics/shared.js";
import { BACKLOG_COLUMN, HOLDS_COLUMN, Holds } from "./backlog.js";
import { isQueue, kindOf, stateOf } from "./list.js";
import { Reset } from "./reset.js";

/** @import { GroupDetail, GroupSummary, Member, Owner, Position } from "./types.js" */

/** @type {["available" | "in_flight" | "waiting" | "dead", string, string][]} */
const COUNTS = [
	["available", "Available", "A member can get them now"],
	["in_flight", "In flight", "Members hold them"],
	["waiting", "Waiting", "For their time or a backoff"],
	["dead", "Dead", "They were given up"],
];

/** The position leads to the records that the group gets next. @param {Position} position */
function positionLink({ topic, partition, committed_offset: offset }) {
	return offset === null
		? "–"
		: html`<a href=${withQuery(link`/topics/${topic}`, { from: "offset", offset, partition })}>${String(offset)}</a>`;
}

/** @param {Position} position */
function lagOf({ lag, committed_offset: offset, end_offset: end }) {
	const isBeyond = offset !== null && end !== null && BigInt(offset) > BigInt(end);
	return html`<strong>${format.count(lag)}</strong>${isBeyond && html`<div class="muted nowrap">beyond the end</div>`}`;
}

/** @type {Column<Position>[]} */
const PLACE_COLUMNS = [
	{ title: "Topic", by: (it) => it.topic, cell: (it) => topicLink(it.topic) },
	{ title: "Partition", kind: "number", cell: (it) => String(it.partition) },
	{ title: "Offset", kind: "number", cell: positionLink },
	{ title: "End", kind: "number", cell: (it) => String(it.end_offset ?? "–") },
	{ title: "Lag", by: (it) => it.lag, kind: "number", cell: lagOf },
];

/** @param {{group: GroupSummary}} props */
function Positions({ group }) {
	/** @type {Query<ListPage<Position>>} */
	const list = useList(path`/v1/groups/${group.name}/positions`, { every: 5000 });
	const { rows = [], total = 0 } = list.data ?? {};
	/** @type {Column<Position>[]} */
	const further = isQueue(group)
		? [
				...COUNTS.map(
					([key, title]) =>
						/** @type {Column<Position>} */ ({ title, kind: "number", cell: (it) => format.count(it.queue?.[key]) }),
				),
				BACKLOG_COLUMN,
			]
		: [BACKLOG_COLUMN, HOLDS_COLUMN, { title: "Member", cell: (it) => it.client ?? "–" }];
	const queues = rows.flatMap((it) => it.queue ?? []);
	const figures = COUNTS.map(([key, label, note]) => ({
		label,
		value: format.atLeast(
			sum(queues, (it) => it[key]),
			queues.length < total,
		),
		note: queues.length < total ? `In ${queues.length} of ${format.count(total)} partitions` : note,
	}));
	const empty = html`<${Empty} icon="clock" title="No committed offsets yet">The group gets offsets when a member commits, or when you reset them. You see those of the topics that you may describe.<//>`;
	return html`
		${queues.length > 0 && html`<${Stats} entries=${figures} />`}
		<${List} label="offsets" quiet list=${list} columns=${[...PLACE_COLUMNS, ...further]} rowKey=${(it) => `${it.topic} ${it.partition}`} empty=${empty} />`;
}

/** @param {Member} member */
function assignment({ partitions }) {
	const topics = [...new Set(partitions.map(([topic]) => topic))];
	const line = (/** @type {string} */ topic) => {
		const numbers = partitions.filter(([it]) => it === topic).map(([, number]) => number);
		return html`<div>${topicLink(topic)} <span class="muted"><${Text} max=${300} value=${numbers.join(", ")} /></span></div>`;
	};
	return topics.length === 0
		? "None"
		: [topics.slice(0, 10).map(line), topics.length > 10 && `and ${topics.length - 10} more topics`];
}

/** @type {Column<Member>[]} */
const MEMBER_COLUMNS = [
	{
		title: "Client",
		cell: (it) =>
			html`<strong><${Text} value=${it.client} /></strong><div class="muted"><${Text} mono value=${it.id} /></div>`,
	},
	{ title: "Host", cell: (it) => it.host.replace(/^\//, "") },
	{ title: "Partitions", cell: assignment },
];

/** @param {{members: Member[]}} props */
function Members({ members }) {
	const list = useLocalList(members, (it) => `${it.client} ${it.id} ${it.host}`);
	const empty = html`<${Empty} icon="group" title="No members now">Start a consumer with this group id. It continues at the committed offsets.<//>`;
	return html`<${List} label="members" list=${list} columns=${MEMBER_COLUMNS} rowKey=${(it) => it.id} empty=${empty} />`;
}

/** @param {{detail: GroupDetail}} props */
function Details({ detail }) {
	const { summary, members, settings } = detail;
	const samples = useSamples(summary, ({ lag }) => [lag === null ? null : Number(lag)]);
	const tabs = [
		{ id: "positions", title: "Offsets", view: () => html`<${Positions} group=${summary} />` },
		!summary.owner && {
			id: "members",
			title: "Members",
			count: members.length,
			view: () => html`<${Members} members=${members} />`,
		},
		settings.length > 0 && {
			id: "settings",
			title: "Settings",
			view: () => html`<${Configs} label="settings" configs=${settings} />`,
		},
	];
	return html`
		<${Unanswered} nodes=${detail.unanswered} />
		<${Holds} backlog=${summary.backlog} />
		<${Card}><${Chart} label="Lag" series=${["Lag in records"]} samples=${samples} height=${120} /><//>
		<${Tabs} tabs=${tabs} />`;
}

/** @param {string} name */
function remove(name) {
	const url = path`/v1/groups/${name}`;
	let expect = /** @type {string | null} */ (null);
	confirmChange({
		title: "Delete the group",
		effect: `${name} is deleted with all its committed offsets. A consumer with this group id then begins as if it were new.`,
		async preview(signal) {
			expect = (await withRevision("DELETE", `${url}?dry_run=true`, signal)).revision;
			return send("POST", "/v1/preview", { "delete-group": name }, { signal });
		},
		name,
		submit: "Delete",
		async run() {
			await send("DELETE", withQuery(url, { expect }));
			navigate(link`/groups`);
			done(`The group ${name} is deleted.`);
		},
	});
}

/** @param {Owner} owner @param {string} [title] */
function ownerOf(owner, title) {
	const to = (/** @type {string} */ href, /** @type {string} */ name) =>
		html`<a href=${href}><${Text} value=${name} /></a>`;
	if (owner.kind === "connector")
		return html`The offsets of the connector ${to(link`/connectors/${owner.name}`, owner.name)}.`;
	if (owner.kind === "redrive")
		return html`How far ${to(link`/dead-letters/${owner.topic}`, owner.topic)} is redriven.`;
	return html`The offsets of the plugin ${to(link`/plugins/~topic/${owner.topic}`, title ?? owner.name)}. Reset it on its page.`;
}

/** @param {{name: string}} props */
export function GroupPage({ name }) {
	const may = useRights("group", name);
	/** @type {Query<GroupDetail>} */
	const query = useGet(may("describe") ? path`/v1/groups/${name}` : null, { every: 3000 });
	const group = query.data?.summary;
	const about =
		group &&
		(group.owner
			? ownerOf(group.owner, group.title)
			: `${format.plural(group.members, "member")} · ${format.plural(group.topic_count, "topic")}`);
	const actions =
		group &&
		group.owner?.kind !== "plugin" &&
		html`
		${may("read") && html`<${Button} icon="undo" onClick=${() => openDialog(html`<${Reset} group=${group} />`)}>Reset the offsets<//>`}
		${may("delete") && html`<${Button} icon="trash" onClick=${() => remove(name)}>Delete<//>`}`;
	return html`
		<${Page} title=${name} trail=${[["Groups and queues", link`/groups`]]} badges=${group && [kindOf(group), stateOf(group)]} about=${about} actions=${actions}>
			<${Allowed} may=${may} needs="describe">
				<${Loaded} query=${query}>${(detail) => html`<${Details} detail=${detail} />`}<//>
			<//>
		<//>`;
}
