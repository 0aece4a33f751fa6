// The dialogs that create, change and delete a topic.

import {
	CheckField,
	done,
	FormDialog,
	format,
	html,
	KeyValues,
	Loaded,
	link,
	Notice,
	navigate,
	PlanView,
	PreviewDialog,
	path,
	Segments,
	send,
	TextField,
	useFields,
	useGet,
	useQuery,
	useState,
	useTypedName,
	withQuery,
} from "../../ui.js";
import { withUnit } from "./configs.js";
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
} from "./shared.js";

/** @import { Config, TopicDetail, TopicSummary, Trim } from "./types.js" */

/** @param {Plan} plan */
const planView = (plan) => html`<${PlanView} plan=${plan} />`;

/** @param {string} line */
function configOf(line) {
	const [, key = "", value = ""] = /^([^=]+)=(.*)$/.exec(line) ?? [];
	if (!key) throw new Error(`write the config \`${line}\` as name=value`);
	return [key.trim(), value.trim()];
}

/** @param {{name: string}} props */
export function CreateTopic({ name }) {
	const [values, bind] = useFields({ name, partitions: "", replicas: "", configs: "" });
	async function create() {
		await send("POST", "/v1/topics", {
			name: values.name,
			partitions: Number(values.partitions) || undefined,
			replication_factor: Number(values.replicas) || undefined,
			configs: Object.fromEntries(
				values.configs
					.split("\n")
					.filter((it) => it.trim())
					.map(configOf),
			),
		});
		navigate(link`/topics/${values.name}`);
		done(`The topic ${values.name} is created.`);
	}
	const number = { type: "number", min: 1, placeholder: "The default" };
	return html`
		<${FormDialog} title="Create a topic" submit="Create" onSubmit=${create}>
			<${TextField} label="Name" required mono hint="Letters, digits, dots, underscores and hyphens." ...${bind("name")} />
			<div class="fields">
				<${TextField} label="Partitions" max="65535" ...${number} ...${bind("partitions")} />
				<${TextField} label="Replicas" max="255" ...${number} ...${bind("replicas")} />
			</div>
			<${TextField} label="Configs" rows="3" mono placeholder="retention.ms=7d" hint="One in each line." ...${bind("configs")} />
		<//>`;
}

/** The props of a dialog whose dry run returns a plan. */
const OF_PLAN = { effect: planView, expect: (/** @type {Plan} */ plan) => plan.version };

/** Returns the field with which a change may stop the dependents of a topic, and its value. @param {{dependents: string[]}} detail */
function useCascade({ dependents }, label = "Stop the views, queries and plugins that this change breaks") {
	const [cascade, setCascade] = useState(false);
	const field = dependents.length > 0 && html`<${CheckField} label=${label} value=${cascade} onChange=${setCascade} />`;
	return { cascade, field };
}

/** @param {{detail: TopicDetail, config: Config}} props */
export function EditConfig({ detail, config }) {
	const topic = detail.summary.name;
	const [{ value, isDefault }, bind] = useFields({ value: config.value ?? "", isDefault: false });
	const { cascade, field } = useCascade(detail);
	const change = isDefault ? { delete: [config.name] } : value !== config.value && { set: { [config.name]: value } };
	const shown = (/** @type {string | null} */ text) => withUnit(config.name, text) || text || "none";
	const values = [
		["Now", shown(config.value)],
		change && ["Afterwards", shown(isDefault ? config.default : value.trim())],
	];
	const isFinal = (/** @type {Plan} */ plan) => cascade || !!plan.hazards?.length;
	return html`
		<${PreviewDialog} title=${config.name} submit="Save" url=${path`/v1/topics/${topic}/configs`} body=${change ? { ...change, cascade } : null}
			...${OF_PLAN} name=${topic} isFinal=${isFinal} result=${() => `The config ${config.name} is saved.`}>
			<${TextField} label="Value" mono disabled=${isDefault} hint=${config.description + (config.name.endsWith(".ms") ? " Write milliseconds, or a duration such as 7d." : "")} ...${bind("value")} />
			${config.source === "own" && html`<${CheckField} label=${`Use the default: ${config.default ?? "none"}`} ...${bind("isDefault")} />`}
			<${KeyValues} entries=${values} />
			${field}
		<//>`;
}

