// The rows of a run, what they leave out, and their downloads. Numbers stay texts, so they keep every digit.

import * as ui from "../../ui.js";

/** @import { Run, SqlPlan } from "./types.js" */

await ui.loadStyles(import.meta.resolve("./sql.css"));

const { Badge, Button, Card, csvCell, Empty, format, html, jsonMembers, Notice, Progress, Table, Text } = ui;

const PAGE = 50;
/** With `*`, each record can add columns. */
const [MOST_SHOWN_COLUMNS, MOST_COLUMNS] = [100, 2000];
const STATES = {
	running: ["accent", "Running"],
	complete: ["good", "Complete"],
	stopped: ["warn", "Stopped: incomplete"],
	full: ["warn", "Too large: incomplete"],
	failed: ["bad", "Failed: incomplete"],
};

/** @param {string} json */
const isNumber = (json) => /^[-\d]/.test(json);
/** @param {string} json @returns {string} */
const textOf = (json) => (json.startsWith('"') ? JSON.parse(json) : json);

/** @param {SqlPlan} plan @param {Map<string, string>[]} rows */
function namesOf(plan, rows) {
	const found = plan.open ? rows.flatMap((row) => [...row.keys()]) : [];
	return [...new Set([...found, ...plan.columns.map((it) => it.name)])];
}

/** Without the byte order mark, Excel would not read UTF-8. @param {string[]} texts @param {SqlPlan} plan */
function asCsv(texts, plan) {
	const rows = texts.map(jsonMembers);
	const names = namesOf(plan, rows);
	if (names.length > MOST_COLUMNS) throw new Error("the rows have too many columns; name some in place of *");
	const cell = (json = "null") => (json === "null" ? "" : isNumber(json) ? json : csvCell(textOf(json)));
	return `\ufeff${names.map(csvCell)}\r\n${rows.map((row) => `${names.map((name) => cell(row.get(name)))}\r\n`).join("")}`;
}

/** @param {string[]} texts */
const asJson = (texts) => `[\n${texts.join(",\n")}\n]\n`;

/** @param {{run: Run, plan: SqlPlan}} props */
function Downloads({ run: { state, hasGaps, progress, rows }, plan }) {
	const omits = hasGaps || progress?.dropped || progress?.late || progress?.held_topics.length;
	const name = state === "complete" && !omits ? "result" : "result-incomplete";
	return Object.entries({ JSON: asJson, CSV: asCsv }).map(([kind, write]) => {
		const save = () => ui.download(`${name}.${kind.toLowerCase()}`, write([...rows.values()], plan));
		return html`<${Button} kind="quiet" icon="download" label="Download as ${kind}" onClick=${save}>${kind}<//>`;
	});
}

/** @param {{run: Run}} props */
function Omissions({ run: { state, progress, hasGaps, rows } }) {
	const { dropped = 0, late = 0, faults = [], absent_fields = [], held_topics = [], waiting } = progress ?? {};
	const withheld = progress?.withheld ?? [];
	const notices = [
		state === "full" && ["The page cannot hold more rows", "Add a LIMIT, or use `millrace sql` for all of them."],
		state === "running" && waiting && ["The query waits", format.sentence(waiting)],
		dropped > 0 && [
			`The result leaves out ${format.plural(dropped, "faulty record")}`,
			faults.map(format.sentence).join("\n"),
		],
		late > 0 && [
			`The result leaves out ${format.plural(late, "late record")}`,
			"A longer grace period lets windows wait for them.",
		],
		withheld.length > 0 && [
			"The result lacks rows until they can be computed",
			withheld.map(format.sentence).join("\n"),
		],
		held_topics.length > 0 && [
			`The result leaves out the records after an open transaction in ${held_topics.join(", ")}`,
			"Run the query again when the transaction has ended.",
		],
		absent_fields.length > 0 && [
			`Not found in any record: ${absent_fields.join(", ")}`,
			"Such a field is null. Check its spelling and its case.",
		],
		hasGaps && ["Older rows are left out", `The page keeps the newest ${format.plural(rows.size, "row")}.`],
	];
	return notices.map((it) => it && html`<${Notice} tone="warn" title=${it[0]}>${it[1]}<//>`);
}

