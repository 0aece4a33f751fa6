// Tries the query that defines a topic, as an ad hoc query. It begins at the record that halts the query in force.

import * as ui from "../../ui.js";
import { Result } from "../sql/result.js";
import { useRun } from "../sql/run.js";
import { RecordView } from "../topics/record.js";

/** @import { StoredRecord } from "../topics/types.js" */
/** @import { Attachment, Bundle, Refusal } from "./types.js" */

const { format, html, path } = ui;

/** The milliseconds of a trial. It runs after each edit, and a source can be of any size. */
const TIME_LIMIT = 10_000;

/** Returns why the query has halted, with the record if there is one that the user may read. @param {string} topic @param {AbortSignal} signal */
async function haltOf(topic, signal) {
	/** @type {{refusals: Refusal[]}} */
	const { refusals } = await ui.get(path`/v1/topics/${topic}/refusals`, { signal });
	const { reason, origin } = refusals.findLast(({ effect }) => effect === "halted") ?? {};
	if (!origin || !(await ui.rightsOn("topic", origin.topic)).includes("read")) return { reason };
	/** @type {StoredRecord} */
	const record = await ui.get(path`/v1/topics/${origin.topic}/records/${origin.partition}/${origin.offset}`, {
		signal,
	});
	return { reason, source: origin.topic, record };
}

/** `bundle` is null while the file is not known to be valid. @param {{topic: string, plugins: Attachment[], bundle: Bundle | null}} props */
export function QueryTrial({ topic, plugins, bundle }) {
	const isHalted = plugins.some(({ halted, info }) => halted && info.follow?.query);
	const halt = ui.useQuery(`${topic} ${isHalted}`, async (signal) => (isHalted ? haltOf(topic, signal) : undefined));
	const { reason, source, record } = halt.data ?? {};
	const { span = "record" } = ui.useParams();
	const from = span === "record" && record && record.timestamp >= 0 ? record.timestamp : undefined;
	const request = bundle && !halt.loading ? { bundle, from, timeout_ms: TIME_LIMIT } : null;
	const { run, start } = useRun();
	ui.useEffect(() => void (request && start(request)), [ui.stringifyJson(request)]);
	const spans = Object.entries({ record: "From this record on", all: "All records" });
	return html`
		<${ui.ErrorNotice} error=${halt.error} />
		${reason && html`<${ui.Notice} tone="warn" title="The query in force is halted">${format.sentence(reason)}<//>`}
		${
			record &&
			html`
			<${ui.Card} title="Record ${record.partition}:${String(record.offset)} of ${source}"><${RecordView} topic=${source} record=${record} /><//>
			<${ui.Segments} label="Records of the trial" value=${span} options=${spans} onChange=${(span) => ui.setParams({ span })} />`
		}
		<${ui.ErrorNotice} error=${run?.error} />
		${run && html`<${Result} key=${run.id} run=${run} />`}`;
}