/** @param {{detail: TopicDetail}} props */
export function AddPartitions({ detail }) {
	const { name, partitions } = detail.summary;
	const [text, setText] = useState(String(partitions + 1));
	const { cascade, field } = useCascade(detail);
	const total = integer(text);
	const isMore = total !== null && total > partitions;
	const error = !isMore && `write a whole number above ${partitions}, because partitions cannot be removed`;
	return html`
		<${PreviewDialog} title="Add partitions" submit="Add" name=${name} url=${path`/v1/topics/${name}/partitions`}
			body=${isMore ? { total, cascade } : null} ...${OF_PLAN} result=${() => `${name} has ${total} partitions.`}>
			<${IntegerField} label="Partitions afterwards" hint="It has ${partitions} now." error=${error} value=${text} onChange=${setText} />
			${field}
		<//>`;
}

/** @type {Column<Trim["partitions"][0]>[]} */
const TRIM_COLUMNS = [
	{ title: "Partition", cell: (it) => `Partition ${it.partition}` },
	{ title: "First offset", kind: "number", cell: (it) => `${it.before} → ${it.after}` },
	{ title: "Deleted records", kind: "number", cell: (it) => format.count(it.records) },
];

/** @param {Trim} trim */
const deleted = ({ exact, partitions }) =>
	`${exact ? "" : "up to "}${format.plural(
		sum(partitions, (it) => it.records),
		"record",
	)}`;

/** @param {Trim} trim */
const trimView = (trim) => html`
	<${Notice} tone="warn" title="This deletes ${deleted(trim)}" />
	${warningsOf(trim)}
	<${EffectTable} rows=${trim.partitions} columns=${TRIM_COLUMNS} />`;

/** @param {{name: string}} props */
export function TrimTopic({ name }) {
	const [values, bind] = useFields({ before: "offset", offset: "", time: "", partitions: "" });
	const [{ before }, partitions] = [values, partitionsOf(values.partitions)];
	const at = before === "time" ? milliseconds(values.time) : integer(values.offset);
	const point = before === "end" ? before : at !== null && { [before]: at };
	const options = [
		["offset", "Before an offset"],
		["time", "Before a time"],
		["end", "All records"],
	];
	return html`
		<${PreviewDialog} title="Delete the oldest records" submit="Trim" danger name=${name} url=${path`/v1/topics/${name}/trim`}
			body=${point && partitions !== null ? { before: point, partitions } : null} effect=${trimView} expect=${(trim) => trim}
			result=${(trim) => `The trim has deleted ${deleted(trim)}.`}>
			<${Segments} label="Records" options=${options} ...${bind("before")} />
			<div class="fields">
				${before === "offset" && html`<${IntegerField} label="Offset" ...${bind("offset")} />`}
				${before === "time" && html`<${TimeField} ...${bind("time")} />`}
				<${PartitionsField} ...${bind("partitions")} />
			</div>
		<//>`;
}

/** @param {{name: string, topic: TopicSummary}} props */
export function DeleteTopic({ name, topic: { kind } }) {
	const url = path`/v1/topics/${name}`;
	/** @type {Query<TopicDetail>} */
	const query = useGet(url);
	const { dependents = [], revision } = query.data ?? {};
	const { cascade, field } = useCascade({ dependents }, "Stop what depends on it");
	const [isNamed, nameField] = useTypedName(name, revision);
	const request = { [cascade ? "delete-topics-cascade" : "delete-topics"]: [name] };
	const isAllowed = revision && (cascade || dependents.length === 0);
	const plan = useQuery(isAllowed ? `${revision} ${cascade}` : null, (signal) =>
		send("POST", "/v1/preview", request, { signal }),
	);
	async function remove() {
		await send("DELETE", withQuery(url, { cascade, expect: revision }));
		navigate(link`/topics`);
		done(`${name} is deleted.`);
	}
	function effect(/** @type {TopicDetail} */ { summary }) {
		const text =
			kind === "view"
				? `The view ${name} is deleted. The records of its source remain.`
				: `${name} is deleted with all its records (${format.bytes(summary.bytes)}), its configs, and the committed offsets of its groups.`;
		return html`
			<p>${text}</p>
			${dependents.length > 0 && html`<${Notice} tone="warn" title="Others depend on it">${dependents.map(format.sentence).join("\n")}<//>`}
			${field}
			${isAllowed && html`<${Loaded} query=${plan}>${(data) => html`<${PlanView} plan=${data} empty=${null} />`}<//>`}`;
	}
	return html`
		<${FormDialog} danger title="Delete the ${kind === "view" ? kind : "topic"}" submit="Delete" disabled=${!plan.data || !isNamed} onSubmit=${remove}>
			<${Loaded} query=${query}>${effect}<//>
			${nameField}
		<//>`;
}
