import {
	Button,
	confirmChange,
	Empty,
	FormDialog,
	format,
	html,
	List,
	openDialog,
	printable,
	Segments,
	TextField,
	useFields,
	useGet,
	useLocalList,
	useRights,
} from "../../ui.js";
import { change } from "./change.js";

/** @import { Quota, QuotaName } from "./types.js" */

/** @type {{key: string, title: string, hint: string, show: (value: number) => string}[]} */
const KINDS = [
	{ key: "producer_byte_rate", title: "Produce", hint: "Bytes per second, such as 10MiB.", show: format.byteRate },
	{ key: "consumer_byte_rate", title: "Consume", hint: "Bytes per second, such as 50MiB.", show: format.byteRate },
	{
		key: "request_percentage",
		title: "Request time",
		hint: "Percent of one thread.",
		show: (it) => format.percent(it / 100),
	},
	{
		key: "controller_mutation_rate",
		title: "Mutations",
		hint: "Created or deleted partitions per second.",
		show: format.rate,
	},
	{ key: "connection_creation_rate", title: "Connections", hint: "New connections per second.", show: format.rate },
	{
		key: "share_percentage",
		title: "Share",
		hint: "Percent of each shared resource of a node. Only for users.",
		show: (it) => format.percent(it / 100),
	},
];
/** @type {Record<string, number>} */
const UNITS = { "": 1, b: 1, kb: 1e3, mb: 1e6, gb: 1e9, kib: 2 ** 10, mib: 2 ** 20, gib: 2 ** 30 };

/** An empty text removes the quota. @param {string} text @param {(typeof KINDS)[number]} kind */
function amountOf(text, { key, title }) {
	if (text.trim() === "") return null;
	const [, digits, unit = ""] = /^\s*([\d.]+(?:e[+-]?\d+)?)\s*([a-z]*)\s*$/.exec(text.toLowerCase()) ?? [];
	const isBytes = key.includes("byte");
	const amount = Number(digits) * (isBytes || !unit ? (UNITS[unit] ?? Number.NaN) : Number.NaN);
	if (!(amount > 0 && Number.isFinite(amount)))
		throw new Error(
			`${title} needs a positive number${isBytes ? ", also with KiB, MiB or GiB" : ""}, and not “${text}”`,
		);
	return isBytes ? Math.round(amount) : amount;
}

/** @param {Quota} quota */
function titleOf({ entity }) {
	const parts = Object.entries(entity).flatMap(([type, name]) =>
		name ? [name === "default" ? `each ${type}` : `${type} ${name.named}`] : [],
	);
	return parts.join(", ");
}

/** @param {string} text @returns {QuotaName | null} */
const nameOf = (text) => (text === "" ? null : text === "*" ? "default" : { named: text });

/** @param {{quota?: Quota}} props */
function QuotaDialog({ quota }) {
	const [who, bindWho] = useFields({ type: quota?.entity.ip ? "ip" : "client", user: "", client: "", ip: "" });
	const [texts, bind] = useFields(Object.fromEntries(KINDS.map(({ key }) => [key, String(quota?.values[key] ?? "")])));
	const isIp = who.type === "ip";
	const kinds = KINDS.filter(({ key }) => (key === "connection_creation_rate") === isIp);
	function save() {
		const entity =
			quota?.entity ?? (isIp ? { ip: nameOf(who.ip) } : { user: nameOf(who.user), "client-id": nameOf(who.client) });
		const set = kinds
			.map((kind) => [kind.key, amountOf(texts[kind.key] ?? "", kind)])
			.filter(([key, value]) => value !== null || quota?.values[key ?? ""]);
		if (!Object.values(entity).some(Boolean)) throw new Error("name a user, a client id or an address");
		if (set.length === 0) throw new Error("give at least one limit");
		return change(
			{ "set-quotas": { entity, set: Object.fromEntries(set) } },
			"The quotas are saved.",
			quota?.revision ?? "none",
		);
	}
	const hint = "A star is each one without a quota of its own.";
	return html`
		<${FormDialog} title=${quota ? `Quotas of ${titleOf(quota)}` : "Add quotas"} submit="Save" onSubmit=${save}>
			${
				!quota &&
				html`
				<${Segments} label="Applies to" options=${[["client", "User or client id"], ["ip", "IP address"]]} ...${bindWho("type")} />
				<div class="fields">
					${
						isIp
							? html`<${TextField} mono label="IP address" hint=${hint} ...${bindWho("ip")} />`
							: html`
						<${TextField} mono label="User" hint=${hint} ...${bindWho("user")} />
						<${TextField} mono label="Client id" hint=${hint} ...${bindWho("client")} />`
					}
				</div>`
			}
			<div class="fields">
				${kinds.map(({ key, title, hint }) => html`<${TextField} key=${key} mono label=${title} hint=${hint} placeholder="no limit" ...${bind(key)} />`)}
			</div>
		<//>`;
}

/** @param {Quota} quota */
function remove(quota) {
	const set = Object.fromEntries(Object.keys(quota.values).map((key) => [key, null]));
	confirmChange({
		title: "Remove the quotas",
		effect: `The quotas of ${titleOf(quota)} end at once. A default applies then, if there is one.`,
		submit: "Remove",
		run: () => change({ "set-quotas": { entity: quota.entity, set } }, "The quotas are removed.", quota.revision),
	});
}

/** @param {Quota} quota */
const actionsOf = (quota) => html`
	<${Button} kind="quiet" icon="edit" label=${printable(`Edit the quotas of ${titleOf(quota)}`)} onClick=${() => openDialog(html`<${QuotaDialog} quota=${quota} />`)} />
	<${Button} kind="quiet" icon="trash" label=${printable(`Remove the quotas of ${titleOf(quota)}`)} onClick=${() => remove(quota)} />`;

export function Quotas() {
	const mayChange = useRights("cluster")("alter-configs");
	/** @type {Query<Quota[]>} */
	const quotas = useGet("/v1/quotas");
	/** @type {Column<Quota>[]} */
	const limits = KINDS.map(({ key, title, show }) => ({
		title,
		kind: "number",
		cell: ({ values }) => (values[key] ? show(values[key]) : "–"),
	}));
	const columns = [
		{ title: "Applies to", cell: titleOf },
		...limits,
		mayChange && { title: "Actions", kind: "actions", cell: actionsOf },
	];
	const add = html`<${Button} kind="primary" icon="plus" onClick=${() => openDialog(html`<${QuotaDialog} />`)}>Add quotas<//>`;
	const empty = html`
		<${Empty} icon="overview" title="No quotas yet" command="millrace quota set --user shop --produce-rate 10MiB">
			A quota slows down a client that takes too much. Each broker counts for itself.
		<//>`;
	return html`<${List} label="quotas" list=${useLocalList(quotas, titleOf)} columns=${columns} empty=${empty} tools=${mayChange && add} />`;
}
