// Runs a topic file on stored records, and shows each record before and after.

import * as ui from "../../ui.js";

/** @import { StoredRecord } from "../topics/types.js" */
/** @import { Attachment, Bundle, Content, Line, Trial, TrialResult } from "./types.js" */

const { Badge, Button, format, html, Notice, setParams, Text } = ui;

/** @type {Record<TrialResult["outcome"], [string, Tone]>} */
const OUTCOMES = {
	changed: ["changed", "accent"],
	kept: ["unchanged", "good"],
	dropped: ["no result", "neutral"],
	refused: ["refused", "bad"],
	"not-run": ["not run", "warn"],
};
/** The lines of a pane, and the results of a record, that are shown at first. */
const [MOST_LINES, MOST_RESULTS] = [10, 3];

/** @param {string | undefined} text */
const numberOf = (text) => BigInt(/^\d{1,18}$/.test(text ?? "") ? (text ?? "") : 0);

/** Returns the condition for the dead letters of a topic, because others can share its dead-letter topic. @param {string} topic */
const lettersOf = (topic) =>
	`$header.millrace.topic == '${topic}' or $header.millrace.topic starts-with '__repartition.${topic}.'`;

/**
 * Runs the trial whenever the file or the parameters change. After an error, `data` is that of the last success.
 * @param {string} topic
 * @param {Bundle | null} bundle
 * @returns {Query<Trial>}
 */
export function useTrial(topic, bundle) {
	const { from, partition, offset, letters } = ui.useParams();
	const source = [from, partition, offset, letters].join();
	const last = ui.useRef(/** @type {{source?: string, cursor?: string | null, data?: Trial}} */ ({}));
	async function load(/** @type {AbortSignal} */ signal) {
		// The records stay the same while the user types, although newer ones arrive.
		const cursor = last.current.source === source ? last.current.cursor : undefined;
		const records =
			from === "offset"
				? { partition: numberOf(partition), offset: numberOf(offset) }
				: { order: "newest", cursor, ...(from === "letters" && { waiting: true, where: lettersOf(topic) }) };
		const request = { bundle, records, dead_letters: from === "letters" ? letters : undefined };
		/** @type {Trial} */
		const data = await ui.send("POST", ui.path`/v1/topics/${topic}/trial`, request, { signal });
		last.current = { source, cursor: cursor ?? (data.records.length > 0 ? data.again : null), data };
		return data;
	}
	const query = ui.useQuery(bundle && source + ui.stringifyJson(bundle), load);
	function reload() {
		last.current.cursor = undefined;
		query.reload();
	}
	return { ...query, data: query.data ?? last.current.data, reload };
}

/** Chooses the records. @param {{plugins: Attachment[], trial: Query<Trial>}} props */
export function Source({ plugins, trial }) {
	const { from = "newest", partition = "0", offset = "0", letters } = ui.useParams();
	const topics = [...new Set([letters, ...plugins.map((it) => it.info.dead_letter_topic)])].filter((it) => !!it);
	const options = Object.entries({ newest: "Newest records", offset: "From an offset", letters: "Dead letters" });
	const choose = (/** @type {string} */ from) => setParams({ from, letters: from === "letters" ? topics[0] : letters });
	const field = (/** @type {string} */ label, /** @type {string} */ value) => html`
		<${ui.TextField} inline label=${label} inputmode="numeric" value=${value} onFocus=${(event) => event.target.select()}
			onChange=${(text) => setParams({ [label.toLowerCase()]: String(numberOf(text.replace(/\D/g, ""))) })} />`;
	return html`
		<div class="row trial-source">
			<${ui.Segments} label="Records" value=${from} options=${options.slice(0, topics.length > 0 ? 3 : 2)} onChange=${choose} />
			${from === "offset" && [field("Partition", partition), field("Offset", offset)]}
			${from === "letters" && html`<${ui.SelectField} inline label="In" value=${letters} options=${topics} onChange=${(letters) => setParams({ letters })} />`}
			<span class="grow" />
			<${Button} kind="quiet" icon="restart" label="Read the records again" busy=${trial.loading} onClick=${trial.reload} />
		</div>`;
}

/** Returns a record as lines. @param {Content} record @param {boolean} hasTime */
function linesOf({ key, value, headers, timestamp }, hasTime) {
	const textOf = (/** @type {Content["key"]} */ it) =>
		it.encoding === "null"
			? "null"
			: `${it.encoding === "binary" ? "Base64 " : ""}${it.text}${it.truncated ? "…" : ""}`;
	const line = (/** @type {string} */ text) => text.replaceAll("\n", "\\n");
	return [
		...(key.encoding === "null" ? [] : [line(`key: ${textOf(key)}`)]),
		...(hasTime ? [`time: ${format.time(timestamp, true)}`] : []),
		...headers.map((it) => line(`header ${it.name}: ${textOf(it.value)}`)),
		...(ui.indentJson(textOf(value)) || "(empty)").split("\n"),
	];
}

