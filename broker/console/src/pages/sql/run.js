// Runs a query, and keeps as many of its rows as a page can.

import { ApiError, events, useEffect, useRef, useState } from "../../ui.js";

/** @import { Run, SqlEvent, SqlRequest, SqlRow } from "./types.js" */

/** A run ends after so many rows, or characters of them. */
const [MOST_ROWS, MOST_TEXT] = [100_000, 50e6];
/** A run that follows keeps so many rows, unless they are updated. */
const MOST_LIVE = 1000;

let runs = 0;

/** @param {Run} run @param {SqlRow[]} rows */
function addRows(run, rows) {
	for (const { value, key = run.received, change } of rows) {
		run.received++;
		run.size += (change === "delete" ? 0 : value.length) - (run.rows.get(key)?.length ?? 0);
		if (change === "delete") run.rows.delete(key);
		else run.rows.set(key, value);
	}
	for (const [key, value] of run.request.follow && !run.plan?.updating ? run.rows : []) {
		if (run.rows.size <= MOST_LIVE && run.size <= MOST_TEXT) break;
		run.rows.delete(key);
		run.size -= value.length;
		run.hasGaps = true;
	}
	if (run.rows.size > MOST_ROWS || run.size > MOST_TEXT) run.state = "full";
}

/** @param {Run} run @param {SqlEvent} next */
function apply(run, next) {
	if (next.event === "error") throw new ApiError(409, next.data.error, next.data);
	if (next.event === "plan") run.plan = next.data;
	else if (next.event === "rows") addRows(run, next.data);
	else run.progress = next.data;
	if (next.event === "end") run.state = "complete";
}

/** A new run ends the one before it, and so does leaving the page. */
export function useRun() {
	const [run, show] = useState(/** @type {Run | undefined} */ (undefined));
	const latest = useRef(new AbortController());
	const stop = () => latest.current.abort();
	useEffect(() => stop, []);
	async function start(/** @type {SqlRequest} */ request) {
		stop();
		latest.current = new AbortController();
		const { signal } = latest.current;
		/** @type {Run} */
		const run = { id: ++runs, request, state: "running", rows: new Map(), received: 0, size: 0 };
		show({ ...run });
		try {
			for await (const event of events("/v1/sql", { signal, body: request })) {
				apply(run, /** @type {SqlEvent} */ (event));
				show({ ...run });
				if (run.state !== "running") return;
			}
			if (!signal.aborted) throw new ApiError(0, "the connection to the node was lost; run the query again");
			if (run.id === runs) show({ ...run, state: "stopped" });
		} catch (error) {
			show({ ...run, state: "failed", error: ApiError.from(error) });
		}
	}
	return { run, start, stop };
}
