// The records of a topic. The place, the partition and the condition are parameters of the URL.

import {
	Allowed,
	Badge,
	Button,
	Card,
	CopyButton,
	Empty,
	ErrorNotice,
	format,
	html,
	Icon,
	KeyValues,
	Loaded,
	Loading,
	link,
	NoneKnown,
	Notice,
	navigate,
	Page,
	Progress,
	path,
	Segments,
	SelectField,
	setParams,
	TextField,
	useDebounced,
	useEffect,
	useGet,
	useLayoutEffect,
	useParams,
	useRef,
	useRights,
	useState,
	withQuery,
} from "../../ui.js";
import { Downloads } from "./download.js";
import { MOST_LIVE, useReading } from "./reading.js";
import { RecordList, RecordView, timeOf } from "./record.js";
import { integer, milliseconds, TimeField } from "./shared.js";

/** @import { ReadProgress, StoredRecord, TopicSummary } from "./types.js" */
/** @typedef {ReturnType<typeof useReading>} Reading */
/** @typedef {ReturnType<typeof useParams>} Given */

const STARTS = [
	["newest", "Newest"],
	["beginning", "Beginning"],
	["offset", "Offset"],
	["time", "Time"],
	["live", "Live"],
];
const DECODERS = Object.entries({
	auto: "Automatic",
	text: "Text",
	binary: "Hex",
	integer: "Integer",
	float: "Float",
	internal: "Internal topic",
});
const FIRST_PAGE = { cursor: null, order: null };
/** A condition begins with a path and a comparison. Everything else is a text. */
const CONDITION =
	/^(\(\s*|not\b\s*)*([\w$.-]|\\.|[^\s -~])+(\s*(==|!=|[<>])|\s+(=|in\s*[[$]|exists\b|(contains|\w+s-with)\s*['"]))/;
const EXAMPLES = {
	"Anna Müller":
		"Text in the key, the value or a header, in any letter case. Put it in quotes if it looks like a condition",
	"amount > 100 and city == 'Oslo'": "Fields of JSON, Avro or Protobuf, with == != < <= > >= and, or, not",
	"customer.tier in ['gold', 'silver']": "A path into objects and arrays; one of several values",
	"$value contains 'timeout'": "Exactly this text in the value; also starts-with and ends-with",
	"$key == 'eu' or $header.trace exists": "The key and the headers; $timestamp is in milliseconds",
};

/** Returns the query of the API for the parameters of the page. @param {Given} given */
function queryOf({ from, offset = "0", time = "0", partition, where, text, order, cursor }) {
	if (from === "live") return { from: "end", follow: true, partition, where, text };
	const start = { beginning: {}, offset: { offset }, time: { time } }[from ?? ""];
	return { order: order ?? (start ? "oldest" : "newest"), ...start, partition, where, text, cursor };
}

/** @param {string} topic @param {Given} given */
function decodersOf(topic, given) {
	const usual = /^__(consumer_offsets|transaction_state|share_group_state)$/.test(topic) ? "internal" : undefined;
	return { key_decoder: given.key_decoder ?? usual, value_decoder: given.value_decoder ?? usual };
}

/** @param {ReturnType<typeof decodersOf>} decoders */
const Decoders = ({ key_decoder = "auto", value_decoder = "auto" }) => html`
	<${SelectField} inline label="Keys as" options=${DECODERS} value=${key_decoder} onChange=${(it) => setParams({ key_decoder: it })} />
	<${SelectField} inline label="Values as" options=${DECODERS} value=${value_decoder} onChange=${(it) => setParams({ value_decoder: it })} />`;

/** @param {{given: Given, error?: string, reload: () => void}} props */
function Condition({ given, error, reload }) {
	const phrase = given.text ?? "";
	const shown = given.where ?? (CONDITION.test(phrase) || /^\s|\s$/.test(phrase) ? `"${phrase}"` : phrase);
	const [text, setText] = useState(shown);
	const [hasHelp, setHelp] = useState(false);
	useLayoutEffect(() => setText(shown), [shown]);
	function search(/** @type {string} */ wanted) {
		const isCondition = CONDITION.test(wanted);
		const unquoted = wanted.replace(/^(['"])((?:(?!\1).)*)\1$/, "$2");
		setParams({ where: isCondition ? wanted : null, text: isCondition ? null : unquoted, ...FIRST_PAGE });
	}
	function submit(/** @type {Event} */ event) {
		event.preventDefault();
		if (text.trim() === shown) reload();
		else search(text.trim());
	}
	function change(/** @type {string} */ value) {
		setText(value);
		if (value === "" && shown) search("");
	}
	const examples = Object.entries(EXAMPLES).map(([code, meaning]) => [html`<code>${code}</code>`, meaning]);
	return html`
		<form class="record-search" onSubmit=${submit}>
			<${TextField} label="Condition" type="search" mono placeholder="A text, or a condition such as amount > 100 and $key starts-with 'eu'" error=${error} value=${text} onChange=${change} />
			<${Button} type="submit" icon="search">Search<//>
			<${Button} kind="quiet" icon="info" label="Help on conditions" aria-expanded=${hasHelp} onClick=${() => setHelp(!hasHelp)} />
		</form>
		${hasHelp && html`<div class="record-help"><${KeyValues} entries=${examples} /></div>`}`;
}

/** A field that changes its parameter when it has a new value. @param {{name: string, value?: string}} props */
function Parameter({ name, value = "", ...field }) {
	const isTime = name === "time";
	const shown = isTime ? format.time(Number(value)).split(" ", 2).join("T") : value;
	const [text, setText] = useState(shown);
	const settled = useDebounced(text, 400);
	const isWrong = !isTime && !/^\d{0,18}$/.test(settled);
	useLayoutEffect(() => setText(shown), [shown]);
	useEffect(() => {
		const wanted = isTime ? milliseconds(settled) : settled;
		if (settled !== shown && wanted !== null && !isWrong) setParams({ [name]: wanted, ...FIRST_PAGE });
	}, [settled]);
	return html`<${isTime ? TimeField : TextField} inline error=${isWrong && "write a whole number"} value=${text} onChange=${setText} ...${field} />`;
}

/** @param {{given: Given, partitions: number}} props */
function Start({ given: { from = "newest", offset = "0", time, partition = "" }, partitions }) {
	const choose = (/** @type {string} */ to) =>
		setParams({
			from: to === "newest" ? null : to,
			offset: null,
			time: to === "time" ? Math.floor(Date.now() / 1000 - 3600) * 1000 : null,
			...FIRST_PAGE,
		});
	const numbers = partitions <= 100 && Array.from({ length: partitions }, (_, at) => String(at));
	const chooser = numbers
		? html`<${SelectField} inline label="Partition" options=${[["", "All"], ...numbers]} value=${partition} onChange=${(it) => setParams({ partition: it, ...FIRST_PAGE })} />`
		: html`<${Parameter} name="partition" label="Partition" type="number" min="0" max=${partitions - 1} placeholder="All" value=${partition} />`;
	return html`
		<${Segments} label="Where to begin" options=${STARTS} value=${from} onChange=${choose} />
		${from === "offset" && html`<${Parameter} name="offset" label="From offset" mono inputmode="numeric" value=${offset} />`}
		${from === "time" && html`<${Parameter} name="time" label="From time" value=${time} />`}
		${(partitions > 1 || partition) && chooser}`;
}

/** @param {{reading: Reading, isLive: boolean, isSearch: boolean, tools: Children}} props */
function Status({ reading, isLive, isSearch, tools }) {
	const { records, progress, end, isStopped, hasGaps, stop, reload } = reading;
	const isRunning = !end && !isStopped;
	const isUnknown = records.length === 0 && (!progress || progress.unanswered.length > 0);
	const count = isUnknown ? "– records" : format.plural(records.length, "record");
	const scanned =
		progress &&
		`${format.count(progress.scanned)} of ${format.count(progress.total)} scanned (${format.bytes(progress.scanned_bytes)})`;
	const live = hasGaps
		? "Records arrive faster than a page can show them, so some are left out"
		: `The page keeps the newest ${MOST_LIVE}`;
	const state = isLive ? (isStopped ? "Paused" : progress ? "Listening" : "Connecting") : isStopped && "Cancelled";
	const button = end
		? html`<${Button} kind="quiet" icon="restart" onClick=${reload}>Refresh<//>`
		: html`<${Button} icon=${isStopped ? "play" : isLive ? "pause" : "stop"} onClick=${isStopped ? reload : stop}>${isStopped ? "Continue" : isLive ? "Pause" : "Cancel"}<//>`;
	return html`
		<div class="toolbar reading">
			${state && html`<${Badge} dot tone=${isRunning ? "good" : "neutral"}>${state}<//>`}
			<span class="grow muted" role="status" aria-busy=${isRunning}>
				${[isSearch ? `${count} found` : count, isLive ? live : isSearch && scanned, progress?.throttled_ms && "your quota slows this down"].filter(Boolean).join(" · ")}
			</span>
			${isRunning && !isLive && isSearch && html`<${Progress} label="The search" value=${progress && Number(progress.scanned)} max=${Number(progress?.total)} />`}
			${records.length > 0 && tools}
			${button}
		</div>`;
}

/** @param {{progress: ReadProgress}} props */
function Omissions({ progress: { skipped, skipped_records, unanswered } }) {
	const reasons = skipped_records.slice(0, 3).map((it) => `${it.partition}:${it.offset}: ${it.reason}`);
	return html`
		${unanswered.map((it) => html`<${Notice} tone="warn" title="${format.plural(it.partitions.length, "partition")} cannot be read now">${`Partition ${it.partitions.slice(0, 20).join(", ")}: ${it.reason}`}<//>`)}
		${skipped > 0 && html`<${Notice} tone="warn" title="${format.plural(skipped, "record")} could not be read or checked against the condition">${reasons.join("\n")}<//>`}`;
}

/** Returns the parameters of the page before this one, if the API has a way there. @param {Given} given @param {Reading} reading */
function pageBefore({ from, offset = "0", order, cursor }, { end }) {
	if (cursor || order) return order !== "oldest" && end?.newer && { order: "oldest", cursor: end.newer };
	if (from === "time") return { order: "newest" };
	return from === "offset" && Number(offset) > 0 && { order: "newest", offset: (integer(offset) ?? 0n) - 1n };
}

/** @param {{given: Given, reading: Reading, isNewest: boolean}} props */
function Pages({ given, reading, isNewest }) {
	// A cursor leads only one way, so the way back is remembered.
	const ways = useRef(/** @type {Map<string | undefined, Params>} */ (new Map())).current;
	const { end } = reading;
	const order = isNewest ? "newest" : "oldest";
	const back = ways.get(given.cursor) ?? pageBefore(given, reading);
	const next = end && !end.complete && { order, cursor: end.next };
	for (const cursor of [end?.next, end?.newer]) {
		if (cursor && cursor !== given.cursor) ways.set(cursor, { order: given.order, cursor: given.cursor });
	}
	const go = (/** @type {Params | false | null | undefined | ""} */ to) => ({
		disabled: !to,
		onClick() {
			navigate(withQuery(location.pathname, { ...given, ...to }));
			scrollTo(0, 0);
		},
	});
	return html`
		<nav class="pager" aria-label="Pages">
			<span class="grow muted">The ${order} first</span>
			<${Button} icon="left" ...${go(back)}>${isNewest ? "Newer" : "Older"}<//>
			<${Button} ...${go(next)}>${isNewest ? "Older" : "Newer"}<${Icon} name="right" /><//>
		</nav>`;
}

/** Offers the condition that a text such as `id=137` or `city: Oslo` probably means. @param {{text: string}} props */
function NoText({ text }) {
	const [, field, value = ""] = /^["']?([\p{L}_][\p{L}\d_.-]*)["']?\s*[=:]\s*["']?([^"'\\]+)["']?$/u.exec(text) ?? [];
	if (!field) return html`<${Empty} icon="search" title="No record has this text" />`;
	const where = `${field} == ${/^(-?(0|[1-9]\d*)(\.\d+)?|true|false|null)$/.test(value) ? value : `'${value}'`}`;
	const search = html`<${Button} icon="search" onClick=${() => setParams({ where, text: null, ...FIRST_PAGE })}>Search for ${where}<//>`;
	return html`<${Empty} icon="search" title="No record has this text" actions=${search}>To compare a field, write a condition.<//>`;
}

/** @param {{given: Given, reading: Reading, topic: string}} props */
function Nothing({ given: { from, where, text, partition, cursor }, reading, topic }) {
	const { end, error, isStopped } = reading;
	if (error || isStopped) return null;
	if (from === "live")
		return html`<${Empty} icon="clock" title="Waiting for records">New records appear here as they arrive.<//>`;
	// The stream does not end while it waits for a leader, although the other partitions are read.
	const progress = end?.progress ?? reading.progress;
	const hasReadOthers = progress && (end || progress.scanned >= progress.total);
	if (hasReadOthers && progress.unanswered.length > 0) return html`<${NoneKnown} label="records" />`;
	if (!end) return html`<${Loading} />`;
	if (where)
		return html`<${Empty} icon="search" title="No record meets the condition">Texts need quotes, and upper and lower case differ.<//>`;
	if (text) return html`<${NoText} text=${text} />`;
	if (partition || cursor || (from && from !== "beginning"))
		return html`<${Empty} title="No records here">Choose another start or another partition.<//>`;
	return html`<${Empty} title="No records yet" command="millrace produce ${topic} hello">Produce one here, with a Kafka client, or with this command.<//>`;
}

/** @param {{topic: TopicSummary}} props */
export function Records({ topic: { name, partitions } }) {
	const given = useParams();
	const [query, isLive] = [queryOf(given), given.from === "live"];
	const decoders = decodersOf(name, given);
	const url = withQuery(path`/v1/topics/${name}/records`, decoders);
	const reading = useReading(withQuery(url, query), isLive);
	const { records, progress, error, reload } = reading;
	const all = isLive ? undefined : withQuery(url, queryOf({ ...given, order: undefined, cursor: undefined }));
	const downloads = html`<${Downloads} topic=${name} url=${all} shown=${records} />`;
	const wrong = error?.body.parameter === "where" ? error.message : undefined;
	return html`
		<div class="card list">
			<div class="toolbar">
				<${Start} given=${given} partitions=${partitions} />
				<${Decoders} ...${decoders} />
				<${Condition} given=${given} error=${wrong} reload=${reload} />
			</div>
			${error ? !wrong && html`<${ErrorNotice} error=${error} retry=${reload} />` : html`<${Status} reading=${reading} isLive=${isLive} isSearch=${!!(given.where || given.text)} tools=${downloads} />`}
			${progress && html`<${Omissions} progress=${progress} />`}
			<${RecordList} key=${reading.url} topic=${name} records=${records} onOpen=${isLive ? reading.stop : undefined}
				empty=${html`<${Nothing} given=${given} reading=${reading} topic=${name} />`} />
			${!isLive && !wrong && html`<${Pages} given=${given} reading=${reading} isNewest=${"order" in query && query.order === "newest"} />`}
		</div>`;
}

/** @param {{name: string, partition: string, offset: string}} props */
export function RecordPage({ name, partition, offset }) {
	const may = useRights("topic", name);
	const decoders = decodersOf(name, useParams());
	const url = withQuery(path`/v1/topics/${name}/records/${partition}/${offset}`, decoders);
	/** @type {Query<StoredRecord>} */
	const query = useGet(may("read") ? url : null);
	const view = (/** @type {StoredRecord} */ record) =>
		html`<${Card}><div class="row"><${Decoders} ...${decoders} /></div><${RecordView} topic=${name} record=${record} /><//>`;
	const about =
		query.data &&
		html`Partition ${partition} · offset ${offset} · ${timeOf(query.data)} · ${format.bytes(query.data.size)}`;
	const actions = html`
		<${CopyButton} text=${location.href}>Copy the link<//>
		<${Button} icon="arrow" href=${withQuery(link`/topics/${name}`, { from: "offset", offset, partition })}>Read on from here<//>`;
	return html`
		<${Page} title="Record ${partition}:${offset}" trail=${[["Topics", link`/topics`], [name, link`/topics/${name}`]]}
			about=${about} actions=${query.data && actions}>
			<${Allowed} may=${may} needs="read"><${Loaded} query=${query}>${view}<//><//>
		<//>`;
}
