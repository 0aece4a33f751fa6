// What a new user gets wrong, or somebody else changes meanwhile, in the workbench, the schemas, the records and SQL.
// Needs a node without authentication. Each step has topics of its own.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { api, apply, nodes, run, until } from "./harness.js";

const topic = (name, rest = "") => `[topic]\nname = "${name}"\npartitions = 1\n${rest}\n`;
const mask = (field, use = "mask-fields") =>
	`[[plugin]]\nuse = "${use}"\nstage = "produce"\nconfig.fields = ["${field}"]\n`;
const cast = (output, letters) => `
[[plugin]]
use = "cast-fields"
stage = "follow"
outputs = ["${output}"]
on-fault = "dead-letter"
dead-letter-topic = "${letters}"
config.fields.n = "integer"`;
const record = (...fields) => `{"type":"record","name":"Order","fields":[${fields}]}`;
const NOTE = '{"name":"note","type":"string","default":""}';

const post = (name, value) => api("POST", `/v1/topics/${name}/records`, value);
const register = (subject, schema) => api("POST", `/subjects/${subject}/versions`, { schema });
const fileOf = async (name) => (await api("GET", `/v1/topics/${name}/file`)).bundle.files[0].text;
const openWorkbench = (tab, name) => tab.open(`/plugins/~topic/${name}/workbench`);
const seeInDialog = (tab, text) => tab.page.locator("dialog[open]").getByText(text).first().waitFor();