/** @param {{run: Run, plan: SqlPlan}} props */
function Rows({ run, plan }) {
	const [wanted, setPage] = ui.useState(0);
	const all = [...run.rows.values()];
	if (all.length === 0)
		return html`<${Empty} icon="table" title=${run.state === "complete" ? "No rows" : "No rows so far"} />`;
	if (run.request.follow && !plan.updating) all.reverse();
	const last = Math.ceil(all.length / PAGE) - 1;
	const page = Math.min(wanted, last);
	const rows = all.slice(page * PAGE, (page + 1) * PAGE).map(jsonMembers);
	const names = namesOf(plan, rows);
	const shown = (json = "null") =>
		json === "null" ? html`<span class="muted">null</span>` : html`<${Text} value=${textOf(json)} max=${500} />`;
	const columns = names.slice(0, MOST_SHOWN_COLUMNS).map((name) => ({
		title: ui.printable(name.slice(0, 200)),
		kind: rows.some((row) => isNumber(row.get(name) ?? "")) ? "number" : undefined,
		cell: (/** @type {Map<string, string>} */ row) => shown(row.get(name)),
	}));
	return html`
		<div class="sql-rows" role="region" aria-label="Rows" tabindex="0"><${Table} label="Rows" columns=${columns} rows=${rows} /></div>
		<nav class="pager" aria-label="Pages">
			<span class="grow muted">
				${format.count(page * PAGE + 1)}–${format.count(page * PAGE + rows.length)} of ${format.plural(all.length, "row")}
				${names.length > columns.length && `, with ${columns.length} of ${format.count(names.length)} columns`}
			</span>
			<${Button} icon="left" label="Previous page" disabled=${page <= 0} onClick=${() => setPage(page - 1)} />
			<${Button} icon="right" label="Next page" disabled=${page >= last} onClick=${() => setPage(page + 1)} />
		</nav>`;
}

/** @param {{plan: SqlPlan}} props */
function Explanation({ plan }) {
	/** @type {Column<SqlPlan["steps"][number]>[]} */
	const columns = [
		{ title: "Step", cell: (it) => it.title },
		{ title: "What it does", cell: (it) => it.summary },
		{ title: "State", cell: (it) => it.state ?? "–" },
	];
	const types = [...plan.columns.map((it) => [it.name, it.type]), plan.open && ["*", "ANY"]];
	return html`
		<${Card} title="Steps" flush><${Table} label="Steps" columns=${columns} rows=${plan.steps} /><//>
		<${Card} title="Columns"><${ui.KeyValues} mono entries=${types} /><//>`;
}

/** @param {{run: Run}} props */
export function Result({ run }) {
	const { plan, progress, state, request } = run;
	if (!plan) return state === "running" && html`<${Progress} label="Planning" />`;
	const warnings = plan.warnings.map((it) => html`<${Notice} tone="warn">${format.sentence(it)}<//>`);
	if (request.explain) return [warnings, html`<${Explanation} plan=${plan} />`];
	const isLive = state === "running" && request.follow && progress && progress.scanned === progress.total;
	const [tone, title] = STATES[state];
	const about =
		progress &&
		`${format.count(progress.scanned)} of ${format.plural(progress.total, "offset")} read, ${format.bytes(progress.scanned_bytes)}`;
	const bounds = [
		request.from !== undefined && `from ${format.time(request.from)}`,
		request.until !== undefined && `before ${format.time(request.until)}`,
	].filter(Boolean);
	const actions = html`
		${bounds.length > 0 && html`<${Badge} tone="warn">${`Only records ${bounds.join(", ")}`}<//>`}
		${state === "running" && !isLive && html`<${Progress} label="Offsets read" value=${progress && Number(progress.scanned)} max=${Number(progress?.total)} />`}
		<span role="status"><${Badge} dot tone=${tone}>${isLive ? "Following" : title}<//></span>
		<${Downloads} run=${run} plan=${plan} />`;
	return html`
		${warnings}
		<${Omissions} run=${run} />
		<${Card} title="Result" about=${about} actions=${actions} flush><${Rows} run=${run} plan=${plan} /><//>`;
}