/** Returns the record that a dead letter has, and any other as it is. @param {StoredRecord} record @returns {Content} */
function originalOf({ dead_letter, ...record }) {
	if (!dead_letter) return record;
	const own = record.headers.findLastIndex((it) => /^(millrace|__\w+\.errors)\.topic$/.test(it.name));
	return {
		...record,
		timestamp: dead_letter.timestamp,
		headers: own < 0 ? record.headers : record.headers.slice(0, own),
	};
}

/**
 * Marks the lines that only one side has. A comma at the end is no change. Of a long record, both sides show the lines
 * around its changes, or else its beginning.
 * @param {string[]} before
 * @param {string[]} after
 */
function marked(before, after) {
	const bare = (/** @type {string[]} */ lines) => `${lines.map((it) => it.replace(/,$/, "")).join("\n")}\n`;
	const all = ui.diffLines(bare(before), bare(after));
	const isNear = (/** @type {number} */ at) => all.slice(Math.max(0, at - 2), at + 3).some((it) => it.kind !== "same");
	const near = all.length > MOST_LINES + 2 ? all.filter((_, at) => isNear(at)) : all;
	function side(/** @type {string[]} */ lines, /** @type {"before" | "after"} */ name) {
		const chosen = near.length > 0 ? near : all.slice(0, MOST_LINES);
		const shown = new Set(chosen.filter((it) => it[name]).slice(0, 2 * MOST_LINES));
		const own = all.filter((it) => it[name]);
		return own.map((it, at) => ({ text: lines[at] ?? "", isChanged: it.kind !== "same", isShown: shown.has(it) }));
	}
	return [side(before, "before"), side(after, "after")];
}

/** @param {{title: string, lines: Line[], tag: string, isWhole: boolean}} props */
function Pane({ title, lines, tag, isWhole }) {
	const rows = lines.map(({ text, isChanged, isShown }, at) =>
		isWhole || isShown
			? html`<${isChanged ? tag : "div"}>${ui.escaped(text, true)}<//>`
			: lines[at - 1]?.isShown !== false && html`<div class="muted">⋯</div>`,
	);
	return html`<div dir="ltr"><p><${Text} value=${title} /></p>${rows}</div>`;
}

/** @param {{before: Content, after?: TrialResult["records"][0], result: TrialResult}} props */
function Comparison({ before, after, result }) {
	const hasTime = !!after && after.timestamp !== before.timestamp;
	const old = linesOf(before, hasTime);
	const [left, right] = ui.useMemo(() => marked(old, after ? linesOf(after, hasTime) : old), [result]);
	const [isWhole, setWhole] = ui.useState(false);
	const isCut = [left, right].some((lines) => lines?.some((it) => !it.isShown));
	const reasons = result.refusals.map(
		(it) => html`
		<div class="trial-reason">
			<${ui.Message} value=${it.reason} />
			<span class="muted"><${Text} value=${[it.plugin, it.on_fault && `on-fault: ${it.on_fault}`].filter(Boolean).join(" · ")} /></span>
		</div>`,
	);
	return html`
		${after && reasons}
		<div class="trial-panes">
			<${Pane} title="Before" lines=${left} tag="del" isWhole=${isWhole} />
			${
				after
					? html`<${Pane} title=${after.to.length > 0 ? `After, in ${after.to.join(", ")}` : "After"} lines=${right} tag="ins" isWhole=${isWhole} />`
					: html`<div><p>After</p>${reasons.length > 0 ? reasons : html`<div class="trial-reason muted">No record comes out.</div>`}</div>`
			}
		</div>
		${isCut && html`<${Button} kind="quiet" onClick=${() => setWhole(!isWhole)}>${isWhole ? "Show fewer lines" : "Show all lines"}<//>`}`;
}

/** Shows what open windows and timers emit after the last record. @param {{result: TrialResult}} props */
function AtEnd({ result: { records, record_count, refusals } }) {
	const lines = (/** @type {Content} */ it) =>
		linesOf(it, true).map((text) => ({ text, isChanged: false, isShown: true }));
	return html`
		<li class="card">
			<div class="row">
				<strong class="grow">If no further record comes</strong>
				<span class="muted">${records.length} of ${format.plural(record_count, "result")}</span>
			</div>
			${refusals.map((it) => html`<div class="trial-reason"><${ui.Message} value=${it.reason} /></div>`)}
			<div class="trial-panes">
				${records.map((it) => html`<${Pane} title="Emitted" lines=${lines(it)} tag="ins" isWhole />`)}
			</div>
		</li>`;
}