const steps = {
	async "a topic that somebody else has created meanwhile is left alone"(tab) {
		tab.expectRefusal(422, /\/trial$/);
		await apply(topic("raw"));
		await openWorkbench(tab, "raw");
		await tab.fill({ "Topic file": topic("raw", cast("clean", "raw-letters")) });
		await tab.fill({ "Also create the topic clean": true, "Also create the topic raw-letters": true });
		await apply(topic("clean", `config."retention.ms" = 1000000000000\n${mask("email")}`));
		const before = await fileOf("clean");
		await tab.click("Show the plan");
		await seeInDialog(tab, "cast-fields");
		assert.doesNotMatch(await tab.scope.innerText(), /mask-fields|retention/);
		await tab.confirm("Apply");
		assert.equal(await fileOf("clean"), before);
		assert.match(await fileOf("raw"), /raw-letters/);
	},

	async "the workbench of one topic refuses the name of another"(tab) {
		tab.expectRefusal(400, /\/(trial|plan)$/);
		await apply(topic("customers"), topic("orders", mask("card")));
		await openWorkbench(tab, "customers");
		await tab.fill({ "Topic file": topic("orders", mask("email")) });
		await tab.click("Show the plan");
		await seeInDialog(tab, /only the topic customers/);
		assert(await tab.control("Apply").isDisabled());
	},

	async "a plan that deletes records or exposes a field says so, and asks for the name"(tab) {
		await apply(topic("cards", mask("number")));
		await post("cards", { number: "4111" });
		await openWorkbench(tab, "cards");
		await tab.fill({ "Topic file": topic("cards", 'config."retention.bytes" = 1') });
		await tab.click("Show the plan");
		await tab.see("This deletes records", "This exposes data, because the file leaves something out");
		assert(await tab.control("Apply").isDisabled());
		await tab.confirm("Apply", "cards");
		assert.doesNotMatch(await fileOf("cards"), /mask-fields/);
	},

	async "a misspelt masked field is named"(tab) {
		await apply(topic("people", mask("phone")));
		await post("people", { email: "a@example.com", phone: "1" });
		await openWorkbench(tab, "people");
		await tab.fill({ "Topic file": topic("people", mask("emial")) });
		await tab.see("No record has this path: emial");
		await tab.seeNo("add a plugin or change a config");
	},

	async "a halted query has its record and a trial"(tab) {
		const shares = (divisor) =>
			topic("shares", `query = "SELECT 1000 / ${divisor} AS share FROM sales"\n[columns]\nsales = "n BIGINT"`);
		await apply(topic("sales"), shares("n"));
		await post("sales", { n: 0, shop: "Tromsø" });
		await tab.open("/plugins/~topic/shares");
		await tab.click("Fix it in the workbench");
		await tab.see("Record 0:0 of sales", "Tromsø", "Failed: incomplete");
		await tab.fill({ "Topic file": shares("(n + 8)") });
		await tab.see(/^Complete$/, /^125$/);
		await tab.audit("workbench-query");
	},

	async "shared dead letters are tried with the topic that they come from"(tab) {
		await apply(topic("out"), topic("letters"), ...["east", "west"].map((name) => topic(name, cast("out", "letters"))));
		await post("west", { n: "many" });
		await tab.open("/dead-letters/letters");
		await tab.see("1 waiting");
		await tab.click("Try them in the workbench");
		assert.match(tab.page.url(), /west\/workbench/);
		await post("east", { n: "few" });
		await tab.open("/dead-letters/letters");
		await tab.click("Try those of east in the workbench");
		await tab.see("1 refused", '"few"');
		await tab.seeNo('"many"');
	},

	async "the deletion of a version warns of the rollback that needs it"(tab) {
		const [{ hash }] = await api("GET", "/v1/plugins?search=mask-fields");
		const body = await (await fetch(`${nodes[0]}/v1/components/${hash}`)).blob();
		for (const version of ["1.0.0", "2.0.0"]) {
			await fetch(`${nodes[0]}/v1/plugins/hide/${version}`, { method: "PUT", body });
			await apply(topic("staff", mask("email", `hide@${version}`)));
		}
		await tab.open("/plugins?tab=registry&search=hide");
		await tab.click("Delete hide@1.0.0");
		await seeInDialog(tab, "cannot be rolled back without it: staff");
	},

	async "a cancelled file picker leaves its dialog open"(tab) {
		await tab.open("/plugins?tab=registry");
		await tab.click("Upload a version");
		await tab.page.getByLabel("Component").dispatchEvent("cancel", { bubbles: true });
		await tab.fill({ Version: "1.0.0" });
		await tab.page.keyboard.press("Escape");
		await tab.page.locator("dialog[open]").waitFor({ state: "detached" });
	},

	async "the deletion of a subject names its typed topic, and spares a version that it has not shown"(tab) {
		tab.expectRefusal(409, /\/subjects\/bills-value/);
		await register("bills-value", record());
		await apply(topic("bills", 'config."millrace.value.format" = "registry"'));
		await tab.open("/schemas/bills-value");
		await tab.click("Delete");
		await seeInDialog(tab, "Topics use this subject: bills");
		await register("bills-value", record(NOTE));
		await tab.scope.getByLabel(/to confirm$/).fill("bills-value");
		await tab.click("Delete");
		await seeInDialog(tab, "Nothing was changed");
		assert.deepEqual(await api("GET", "/subjects/bills-value/versions"), [1, 2]);
	},

	async "a schema that is an earlier version is called so"(tab) {
		await register("notes-value", record());
		await register("notes-value", record(NOTE));
		await tab.open("/schemas/notes-value/new");
		await tab.fill({ Schema: record() });
		await tab.click("Check");
		await tab.see("This is already version 1");
	},

	async "a refused schema has its reason once, and a syntax error its line"(tab) {
		await register("memos-value", record());
		await tab.open("/schemas/memos-value/new");
		await tab.fill({ Schema: record('{"name":"region","type":"string"}') });
		await tab.click("Check");
		await tab.see("The registry would refuse this schema");
		const text = await tab.page.locator("main").innerText();
		assert.deepEqual([text.match(/has no default value/g).length, text.includes("errorType")], [1, false]);
		await tab.fill({ Schema: '{\n"type": "record"\n"name": "Order"}' });
		await tab.click("Check");
		await tab.control("Line 3").waitFor();
	},

	async "a topic that does not use the schema of its name says so"(tab) {
		const notice = "The topic payments does not use the schema payments-value";
		await apply(topic("payments"));
		await register("payments-value", record());
		await tab.open("/topics/payments");
		await tab.click("Produce a record");
		await seeInDialog(tab, notice);
		await tab.open("/schemas/payments-value");
		await tab.see(notice);
	},

	async "a download keeps texts that look like JSON as strings"(tab) {
		const texts = ["9E3318", "1.10", "42", "null", "true", '"quoted"'];
		await apply(topic("codes"));
		for (const text of texts) {
			const headers = [{ name: "code", value: { text } }];
			await api("POST", "/v1/topics/codes/produce", { key: { text }, value: { text }, headers });
		}
		await tab.open("/topics/codes?from=beginning");
		const [file] = await Promise.all([tab.page.waitForEvent("download"), tab.click("Download as JSON")]);
		const saved = JSON.parse(await readFile(await file.path(), "utf8"));
		assert.deepEqual(
			saved.map(({ key, value, headers }) => [key, value, headers[0].value]),
			texts.map((text) => [text, text, text]),
		);
	},

	async "a search that looks like a comparison offers the condition"(tab) {
		await apply(topic("visits"));
		await post("visits", { id: 137, city: "Oslo" });
		for (const [text, condition] of [
			["id=137", "id == 137"],
			["city: Oslo", "city == 'Oslo'"],
		]) {
			await tab.open(`/topics/visits?text=${encodeURIComponent(text)}`);
			await tab.click(`Search for ${condition}`);
			await tab.see("1 record found");
		}
	},

	async "a time in the folded options of a query is shown with them and with the result"(tab) {
		await apply(topic("clicks"));
		await tab.open("/sql?query=SELECT count(*) FROM clicks");
		await tab.page.getByText("Options").click();
		await tab.fill({ From: "2020-01-02T03:04" });
		await tab.page.getByText("Options").click();
		await tab.click("Run");
		await tab.see("from a time", "Only records from 2020-01-02 03:04:00 UTC");
	},

	async "a draft of SQL outlasts Back, and a link to another query wins over it"(tab) {
		const editor = tab.page.getByLabel("Query", { exact: true });
		await tab.open("/sql?query=SELECT 1");
		await editor.fill("SELECT draft");
		await tab.click("Access");
		await tab.page.getByRole("heading", { name: "Access" }).waitFor();
		await tab.page.goBack();
		assert.equal(await editor.inputValue(), "SELECT draft");
		await tab.open("/sql?query=SELECT 2");
		assert.equal(await editor.inputValue(), "SELECT 2");
	},

	async "quotas that somebody has changed meanwhile are not overwritten"(tab) {
		tab.expectRefusal(409, /\/v1\/access/);
		const setQuotas = (set) =>
			api("POST", "/v1/access", { "set-quotas": { entity: { user: { named: "shop" } }, set } });
		await setQuotas({ producer_byte_rate: 1000 });
		await tab.open("/access?tab=quotas");
		await tab.click("Edit the quotas of user shop");
		await setQuotas({ producer_byte_rate: 2000 });
		await tab.fill({ Consume: "1MiB" });
		await tab.click("Save");
		await seeInDialog(tab, "Nothing was changed");
		assert.deepEqual((await api("GET", "/v1/quotas"))[0].values, { producer_byte_rate: 2000 });
	},

	async "a message keeps the case of a name"(tab) {
		tab.expectRefusal(409, /\/produce$/);
		await apply(topic("invoices", 'config."millrace.value.format" = "registry"'));
		await tab.open("/topics/invoices");
		await tab.click("Produce a record");
		await tab.fill({ Value: "{}" });
		await tab.click("Produce");
		await seeInDialog(tab, /^invoices is typed/);
	},

	async "an error covers no button"(tab) {
		await tab.open("/sql?query=SELECT 1&columns=no declaration");
		await tab.click("Run");
		await tab.see("Give each topic one line of columns");
		// An element that is not in the flow of the page lies above whatever is there.
		const error = await tab.page.locator(".toast.bad").boundingBox();
		const page = await tab.page.locator(".page").boundingBox();
		assert(error.y + error.height <= page.y, JSON.stringify({ error, page }));
	},

	async "names stay whole at 1,280 pixels"(tab) {
		const name = "warehouse-shipments-europe.v2";
		await apply(
			topic(name, cast(`${name}-clean`, `${name}-letters`)),
			topic(`${name}-clean`),
			topic(`${name}-letters`),
		);
		await post(name, { n: "x" });
		await until("a dead letter", async () => (await api("GET", `/v1/topics/${name}-letters/records`)).records.length);
		await tab.page.setViewportSize({ width: 1280, height: 800 });
		for (const path of ["/topics", "/plugins", "/groups", "/dead-letters", `/dead-letters/${name}-letters`]) {
			await tab.open(path);
			await tab.page.locator("td").getByText(name).first().waitFor();
			await tab.screenshot(`narrow-${path.split("/").at(-1)}`);
			const broken = await tab.page.locator("td .text").evaluateAll((texts) => {
				const isBroken = (text) => text.offsetHeight > 2 * Number.parseFloat(getComputedStyle(text).fontSize);
				return texts
					.filter((text) => /^\S{1,30}$/.test(text.textContent) && isBroken(text))
					.map((text) => text.textContent);
			});
			assert.deepEqual(broken, [], path);
		}
	},
};

await run(steps, { areIndependent: true });
