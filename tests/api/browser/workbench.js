// Needs a node without authentication.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { api, apply, HOSTILE, HOSTILE_SHOWN, run, until } from "./harness.js";

const orders = (config = "") => `
[topic]
name = "orders"
partitions = 1
${config}
[[plugin]]
use = "cast-fields"
stage = "follow"
outputs = ["orders-clean"]
config = { fields = { amount = "integer" } }`;
await apply(orders(), '[topic]\nname = "orders-clean"\npartitions = 1');

const BAD = JSON.stringify({ id: 2, amount: HOSTILE });
const headers = [{ name: HOSTILE, value: { text: HOSTILE } }];
await api("POST", "/v1/topics/orders/records", '{"id":9007199254740993,"amount":"12"}');
await api("POST", "/v1/topics/orders/produce", { key: { text: HOSTILE }, value: { json: BAD }, headers });
await api("POST", "/v1/topics/orders/records", '{"id":9007199254740995,"amount":"7","email":"a@example.com"}');

const valuesOf = async (topic) => (await api("GET", `/v1/topics/${topic}/records`)).records.map((it) => it.value.text);
const attached = async () => (await api("GET", "/v1/attachments?topic=orders")).attachments;
const editor = (tab) => tab.page.getByLabel("Topic file");
const replace = async (tab, old, text) => editor(tab).fill((await editor(tab).inputValue()).replace(old, text));
const linesOf = (tab, tag) => tab.page.locator(`.trial ${tag}`).allInnerTexts();