/** @param {{stored: StoredRecord, input?: string, result: TrialResult}} props */
function Tried({ stored, input, result }) {
	const [most, setMost] = ui.useState(MOST_RESULTS);
	const [[title, tone], { records, record_count }] = [OUTCOMES[result.outcome], result];
	const outputs = records.length > 0 ? records.slice(0, most) : [undefined];
	return html`
		<li class="card">
			<div class="row">
				<strong class="mono">${input && html`<${Text} value=${input} />${" "}`}${stored.partition}:${String(stored.offset)}</strong>
				<span class="muted grow">${format.time(stored.timestamp === -1 ? null : stored.timestamp)}</span>
				${record_count > 1 && html`<span class="muted">${outputs.length} of ${format.plural(record_count, "result")}</span>`}
				${records.length > most && html`<${Button} kind="quiet" onClick=${() => setMost(records.length)}>Show more<//>`}
				<${Badge} dot tone=${tone}>${title}<//>
			</div>
			${outputs.map((after) => html`<${Comparison} before=${originalOf(stored)} after=${after} result=${result} />`)}
		</li>`;
}

/** `hasPassed` is true if the topic has plugins at the produce stage. @param {{data: Trial, hasPassed: boolean}} props */
function Records({ data: { pipelines, records, notes, has_query }, hasPassed }) {
	const { pipeline = "", from } = ui.useParams();
	const options = pipelines.map((it) => [it.name ?? `~${it.stage}`, it.name ?? `Stage ${it.stage}`]);
	const at = Math.max(
		0,
		options.findIndex(([id]) => id === pipeline),
	);
	if (pipelines.length === 0)
		return (
			!has_query &&
			html`<${ui.Empty} icon="plugin" title="The file has no plugins">Add one to see what it makes of the records.<//>`
		);
	const tried = records.flatMap(({ stored, input, results }) =>
		results[at] ? [{ stored, input, result: results[at] }] : [],
	);
	const counts = Object.entries(OUTCOMES).map(([outcome, [title, tone]]) => {
		const count = tried.filter((it) => it.result.outcome === outcome).length;
		return count > 0 && html`<${Badge} tone=${tone}>${`${count} ${title}`}<//>`;
	});
	const absent = pipelines[at]?.absent_fields ?? [];
	const hints = notes.filter((it) => !it.endsWith("`next`"));
	if (pipelines[at]?.stage === "produce" && hasPassed && from !== "letters") {
		const isSame = absent.length === 0 && tried.every((it) => it.result.outcome === "kept");
		const result = isSame ? "add a plugin or change a config to see a difference" : "a trial runs these a second time";
		hints.unshift(`stored records have already passed the plugins in force, so ${result}`);
	}
	const shown = (from === "offset" ? tried : tried.toReversed()).map(
		(it) => html`<${Tried} key="${it.input} ${it.stored.partition}:${it.stored.offset}" ...${it} />`,
	);
	const atEnd = pipelines[at]?.at_end;
	if (atEnd) shown.splice(from === "offset" ? shown.length : 0, 0, html`<${AtEnd} key="end" result=${atEnd} />`);
	const choice = html`<${ui.Segments} label="Pipeline" value=${options[at]?.[0]} options=${options} onChange=${(pipeline) => setParams({ pipeline })} />`;
	return html`
		<div class="row">
			${options.length > 1 ? choice : html`<h2>${options[0]?.[1]}</h2>`}
			<div class="row end grow" role="status">${counts}</div>
		</div>
		${absent.map((field) => html`<${Notice} tone="warn" title="No record has this path: ${field}">Check its spelling and its case. A field with another path is not hidden.<//>`)}
		${hints.length > 0 && html`<p class="hint"><${ui.Message} value=${hints.map(format.sentence).join(" ")} /></p>`}
		${
			shown.length > 0
				? html`<ol class="stack trial" aria-label="Records">${shown}</ol>`
				: html`<${ui.Empty} title="There are no records here">Choose other ones above, or produce some and read them again.<//>`
		}`;
}

/** @param {{trial: Query<Trial>, plugins: Attachment[], isStale: boolean}} props */
export function Results({ trial: { data, error, loading }, plugins, isStale }) {
	const earlier = data ? " The results below are those of the last file that ran." : "";
	return html`
		${
			error?.problems.length
				? html`<${Notice} tone="warn" title="The file has ${format.plural(error.problems.length, "error")}">${`See the marks in the editor.${earlier}`}<//>`
				: html`<${ui.ErrorNotice} error=${error} />`
		}
		<div class="stack" aria-busy=${loading || isStale}>
			${data ? html`<${Records} data=${data} hasPassed=${plugins.some((it) => it.info.stage === "produce")} />` : !error && html`<${ui.Loading} />`}
		</div>`;
}
