// Needs a node without authentication.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";
import { api, apply, HOSTILE, HOSTILE_SHOWN, run, until } from "./harness.js";

const positions = async (group) => (await api("GET", `/v1/groups/${group}/positions`)).map((it) => it.committed_offset);

/** Joins a group of KIP-848 that reads `orders`, with version 0 of ConsumerGroupHeartbeat. The client id is the group's name. */
async function join(group) {
	const int = (size, value) => Buffer.from(value.toString(16).padStart(2 * size, "0"), "hex");
	const compact = (text) => [int(1, Buffer.byteLength(text) + 1), Buffer.from(text)];
	const [none, name] = [int(1, 0), Buffer.from(group)];
	const header = [int(2, 68), int(2, 0), int(4, 1), int(2, name.length), name, none];
	const member = [compact(group), compact(group), int(4, 0), none, none, int(4, 60_000)];
	const request = Buffer.concat([header, ...member, int(1, 2), compact("orders"), none, int(1, 1), none].flat());
	const { hostname, port } = new URL(`tcp://${(await api("GET", "/v1/status")).brokers[0].address}`);
	const socket = connect(port, hostname);
	socket.write(Buffer.concat([int(4, request.length), request]));
	await once(socket, "data");
	socket.destroy();
}

await apply(
	"[topic]\nname = 'orders'\npartitions = 2",
	"[topic]\nname = 'jobs'\n[[queue]]\ngroup = 'workers'\ndeliveries = 3",
	"[topic]\nname = 'copies'",
	"[topic]\nname = 'clicks'\n[[plugin]]\nuse = 'filter-fields'\nname = 'copy'\nstage = 'follow'\noutputs = ['copies']\non-fault = 'halt'\nconfig = { where = 'id > 1' }",
);
for (let id = 0; id < 14; id++) await api("POST", `/v1/topics/orders/records?partition=${id < 10 ? 0 : 1}`, { id });
for (const topic of ["jobs", "clicks"])
	for (let id = 0; id < 3; id++) await api("POST", `/v1/topics/${topic}/records`, { id });
const seek = () => api("POST", "/v1/groups/billing/seek", { to: { offset: 6 }, topics: [{ topic: "orders" }] });
await until("the group exists", () => seek().catch(console.log));

await run({
	async "a group of KIP-848 is alive, markup in it stays text, and its member prevents a reset"(tab) {
		tab.expectRefusal(409, /\/seek$/);
		await join(HOSTILE);
		const heartbeats = setInterval(() => join(HOSTILE), 5000).unref();
		await tab.open("/groups");
		await tab.page
			.locator("tr", { hasText: /KIP-848.*Stable/s })
			.getByText(HOSTILE_SHOWN)
			.waitFor();
		await tab.see(/^Classic$/, /^Queue$/, /^Plugin$/);
		await tab.audit("groups");
		await tab.click(HOSTILE_SHOWN);
		await tab.click("Members 1");
		await tab.page.locator("tbody tr", { hasText: "orders 0, 1" }).getByText(HOSTILE_SHOWN).first().waitFor();
		await tab.audit("group-members");
		await tab.click("Reset the offsets");
		await tab.see("has active members");
		assert(await tab.control("Reset").isDisabled());
		clearInterval(heartbeats);
	},

	async "a reset shows its effect on each partition, and changes nothing before it is confirmed"(tab) {
		await tab.open("/groups/billing");
		await tab.page.getByRole("img", { name: /Lag in records: 4 now/ }).waitFor();
		await tab.see("Records wait, and no consumer is running.");
		await tab.audit("group");
		await tab.click("Reset the offsets");
		await tab.see("repeats 10 records and skips 0 records", "6 → 0", "4 → 0");
		await tab.audit("group-reset");
		await tab.fill({ To: "shift", Records: "-2", Topic: "orders", Partitions: "0" });
		await tab.see("repeats 2 records and skips 0 records", "6 → 4");
		assert.deepEqual(await positions("billing"), [6, 4]);
		await tab.confirm("Reset");
		assert.deepEqual(await positions("billing"), [4, 4]);
		await tab.page.getByRole("img", { name: /Lag in records: 6 now/ }).waitFor();
		await tab.click("4");
		await tab.see("6 records", "0:4");
	},

	async "a queue shows its counts and its settings, and is purged"(tab) {
		const available = (count) =>
			tab.page.locator(".stats > div", { hasText: "Available" }).getByText(count, { exact: true }).waitFor();
		await tab.open("/groups/workers");
		await available("3");
		await tab.audit("queue");
		await tab.click("Reset the offsets");
		await tab.fill({ To: "end" });
		await tab.see("skips 3 records");
		await tab.confirm("Reset");
		await available("0");
		await tab.click("Settings");
		await tab.page.locator("tr", { hasText: /share\.delivery\.count\.limit.*Set here/s }).waitFor();
	},

	async "the list of transactions says when none is open"(tab) {
		await tab.open("/transactions");
		await tab.see("No transaction is open");
		await tab.audit("transactions");
	},

	async "a group is deleted"(tab) {
		tab.expectRefusal(404, /\/v1\/groups\/billing/);
		await tab.open("/groups/billing");
		await tab.click("Delete");
		await tab.confirm("Delete", "billing");
		await tab.control("workers").waitFor();
		await tab.seeNo(/^billing$/);
	},
});
