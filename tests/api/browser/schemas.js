// Needs a node without authentication.

import assert from "node:assert/strict";
import { api, HOSTILE, HOSTILE_SHOWN, run } from "./harness.js";

const order = (...fields) =>
	`{"type":"record","name":"Order","fields":[${['{"name":"id","type":"long"}', ...fields]}]}`;
const SERIAL = '{"name":"serial","type":"long","default":9007199254740993}';
const NOTE = JSON.stringify({ name: "note", type: "string", default: "", doc: HOSTILE });
const register = (subject, body) => api("POST", `/subjects/${encodeURIComponent(subject)}/versions`, body);
const changes = (tab, tag) => tab.page.locator(`.diff ${tag}`).allInnerTexts();

await register("orders-value", { schema: order() });
await register("orders-value", { schema: order(SERIAL) });
await register(HOSTILE, { schemaType: "PROTOBUF", schema: 'syntax = "proto3";\nmessage Money { int64 cents = 1; }' });
await register(":.:..", {
	schemaType: "PROTOBUF",
	schema: 'syntax = "proto3";\nimport "money.proto";\nmessage Bill { Money sum = 1; }',
	references: [{ name: "money.proto", subject: HOSTILE, version: 1 }],
});

await run({
	async "a schema is shown with every digit"(tab) {
		await tab.open("/schemas");
		await tab.see(HOSTILE_SHOWN, "Protobuf");
		await tab.audit("schemas");
		await tab.click("orders-value");
		await tab.see("9007199254740993");
		await tab.audit("schema");
	},

	async "an incompatible schema is not registered, and a compatible one after its differences are shown"(tab) {
		await tab.click("New version");
		await tab.fill({ Schema: order(SERIAL, '{"name":"region","type":"string"}') });
		await tab.click("Check");
		await tab.see("The registry would refuse this schema");
		assert.match(await tab.page.locator(".marks").innerText(), /region/);
		await tab.audit("schema-refused");
		await tab.fill({ Schema: order(NOTE) });
		await tab.click("Check");
		await tab.see("follows version 2");
		assert.deepEqual(await api("GET", "/subjects/orders-value/versions"), [1, 2]);
		await tab.confirm("Register");
		await tab.page.getByRole("heading", { name: "Version 3" }).waitFor();
		await tab.see("<img src=x onerror=alert(1)>");
	},

	async "any two versions are compared, and the URL keeps the choice"(tab) {
		await tab.click("Differences");
		await tab.see('"note"');
		assert.match((await changes(tab, "del")).join(), /"serial".*9007199254740993/);
		await tab.audit("schema-differences");
		await tab.fill({ From: "1", To: "2" });
		await tab.page.reload();
		await tab.see('"serial"');
		assert.deepEqual(await changes(tab, "del"), []);
		assert.match((await changes(tab, "ins")).join(), /"serial".*9007199254740993/);
	},

	async "the level of compatibility is changed"(tab) {
		await tab.click("Compatibility");
		await tab.fill({ Level: "FULL" });
		await tab.click("Save");
		await tab.see("The level is FULL.");
		assert.equal((await api("GET", "/config/orders-value")).compatibilityLevel, "FULL");
	},

	async "references lead both ways, between names that URLs do not like"(tab) {
		await tab.click("Schemas");
		await tab.click("..");
		await tab.page.reload();
		await tab.see("message Bill", "Refers to");
		await tab.click(HOSTILE_SHOWN);
		await tab.page.reload();
		await tab.see("message Money", "Used by");
		assert.equal(await tab.page.title(), `${HOSTILE_SHOWN} · Schemas · Millrace`);
	},

	async "a subject is deleted, and then permanently"(tab) {
		tab.expectRefusal(404, /\/subjects\/orders-value\//);
		await tab.open("/schemas/orders-value");
		await tab.click("Delete");
		await tab.confirm("Delete", "orders-value");
		await tab.fill({ "Only deleted subjects": true });
		await tab.see("1 in all");
		await tab.click("orders-value");
		await tab.click("Delete permanently");
		await tab.confirm("Delete", "orders-value");
		assert.deepEqual(await api("GET", "/subjects?deleted=true"), ["..", HOSTILE]);
	},
});
