import * as ui from "../../ui.js";
import { RecordList } from "../topics/record.js";
import { DiscardDialog, RedriveDialog } from "./redrive.js";
import { TrialButtons } from "./trial.js";

/** @import { StoredRecord } from "../topics/types.js" */
/** @import { Chosen, LetterTopic, Letters } from "./types.js" */

const { Badge, Button, Empty, format, html, link, Notice, setParams, Text, withQuery } = ui;

const KINDS = {
	produce: "at the produce stage of",
	follow: "at the follow stage of",
	source: "source",
	sink: "sink",
	queue: "queue",
};

/** @param {LetterTopic} topic */
function sourcesOf({ sources }) {
	const lines = sources.slice(0, 5).map(({ kind, name, topic }) => {
		const href = topic ? link`/plugins/~topic/${topic}` : link`/${kind === "queue" ? "groups" : "connectors"}/${name}`;
		return html`<div><${ui.NameLink} href=${href} name=${name} /> <span class="muted">${KINDS[kind]} <${Text} value=${topic ?? ""} /></span></div>`;
	});
	return html`${lines.length > 0 ? lines : "–"}${sources.length > 5 && `and ${format.count(sources.length - 5)} more`}`;
}

/** @param {LetterTopic} topic */
function waitingOf({ waiting, exact, unanswered }) {
	if (waiting === null) return unanswered ? html`<${Badge} tone="warn">Unknown<//>` : "–";
	const text = waiting > 0 ? `${exact ? "" : "up to "}${format.count(waiting)} waiting` : "None waiting";
	return html`<${Badge} dot tone=${waiting > 0 ? "warn" : "good"}>${text}<//>`;
}

/** @type {Column<LetterTopic>[]} */
const COLUMNS = [
	{ title: "Topic", cell: (it) => html`<${ui.NameLink} href=${link`/dead-letters/${it.topic}`} name=${it.topic} />` },
	{ title: "Dead letters", by: (it) => it.waiting, cell: waitingOf },
	{ title: "Sources", cell: sourcesOf },
];

/** @param {LetterTopic} topic */
const silenceOf = ({ unanswered }) => unanswered && html`<${Notice} tone="warn">${format.sentence(unanswered)}<//>`;

function TopicsPage() {
	/** @type {Query<ListPage<LetterTopic>>} */
	const list = ui.useList("/v1/dead-letters", { every: 5000 });
	const empty = html`
		<${Empty} icon="letter" title="No dead-letter topics">
			Give a plugin on-fault = "dead-letter" to keep the records on which it fails. Connectors and queues can do the same.
		<//>`;
	return html`
		<${ui.Page} title="Dead letters" about="Records that a plugin, a connector or a queue could not process. Fix the cause, and send them back.">
			<${ui.List} label="topics" list=${list} columns=${COLUMNS} rowKey=${(it) => it.topic} detail=${silenceOf} empty=${empty} />
		<//>`;
}

/** The dead letters that no longer wait. @type {Record<string, Tone | undefined>} */
const PASSED = { redriven: "good", discarded: "neutral" };

/** @param {StoredRecord} record */
function causeOf({ dead_letter: letter }) {
	if (!letter) return html`<span class="muted">This is not a dead letter.</span>`;
	const { topic, partition, offset } = letter;
	const origin =
		offset === null || partition === null
			? html`<${Text} value=${topic} />, never stored`
			: html`<a href=${link`/topics/${topic}/records/${partition}/${offset}`}><${Text} value="${topic} ${partition}:${offset}" /></a>`;
	return html`
		<div style=${{ minWidth: "min(15em, 15vw)" }}><${Text} max=${200} value=${letter.reason} /> ${PASSED[letter.state] && html`<${Badge} tone=${PASSED[letter.state]}>${letter.state}<//>`}</div>
		<div class="hint"><${Text} value=${letter.name} /> · ${origin}${!letter.whole && " · the dead letter lacks a part of the record"}</div>`;
}

/** @param {StoredRecord} record */
const placeOf = ({ partition, offset }) => `${partition}:${offset}`;

/** Returns a column with which the user chooses letters, and the buttons for the chosen ones. @param {string} topic */
function useChoice(topic) {
	const [chosen, setChosen] = ui.useState(/** @type {StoredRecord[]} */ ([]));
	function cell(/** @type {StoredRecord} */ record) {
		const others = chosen.filter((it) => placeOf(it) !== placeOf(record));
		const isChosen = others.length < chosen.length;
		return html`
			<input type="checkbox" aria-label="Choose ${placeOf(record)}" checked=${isChosen}
				disabled=${!!PASSED[record.dead_letter?.state ?? ""]} onChange=${() => setChosen(isChosen ? others : [...others, record])} />`;
	}
	/** @type {Chosen} */
	const only = {};
	for (const { partition, offset } of chosen) only[partition] = [...(only[partition] ?? []), offset];
	const props = { topic, only, onDone: () => setChosen([]) };
	const count = format.count(chosen.length);
	const buttons = html`
		<${Button} icon="undo" onClick=${() => ui.openDialog(html`<${RedriveDialog} ...${props} />`)}>Redrive ${count} chosen<//>
		<${Button} onClick=${() => ui.openDialog(html`<${DiscardDialog} ...${props} />`)}>Discard ${count} chosen<//>`;
	return { column: { title: "Choose", cell }, buttons: chosen.length > 0 && buttons };
}

