// Ad hoc queries. The URL has the last query that was run, but opening it runs nothing.

import * as ui from "../../ui.js";
import { Result } from "./result.js";
import { useRun } from "./run.js";
import { Tables } from "./tables.js";

const { Button, Card, CheckField, Disclosure, Editor, ErrorNotice, html, Page, TextField } = ui;

/** The most characters of fields that the URL gets. */
const LONGEST_LINK = 2000;
const EMPTY = { query: "", columns: "", zone: "", from: "", until: "", grace: "" };
const OPTIONS = {
	from: "from a time",
	until: "until a time",
	zone: "zone",
	grace: "grace period",
	columns: "columns",
	drops: "without faulty records",
};

/** @param {string} text */
function declarations(text) {
	const lines = text.split("\n").filter((line) => line.trim());
	const pairs = lines.map((line) => /^\s*([^=\s]+)\s*=(.*)$/.exec(line)?.slice(1)).filter((pair) => !!pair);
	const columns = Object.fromEntries(pairs);
	if (Object.keys(columns).length < lines.length)
		throw new Error("give each topic one line of columns, as in `orders = id BIGINT`");
	return columns;
}

/** @param {typeof EMPTY} fields @param {boolean} follow */
function requestOf({ query, columns, zone, from, until, grace }, follow) {
	const time = (/** @type {string} */ text) => (text ? new Date(text).getTime() : undefined);
	const grace_ms = follow && grace ? Math.round(Number(grace) * 1000) : undefined;
	return {
		query,
		columns: declarations(columns),
		zone: zone.trim() || undefined,
		from: time(from),
		until: time(until),
		follow,
		grace_ms,
	};
}

/** Its title names the options that are set, because they also apply while it is folded. @param {{values: Record<string, unknown>, bind: (key: string) => object, open: boolean}} props */
function Options({ values, bind, open }) {
	const { timeZone } = Intl.DateTimeFormat().resolvedOptions();
	const badges = Object.entries(OPTIONS).map(
		([key, title]) => values[key] && html`<${ui.Badge} tone="accent">${title}<//>`,
	);
	return html`
		<${Disclosure} title=${["Options", badges]} open=${open}>
			<div class="fields" style=${{ "--column": "210px" }}>
				<${TextField} label="From" type="datetime-local" step="1" hint=${timeZone} ...${bind("from")} />
				<${TextField} label="Until" type="datetime-local" step="1" hint=${timeZone} ...${bind("until")} />
				<${TextField} label="Time zone" placeholder="UTC" hint="For expressions and windows" suggestions=${[timeZone]} ...${bind("zone")} />
				<${TextField} label="Grace period" type="number" min="0" placeholder="None" hint="In seconds, while following. Windows then wait, and are final" ...${bind("grace")} />
			</div>
			<${TextField} label="Columns" mono rows=${2} placeholder="orders = id BIGINT, total NUMERIC" hint="For plain JSON, with a line for each topic" ...${bind("columns")} />
			<${CheckField} label="Leave out faulty records" ...${bind("drops")} />
		<//>`;
}

function SqlPage() {
	const params = ui.useParams();
	const linked = ui.useMemo(() => Object.entries(params).filter(([key]) => Object.hasOwn(EMPTY, key)), []);
	/** @type {[{search: string, values: object} | null, (draft: {search: string, values: object}) => void]} */
	const [draft, saveDraft] = ui.useDraft("/sql");
	// A draft belongs to the URL at which it was typed, so a link to another query shows that one.
	const initial = draft?.search === location.search ? draft.values : Object.fromEntries(linked);
	const [values, bind] = ui.useFields({ ...EMPTY, drops: false, ...initial });
	const unedited = ui.useRef(values).current;
	ui.useLayoutEffect(() => {
		if (values !== unedited) saveDraft({ search: location.search, values });
	}, [values, location.search]);
	const { drops, ...fields } = values;
	const { run, start, stop } = useRun();
	function submit({ follow = false, explain = false } = {}) {
		try {
			start({ ...requestOf(fields, follow), explain, on_fault: drops ? "drop" : "halt" });
			ui.setParams(Object.values(fields).join("").length <= LONGEST_LINK ? fields : EMPTY);
		} catch (error) {
			ui.toastError(error);
		}
	}
	const isEmpty = fields.query.trim() === "";
	const onKeyDown = (/** @type {KeyboardEvent} */ event) => {
		if (event.key === "Enter" && (event.ctrlKey || event.metaKey) && !isEmpty) submit();
	};
	const marks = run?.error?.problems.filter((it) => it.file === "query") ?? [];
	return html`
		<${Page} title="SQL" about="Queries over the records of topics. They only read, with your rights.">
			<div class="sql"><div class="stack">
			<${Card}>
				<${Editor} label="Query" rows=${5} placeholder="SELECT * FROM orders LIMIT 10" marks=${marks} onKeyDown=${onKeyDown} ...${bind("query")} />
				<${Options} values=${values} bind=${bind} open=${linked.some(([key]) => key !== "query")} />
				<div class="row">
					<${Button} kind="primary" icon="play" title="Ctrl+Enter" disabled=${isEmpty} onClick=${submit}>Run<//>
					<${Button} icon="topic" disabled=${isEmpty} onClick=${() => submit({ follow: true })}>Follow<//>
					<${Button} icon="flow" disabled=${isEmpty} onClick=${() => submit({ explain: true })}>Explain<//>
					${run?.state === "running" && html`<${Button} icon="stop" onClick=${stop}>Stop<//>`}
				</div>
			<//>
			${marks.length === 0 && html`<${ErrorNotice} error=${run?.error} />`}
			${run && html`<${Result} key=${run.id} run=${run} />`}
			</div><${Tables} /></div>
		<//>`;
}

export const routes = { "/sql": SqlPage };
