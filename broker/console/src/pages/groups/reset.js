import { format, html, Notice, PreviewDialog, path, SelectField, TextField, useFields } from "../../ui.js";
import {
	EffectTable,
	IntegerField,
	integer,
	milliseconds,
	PartitionsField,
	partitionsOf,
	sum,
	TimeField,
	warningsOf,
} from "../topics/shared.js";

/** @import { GroupSummary, Seek } from "./types.js" */

const TARGETS = [
	["start", "The beginning"],
	["end", "The end"],
	["time", "A time"],
	["offset", "An offset"],
	["shift", "A number of records forward or back"],
	["group", "The offsets of another group"],
];

/** @type {Column<Seek["partitions"][0]>[]} */
const COLUMNS = [
	{ title: "Topic", cell: (it) => it.topic },
	{ title: "Partition", kind: "number", cell: (it) => String(it.partition) },
	{ title: "Offset", kind: "number", cell: (it) => `${it.before ?? "none"} → ${it.after}` },
	{ title: "Repeats", kind: "number", cell: (it) => format.count(it.repeated) },
	{ title: "Skips", kind: "number", cell: (it) => format.count(it.skipped) },
];

/** @param {Seek} seek */
function effect(seek) {
	const [repeated, skipped] = [sum(seek.partitions, (it) => it.repeated), sum(seek.partitions, (it) => it.skipped)];
	const records = (/** @type {bigint} */ count) =>
		`${seek.exact || !count ? "" : "up to "}${format.plural(count, "record")}`;
	return html`
		<${Notice} tone=${repeated + skipped ? "warn" : "good"} title="The group repeats ${records(repeated)} and skips ${records(skipped)}" />
		${warningsOf(seek)}
		<${EffectTable} rows=${seek.partitions} columns=${COLUMNS} />`;
}

/** @param {{group: GroupSummary}} props */
export function Reset({ group: { name, topics } }) {
	const [values, bind] = useFields({
		to: "start",
		time: "",
		offset: "",
		shift: "",
		group: "",
		topic: "",
		partitions: "",
	});
	const [{ to, topic }, partitions] = [values, partitionsOf(values.partitions)];
	const at = {
		time: milliseconds(values.time),
		offset: integer(values.offset),
		shift: integer(values.shift),
		group: values.group || null,
	}[to];
	const isComplete = at !== null && (!topic || partitions !== null);
	const body = { to: at === undefined ? to : { [to]: at }, topics: topic ? [{ topic, partitions }] : [] };
	return html`
		<${PreviewDialog} title="Reset the offsets" wide danger submit="Reset" url=${path`/v1/groups/${name}/seek`}
			body=${isComplete ? body : null} effect=${effect} expect=${(seek) => seek} result=${() => "The group has its new offsets."}>
			<div class="fields">
				<${SelectField} label="To" options=${TARGETS} ...${bind("to")} />
				${to === "time" && html`<${TimeField} ...${bind("time")} />`}
				${to === "offset" && html`<${IntegerField} label="Offset" ...${bind("offset")} />`}
				${to === "shift" && html`<${IntegerField} label="Records" placeholder="-100" ...${bind("shift")} />`}
				${to === "group" && html`<${TextField} label="Group" ...${bind("group")} />`}
				<${TextField} label="Topic" placeholder="All that it reads" suggestions=${topics.map((it) => it.topic)} ...${bind("topic")} />
				${topic && html`<${PartitionsField} ...${bind("partitions")} />`}
			</div>
		<//>`;
}