/** @param {{name: string, waiting?: number | null, mayWrite: boolean}} props */
function LetterList({ name, waiting, mayWrite }) {
	const choice = useChoice(name);
	const columns = [...(mayWrite ? [choice.column] : []), { title: "Cause and origin", cell: causeOf }];
	const { show = "waiting", cursor } = ui.useParams();
	const place = cursor ? { cursor } : { order: "newest" };
	const url = withQuery(ui.path`/v1/topics/${name}/records`, { ...place, limit: 50, waiting: show === "waiting" });
	// The list stays as it is while the user reads a letter.
	const [heldAt, setHeldAt] = ui.useState(/** @type {string | null} */ (null));
	/** @type {Query<Letters>} */
	const query = ui.useQuery(`${url} ${heldAt ?? waiting}`, (signal) => ui.get(url, { signal }), { keep: true });
	function go(/** @type {Params} */ params) {
		setHeldAt(null);
		setParams({ cursor: null, ...params });
	}
	const empty = html`<${Empty} icon="good" title=${show === "waiting" ? "No dead letters are waiting" : "No dead letters"}>New ones appear here within seconds.<//>`;
	const view = (/** @type {Letters} */ { records, next, complete, progress }) => html`
		${progress.unanswered.map((it) => html`<${Notice} tone="warn" title="${format.plural(it.partitions.length, "partition")} cannot be read">${it.reason}<//>`)}
		<${RecordList} topic=${name} records=${records} columns=${columns}
			onOpen=${() => setHeldAt(heldAt ?? String(waiting))} empty=${progress.unanswered.length > 0 ? html`<${ui.NoneKnown} label="dead letters" />` : complete && empty} />
		${!complete && html`<div class="pager"><span class="grow" /><${Button} onClick=${() => go({ cursor: next })}>Older dead letters<//></div>`}`;
	const isBehind = cursor || (heldAt ?? String(waiting)) !== String(waiting);
	return html`
		<div class="card list" aria-busy=${query.loading}>
			<div class="toolbar">
				<${ui.Segments} label="Dead letters" value=${show} options=${Object.entries({ waiting: "Waiting", all: "All" })} onChange=${(show) => go({ show })} />
				${isBehind && html`<${Button} icon="up" onClick=${() => go({})}>Newest dead letters<//>`}
				${choice.buttons}
			</div>
			<${ui.Loaded} query=${query}>${view}<//>
		</div>`;
}

/** @param {{name: string}} props */
function LettersPage({ name }) {
	const may = ui.useRights("topic", name);
	/** @type {Query<LetterTopic[]>} */
	const query = ui.useGet(may("describe") ? withQuery("/v1/dead-letters", { search: name }) : null, { every: 3000 });
	// A topic whose sources are gone is not listed, but still has its letters.
	const topic = query.data?.find((it) => it.topic === name);
	const redrive = () => ui.openDialog(html`<${RedriveDialog} topic=${name} />`);
	const discard = () => ui.openDialog(html`<${DiscardDialog} topic=${name} />`);
	const actions = html`
		${topic && html`<${TrialButtons} topic=${topic} />`}
		${may("write") && html`<${Button} onClick=${discard}>Discard all<//>`}
		${may("write") && html`<${Button} kind="primary" icon="undo" onClick=${redrive}>Redrive<//>`}`;
	const view = () => html`
		${topic && html`${silenceOf(topic)}<div>${topic.sources.length > 0 && sourcesOf(topic)}</div>`}
		${
			topic?.exists === false
				? html`<${Empty} icon="letter" title="No dead letters yet">The topic does not exist yet.<//>`
				: html`<${LetterList} key=${name} name=${name} waiting=${topic?.waiting} mayWrite=${may("write")} />`
		}`;
	return html`
		<${ui.Page} title=${name} trail=${[["Dead letters", link`/dead-letters`]]} badges=${topic && waitingOf(topic)}
			actions=${may("read") && query.data && topic?.exists !== false && actions}>
			<${ui.Allowed} may=${may} needs="read"><${ui.Loaded} query=${query}>${view}<//><//>
		<//>`;
}

export const routes = { "/dead-letters": TopicsPage, "/dead-letters/:name": LettersPage };