await run({
	async "the first page leads to a halted plugin, which the list has first"(tab) {
		await apply('[topic]\nname = "a"\n[[plugin]]\nuse = "cast-fields"\nstage = "produce"\nconfig.fields.n = "string"');
		await until("the plugin halts", async () => (await attached())[0].halted);
		await tab.open("/plugins");
		await tab.see("2 in all");
		assert.match(await tab.page.locator("tbody").innerText(), /^\s*cast-fields.*orders.*Halted.*offset 1 .*Running/s);
		await tab.audit("plugins");
		await tab.open("");
		await tab.page.locator('main a[href="/ui/plugins/~topic/orders"]').first().click();
		await tab.see("cast-fields is halted");
		assert.equal(await tab.control("Roll back").count(), 0);
		await tab.audit("plugins-topic");
	},

	async "the workbench begins at the record that halts it, and marks the changes of the next"(tab) {
		await tab.click("Fix it in the workbench");
		await tab.see("1 refused", "1 changed", `key: ${HOSTILE_SHOWN}`, `header ${HOSTILE_SHOWN}`, "9007199254740995");
		assert.match(await tab.page.locator(".trial > li").first().innerText(), /^0:1\s.*refused.*the field amount/s);
		assert.deepEqual(
			[await linesOf(tab, "del"), await linesOf(tab, "ins")],
			[['  "amount": "7",'], ['  "amount": 7,']],
		);
		await tab.audit("workbench");
	},

	async "an error is shown at its line, and the draft outlasts a reload and a navigation"(tab) {
		tab.expectRefusal(422, /\/trial$/);
		await replace(tab, '"halt"', '"later"');
		const draft = await editor(tab).inputValue();
		const line = `Line ${draft.split("\n").findIndex((it) => it.includes("later")) + 1}`;
		await tab.control(line).waitFor();
		await tab.audit("workbench-error");
		await tab.page.reload();
		await tab.click("Plugins");
		await tab.see("2 in all");
		await tab.page.goBack();
		await tab.control(line).waitFor();
		assert.equal(await editor(tab).inputValue(), draft);
		const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.click("Download the file")]);
		assert.equal(readFileSync(await download.path(), "utf8"), draft);
	},

	async "a plan that is out of date is not applied, and the new one fixes the plugin"(tab) {
		tab.expectRefusal(409, /\/v1\/apply$/);
		await replace(tab, '"later"', '"dead-letter"');
		await tab.see("The topic orders-dead-letters does not exist");
		await tab.fill({ "Also create the topic orders-dead-letters": true });
		await tab.see("on-fault: dead-letter");
		await tab.click("Show the plan");
		await tab.scope.getByRole("list", { name: "Differences" }).waitFor();
		await apply(orders('config = { "retention.ms" = 86400000 }'));
		await tab.click("Apply");
		await tab.see("Nothing has changed", "The topic has changed since you began this draft");
		await tab.scope.getByText("retention.ms").first().waitFor();
		assert.equal((await attached())[0].info.on_fault, "halt");
		await tab.audit("workbench-plan");
		await tab.confirm("Apply");
		await tab.see(/^Running$/);
		await until("the plugin continues", async () => (await valuesOf("orders-clean")).length === 2);
	},

	async "the dead letter has its cause and its origin, and a better config is tried on it"(tab) {
		await tab.click("Dead letters");
		await tab.see("1 waiting");
		await tab.audit("dead-letters");
		await tab.click("orders-dead-letters");
		await tab.see("the field amount", "orders 0:1");
		await tab.click("Details of 0:0");
		await tab.see(HOSTILE_SHOWN);
		await tab.audit("dead-letters-topic");
		await tab.click("Try them in the workbench");
		await tab.see("1 refused");
		await replace(tab, 'amount = "integer"', 'id = "string"');
		await tab.see("1 changed");
		assert.deepEqual(await linesOf(tab, "ins"), ['  "id": "2",']);
		assert.equal((await linesOf(tab, "del")).length, 1);
		await tab.click("Show the plan");
		await tab.confirm("Apply");
	},

	async "a redrive sends the letters that its dry run has counted"(tab) {
		await tab.click("orders-dead-letters");
		await tab.click("Redrive");
		await tab.see("1 record would be sent back");
		await tab.audit("redrive");
		assert.equal((await valuesOf("orders-clean")).length, 2);
		await api("POST", "/v1/topics/orders/records", "[]");
		await until("a second letter", async () => (await valuesOf("orders-dead-letters")).length === 2);
		await tab.click("Redrive");
		await tab.see("1 record was sent back");
		await tab.confirm("Done");
		await until("the record arrives", async () => (await valuesOf("orders-clean")).length === 3);
		assert.deepEqual(await valuesOf("orders-clean"), [
			'{"id":9007199254740993,"amount":12}',
			'{"id":9007199254740995,"amount":7,"email":"a@example.com"}',
			BAD.replace("2", '"2"'),
		]);
		await tab.see("1 waiting");
		await tab.click("All");
		await tab.see(/^redriven$/);
	},

	async "a redrive says where it stops, and an option passes over that letter"(tab) {
		await api("POST", "/v1/topics/orders-dead-letters/records", "{}");
		await tab.click("Redrive");
		await tab.see("The redrive stops at dead letter");
		await tab.page.getByText("Options for dead letters").click();
		await tab.page.getByLabel(/^Skip/).check();
		await tab.see("Left out");
		await tab.seeNo("The redrive stops at dead letter");
		await tab.click("Cancel");
	},

	async "a chosen letter is discarded, and the others wait"(tab) {
		await tab.see("2 waiting");
		const boxes = tab.page.getByRole("checkbox", { name: /^Choose /, disabled: false });
		await boxes.first().check();
		await tab.click("Discard 1 chosen");
		await tab.see("1 dead letter would be discarded");
		await tab.confirm("Discard");
		await tab.see("1 waiting");
	},

	async "a plugin of the registry is added and tried, and the draft is discarded"(tab) {
		await tab.open("/plugins");
		await tab.click("Open the workbench");
		await tab.fill({ Topic: "orders-clean" });
		await tab.confirm("Open");
		await tab.see("The file has no plugins");
		await tab.click("Add a plugin");
		await tab.fill({ Plugin: "mask-fields" });
		await tab.audit("workbench-add");
		await tab.confirm("Add to the file");
		await tab.see("1 changed", "2 unchanged");
		assert.deepEqual(await linesOf(tab, "del"), ['  "email": "a@example.com"']);
		await tab.click("Add a plugin");
		await tab.fill({ Plugin: "project-fields", Field: "amount" });
		await tab.confirm("Add to the file");
		await tab.see("3 changed");
		assert.match(await editor(tab).inputValue(), /keep = \["amount"\]/);
		await tab.click("Discard");
		await tab.confirm("Discard");
		await tab.see("The file has no plugins");
		assert.equal((await api("GET", "/v1/attachments?topic=orders-clean")).attachments.length, 0);
	},
});
