// Needs a node without authentication.

import assert from "node:assert/strict";
import { api, apply, HOSTILE, HOSTILE_SHOWN, run, until } from "./harness.js";

const detail = (topic) => api("GET", `/v1/topics/${topic}`);
const condition = JSON.stringify(`city == ${JSON.stringify(HOSTILE)}`);

await apply(
	"[topic]\nname = 'orders'\npartitions = 3",
	`[topic]\nname = 'local'\nkind = 'view'\nof = 'orders'\n[[plugin]]\nuse = 'filter-fields'\nstage = 'fetch'\nconfig = { where = ${condition} }`,
);
for (let id = 0; id < 5; id++) await api("POST", "/v1/topics/orders/records?partition=0", { id });
const seek = () =>
	api("POST", `/v1/groups/${encodeURIComponent(HOSTILE)}/seek`, { to: "start", topics: [{ topic: "orders" }] });
await until("the group exists", () => seek().catch(console.log));

await run({
	async "the list has the lag, marks views, and has internal topics only on request"(tab) {
		await tab.open("/topics");
		await tab.see("2 in all", /^view$/, "1 plugin");
		await tab.page.locator("tr:has-text('orders') [data-title='Largest lag']").getByText("5").waitFor();
		await tab.fill({ "Internal topics": true });
		await tab.see("__consumer_offsets");
		await tab.click("Sort by Largest lag");
		await tab.page.locator("tbody tr:first-child", { hasText: "orders" }).waitFor();
		await tab.audit("topics");
		await tab.page.keyboard.press("Control+k");
		await tab.page.getByRole("combobox").fill("loca");
		await tab.page
			.getByRole("option", { name: /^local/ })
			.first()
			.click();
		await tab.see("after the plugins of this view");
	},

	async "a topic shows its plugins, its file, its groups and its partitions"(tab) {
		await tab.click("Plugins 1");
		await tab.see("filter-fields@", "<img src=x onerror=alert(1)>");
		assert.equal(await tab.control("Open its plugins").getAttribute("href"), "/ui/plugins/~topic/local");
		await tab.audit("topic-plugins");
		await tab.click("File");
		await tab.see(/of = "orders"/);
		await tab.audit("topic-file");
		await tab.open("/topics/orders?tab=groups");
		await tab.see(HOSTILE_SHOWN);
		await tab.click("Partitions 3");
		await tab.see("Partition 2", "Node 1, leader");
		await tab.audit("topic-partitions");
	},

	async "a trim and new partitions show their effect first"(tab) {
		await tab.click("Trim");
		// The dialog previews whatever is complete, and the other partitions have no offset 3.
		await tab.fill({ Partitions: "0", Offset: "3" });
		await tab.see("This deletes 3 records", "0 → 3");
		await tab.audit("topic-trim");
		assert.equal((await detail("orders")).summary.records, 5);
		await tab.confirm("Trim", "orders");
		assert.equal((await api("GET", "/v1/topics/orders/partitions"))[0].first_offset, 3);
		await tab.click("Add partitions");
		await tab.see("other partitions for most keys");
		assert.equal((await detail("orders")).summary.partitions, 3);
		await tab.confirm("Add", "orders");
		await tab.see("Partition 3");
	},

	async "a topic is created, configured and deleted"(tab) {
		tab.expectRefusal(400, /\/v1\/topics(\/audit\/configs)?$/);
		tab.expectRefusal(404, /\/v1\/topics\/audit/);
		await tab.open("/topics");
		await tab.click("Create a topic");
		await tab.fill({ Name: HOSTILE, Partitions: "2", Configs: "retention.ms = 3600000" });
		await tab.click("Create");
		await tab.page.getByRole("alert").getByText(HOSTILE_SHOWN).waitFor();
		await tab.fill({ Name: "audit" });
		await tab.confirm("Create");
		await tab.click("Configs");
		await tab.page.locator("tbody tr:first-child", { hasText: /retention\.ms.*Set here.*1 h/s }).waitFor();
		await tab.audit("topic-configs");
		await tab.click("Edit retention.ms");
		await tab.fill({ Value: "soon" });
		await tab.scope.getByRole("alert").waitFor();
		await tab.fill({ Value: "2h" });
		await tab.confirm("Save");
		await tab.see("2 h");
		assert.deepEqual((await detail("audit")).info.config, { "retention.ms": "7200000" });
		await tab.click("Edit retention.ms");
		await tab.scope.getByLabel(/^Use the default/).check();
		await tab.confirm("Save");
		assert.deepEqual((await detail("audit")).info.config, {});
		await tab.click("Delete");
		await tab.confirm("Delete", "audit");
		await tab.see("2 in all");
	},
});
