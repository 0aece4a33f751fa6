// The unfinished transactions of producers.

import {
	Allowed,
	Badge,
	Button,
	Card,
	confirmChange,
	done,
	Empty,
	format,
	html,
	KeyValues,
	List,
	Loaded,
	link,
	NameLink,
	Page,
	path,
	send,
	Table,
	Text,
	useGet,
	useList,
	useRights,
	withQuery,
} from "../../ui.js";
import { topicLink } from "../topics/shared.js";

/** @import { Transaction, TransactionPartition } from "./types.js" */

/** @param {Transaction} transaction */
const stateOf = ({ state }) => html`<${Badge} dot tone=${state === "Hanging" ? "bad" : "neutral"}>${state}<//>`;

/** @param {Transaction} transaction */
const clientOf = ({ client }) => (client ? html`<${Text} value=${`${client.id} at ${client.host}`} />` : "–");

/** @param {Transaction} transaction */
function topicsOf({ partitions }) {
	const [first, ...others] = new Set(partitions.map((it) => it.topic));
	const more = others.length > 0 && html` <span class="muted">and ${format.count(others.length)} more</span>`;
	return first ? html`${topicLink(first)}${more}` : "–";
}

/** @param {Transaction} transaction */
function abort({ id, producer_id, started_ms: expect }) {
	const url = id === null ? path`/v1/producers/${String(producer_id)}/abort` : path`/v1/transactions/${id}/abort`;
	const fenced = id === null ? "" : " Its producer is fenced, and must start again.";
	// A hanging transaction has no start, and gets a revision instead.
	let revision = /** @type {string | undefined} */ (undefined);
	confirmChange({
		title: "Abort the transaction",
		effect: `Consumers with read_committed never get its records, and continue after them.${fenced}`,
		async preview(signal) {
			/** @type {{revision?: string}} */
			const answer = await send("POST", withQuery(url, { expect: revision }), { expect, dry_run: true }, { signal });
			revision = answer.revision;
			return { differences: [], applied: false };
		},
		name: id ?? String(producer_id),
		submit: "Abort",
		async run() {
			await send("POST", withQuery(url, { expect: revision }), { expect });
			done("The transaction is aborted.");
		},
	});
}

/** @param {Transaction} transaction */
const abortButton = (transaction) => html`<${Button} icon="stop" onClick=${() => abort(transaction)}>Abort<//>`;

function TransactionsPage() {
	const may = useRights("cluster");
	/** @type {Column<Transaction>[]} */
	const columns = [
		{
			title: "Transaction",
			cell: ({ id, producer_id }) =>
				id === null ? `Producer ${producer_id}` : html`<${NameLink} href=${link`/transactions/${id}`} name=${id} />`,
		},
		{
			title: "State",
			cell: (it) =>
				html`<div class="row">${stateOf(it)}${it.state === "Hanging" && may("alter") && abortButton(it)}</div>`,
		},
		{ title: "Client", cell: clientOf },
		{ title: "Topics", cell: topicsOf },
		{ title: "Age", kind: "number", cell: (it) => format.duration(it.age_ms) },
	];
	const list = useList("/v1/transactions", { every: 5000 });
	const empty = html`<${Empty} icon="clock" title="No transaction is open">A transaction is listed until its producer commits or aborts it.<//>`;
	return html`
		<${Page} title="Transactions" about="Consumers with read_committed wait at the first record of an open transaction.">
			<${List} label="transactions" list=${list} lacksRows=${list.data?.silentNodes} columns=${columns}
				rowKey=${(it) => String(it.producer_id)} empty=${empty} />
		<//>`;
}

/** @type {Column<TransactionPartition>[]} */
const PARTITION_COLUMNS = [
	{ title: "Topic", cell: (it) => topicLink(it.topic) },
	{ title: "Partition", kind: "number", cell: (it) => String(it.partition) },
	{ title: "First offset", kind: "number", cell: (it) => String(it.first_offset ?? "–") },
];

/** @param {Transaction} transaction */
function details(transaction) {
	const { producer_id, producer_epoch, age_ms, timeout_ms, client, partitions } = transaction;
	const entries = [
		["Age", format.duration(age_ms)],
		["Timeout", format.duration(timeout_ms)],
		["Client", clientOf(transaction)],
		["Principal", client?.principal],
		["Producer", `${producer_id}, epoch ${producer_epoch}`],
	];
	return html`
		<${Card}><${KeyValues} entries=${entries} /><//>
		${partitions.length > 0 && html`<${Card} flush><${Table} label="Partitions" columns=${PARTITION_COLUMNS} rows=${partitions.slice(0, 200)} /><//>`}`;
}

/** @param {{name: string}} props */
function TransactionPage({ name }) {
	const may = useRights("transactional-id", name);
	/** @type {Query<Transaction>} */
	const query = useGet(may("describe") ? path`/v1/transactions/${name}` : null, { every: 3000 });
	const { data } = query;
	return html`
		<${Page} title=${name} trail=${[["Transactions", link`/transactions`]]} badges=${data && stateOf(data)}
			actions=${data?.state === "Ongoing" && may("write") && abortButton(data)}>
			<${Allowed} may=${may} needs="describe"><${Loaded} query=${query}>${details}<//><//>
		<//>`;
}

export const routes = { "/transactions": TransactionsPage, "/transactions/:name": TransactionPage };
