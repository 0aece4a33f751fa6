// Figures that are not known, or only in part. Needs three nodes without authentication.

import assert from "node:assert/strict";
import { api, apply, ask, run } from "./harness.js";

const topic = (name) => `[topic]\nname = '${name}'\npartitions = 3\nreplication-factor = 1\n`;
const plugin = "[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig = { fields = ['email'] }";
const read = (group, topic, partitions) =>
	api("POST", `/v1/groups/${group}/seek`, { to: "start", topics: [{ topic, partitions }] });
const figure = (tab, label) => tab.page.locator(`dt:text-is("${label}") + dd`).first();
const cell = (tab, row, title) => tab.page.locator(`tr:has-text("${row}") [data-title="${title}"]`).first();
const shows = (place, text) => place.filter({ hasText: text }).waitFor();
const chart = (tab, name) => tab.page.getByRole("img", { name }).waitFor();

await apply(topic("orders") + plugin, topic("empty"));
for (const partition of [0, 1, 2]) await api("POST", "/v1/topics/orders/produce", { partition, value: { text: "{}" } });
// The lag counts offsets, and in each partition the generation of the plugins has taken one before the record.
await read("billing", "orders");

await run({
	async "before its first commit, a reader has no rate"(tab) {
		await tab.open("/");
		await shows(figure(tab, "Lag of groups"), /^6$/);
		const module = await tab.page.evaluateHandle(() => import("/ui/src/pages/flow/steady.js"));
		const rates = await module.evaluate(({ advance }) => {
			let last = { steps: [] };
			return [0, 2000, 14_000, 16_000].map((time) => {
				last = advance(last.steps, time, 7);
				return last.rate;
			});
		});
		assert.deepEqual(rates, [null, null, 0, 0]);
		await chart(tab, /^Lag\. Groups: 6 now/);
		// A rate needs two responses, and the next step expects a chart that has had one.
		await chart(tab, /^Records\. Written: \d/);
	},

	async "the overview has no lag of 0 when a partition has no leader"(tab) {
		tab.expectOutage();
		await ask("kill 3");
		await tab.see("partition-offline", "These figures are incomplete");
		await shows(figure(tab, "Lag of groups"), /^–$/);
		await chart(tab, /^Lag\. Groups: – now/);
		await chart(tab, /^Records\. Written: – now/);
		await tab.audit("unknown-overview");
	},

	async "a sum over the other nodes is marked as a part"(tab) {
		await read("partial", "empty", [
			(await api("GET", "/v1/topics/empty/partitions")).find((it) => it.leader).partition,
		]);
		await shows(figure(tab, "Groups"), /^≥ 2$/);
		await tab.open("/plugins/~topic/orders?tab=cost");
		await shows(cell(tab, "mask-fields", "Read"), /^≥ 2$/);
		await shows(cell(tab, "mask-fields", "Dropped"), /^–$/);
		await tab.audit("unknown-plugin");
		await tab.open("/flow");
		await tab.see(/^≥ 2$/, /lag –$/);
		assert.equal(await tab.page.locator(".edge text", { hasText: /^0$/ }).count(), 0);
		await tab.audit("unknown-flow");
	},

	async "a list that may lack rows does not claim to be empty"(tab) {
		await tab.open("/transactions");
		await tab.see("No transactions are known", "– in all");
		await tab.open("/plugins/~topic/orders?tab=refusals");
		await tab.see("No refusals are known");
		await tab.open("/topics/empty");
		await tab.see("No records are known", "– records", "Records and size unknown");
		await tab.audit("unknown-topic");
		await tab.open("/groups");
		await tab.see("≥ 2 in all");
		await shows(cell(tab, "billing", "Lag"), /^–$/);
	},

	async "the figures return with the node"(tab) {
		await tab.open("/");
		await ask("start 3");
		await shows(figure(tab, "Lag of groups"), /^6$/);
		await shows(figure(tab, "Groups"), /^2$/);
	},
});
