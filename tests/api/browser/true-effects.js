// Dialogs act only on what they have shown, and pages show what is wrong. Needs a node without authentication on this
// machine. No step depends on another one.

import assert from "node:assert/strict";
import { once } from "node:events";
import { appendFileSync, mkdtempSync, realpathSync, rmSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { api, apply, run, until } from "./harness.js";

const dir = realpathSync(mkdtempSync(join(tmpdir(), "millrace-browser-")));
process.on("exit", () => rmSync(dir, { recursive: true }));

const create = (name, partitions = 1) => api("POST", "/v1/topics", { name, partitions });
const records = async (topic) => (await api("GET", `/v1/topics/${topic}`)).summary.records;

async function post(topic, count, partition = 0) {
	for (let id = 0; id < count; id++) await api("POST", `/v1/topics/${topic}/records?partition=${partition}`, { id });
}

const sink = (name, topics, target = { file: join(dir, name) }) =>
	api("PUT", `/connectors/${name}/config`, { "connector.class": "file-sink", topics, "grants.write": dir, ...target });

const broker = new URL(`tcp://${(await api("GET", "/v1/status")).brokers[0].address}`);
const int = (size, value) => Buffer.from(value.toString(16).padStart(2 * size, "0"), "hex");
const string = (text) => Buffer.concat([int(2, text.length), Buffer.from(text)]);

/** Sends version 1 of a Kafka request until the error code at this place is 0. Returns the response after its throttle time. */
function kafka(key, fields, errorAt = 0) {
	const body = Buffer.concat([int(2, key), int(2, 1), int(4, 1), string("test"), ...fields]);
	return until(`the request ${key} succeeds`, async () => {
		const socket = connect(broker.port, broker.hostname);
		socket.write(Buffer.concat([int(4, body.length), body]));
		const response = (await once(socket, "data"))[0].subarray(12);
		socket.destroy();
		return response.subarray(errorAt).readInt16BE() === 0 && response;
	});
}

/** Returns a transactional producer that writes no records. */
async function producer(id, topic) {
	await kafka(10, [string(id), int(1, 1)]);
	const identity = [string(id), (await kafka(22, [string(id), int(4, 600_000)])).subarray(2, 12)];
	return {
		begin: () => kafka(24, [...identity, int(4, 1), string(topic), int(4, 1), int(4, 0)], -2),
		commit: () => kafka(26, [...identity, int(1, 1)]),
	};
}

const steps = {
	async "a config that deletes records shows both values and the count, and asks for the name"(tab) {
		await create("history");
		await post("history", 3);
		await tab.open("/topics/history?tab=configs");
		for (const [config, value, shown] of [
			["retention.ms", "7", ["7 d", "7 ms"]],
			["retention.bytes", "1", ["1 B"]],
			["cleanup.policy", "compact", ["delete"]],
		]) {
			await tab.fill({ "Search configs": config });
			await tab.click(`Edit ${config}`);
			await tab.fill({ Value: value });
			for (const text of shown) await tab.scope.getByText(text, { exact: true }).first().waitFor();
			await tab.scope
				.getByText(/\b3 records/)
				.first()
				.waitFor();
			await tab.see("Type history to confirm");
			await tab.page.keyboard.press("Enter");
			assert(await tab.control("Save").isDisabled());
			await tab.click("Cancel");
		}
		assert.deepEqual((await api("GET", "/v1/topics/history")).info.config, {});
	},

	async "an abort spares the transaction after the one that was shown"(tab) {
		tab.expectRefusal(409, /\/abort$/);
		await create("parcels");
		const packer = await producer("packer", "parcels");
		await packer.begin();
		await tab.open("/transactions/packer");
		await tab.click("Abort");
		await tab.scope.getByLabel(/to confirm$/).fill("packer");
		await tab.control("Abort").and(tab.page.locator(":enabled")).waitFor();
		await packer.commit();
		await packer.begin();
		await tab.click("Abort");
		await tab.see("This transaction has ended");
		assert.equal((await api("GET", "/v1/transactions/packer")).state, "Ongoing");
	},

	async "the form of a connector neither undoes another change nor revives the connector"(tab) {
		tab.expectRefusal(409, /\/connectors\/copy\/config/);
		await create("copied");
		await sink("copy", "copied");
		await tab.open("/connectors/copy/edit");
		await tab.fill({ format: "envelope" });
		await sink("copy", "copied", { file: join(dir, "other") });
		for (const meanwhile of [() => {}, () => {}, () => api("DELETE", "/connectors/copy")]) {
			await meanwhile();
			const saved = tab.page.waitForResponse((response) => /\/copy\/config/.test(response.url()));
			await tab.click("Save");
			assert.equal((await saved).status(), 409);
			await tab.see("the connector copy has changed");
		}
		assert(!(await api("GET", "/connectors")).includes("copy"));
	},

	async "a trim spares the records that arrive after its count"(tab) {
		await create("trimmed");
		await post("trimmed", 2);
		await tab.open("/topics/trimmed");
		await tab.click("Trim");
		await tab.click("All records");
		await tab.see("This deletes 2 records");
		await post("trimmed", 3);
		await tab.confirm("Trim", "trimmed");
		assert.equal(await records("trimmed"), 3);
	},

	async "the dialog for partitions says why it refuses a number"(tab) {
		await create("narrow", 2);
		await tab.open("/topics/narrow");
		await tab.click("Add partitions");
		await tab.fill({ "Partitions afterwards": "2" });
		await tab.see("Write a whole number above 2");
	},

	async "a topic is deleted with its dependents on request, and the query shows that it has stopped"(tab) {
		tab.expectRefusal(404, /\/v1\/topics\/orders/);
		await apply(
			"[topic]\nname = 'orders'",
			"[topic]\nname = 'public'\nkind = 'view'\nof = 'orders'\n[[plugin]]\nuse = 'mask-fields'\nstage = 'fetch'\nconfig.fields = ['id']",
			"[topic]\nname = 'large'\nquery = 'SELECT id FROM orders WHERE id > 9'",
		);
		await tab.open("/topics/orders");
		await tab.click("Delete");
		await tab.see("The view public is deleted", "The query of large stops");
		await tab.scope.getByLabel(/to confirm$/).fill("orders");
		assert(await tab.control("Delete").isDisabled());
		await tab.fill({ "Stop what depends on it": true });
		await tab.audit("topic-dependents");
		await tab.confirm("Delete", "orders");
		await tab.open("/topics/large");
		await tab.see(/^Stopped$/, "The query has stopped");
		await tab.click("Open the plugins");
		await tab.see("Workbench", "The query has stopped");
		await tab.seeNo("This topic has no plugins");
	},

	async "a sink with a misspelt topic has a problem"(tab) {
		await sink("misspelt", "ordres");
		await tab.open("/connectors?search=misspelt");
		await tab.see("Has a problem");
		await tab.click("misspelt");
		await tab.see("they do not exist: ordres", "Has a problem");
	},

	async "the problem of waiting dead letters leads to them, and discarded ones say so"(tab) {
		const plugin = "use = 'validate-json'\nstage = 'produce'\nconfig.schema.required = ['name']";
		const letters = "on-fault = 'dead-letter'\ndead-letter-topic = 'refused'";
		await apply(`[topic]\nname = 'checked'\n[[plugin]]\n${plugin}\n${letters}`, "[topic]\nname = 'refused'");
		await post("checked", 1);
		await tab.open("/?all=1");
		await tab.click("Open the dead letters");
		await tab.click("Discard all");
		await tab.confirm("Discard");
		await tab.click("All");
		await tab.see(/^discarded$/);
	},

	async "the flow has the rate of a sink whose file is still open"(tab) {
		await create("lines");
		const file = join(dir, "in.log");
		const source = { "connector.class": "file-source", topic: "lines", file, "grants.read": dir };
		appendFileSync(file, "first\n");
		await api("PUT", "/connectors/tail/config", source);
		await sink("export", "lines", { directory: join(dir, "out"), "file.max.age.ms": 3_600_000 });
		const writer = setInterval(() => appendFileSync(file, "line\n"), 100).unref();
		await tab.open("/flow?topic=lines&view=list");
		await tab.page.getByRole("row", { name: /^lines .*export [1-9][\d.]*\/s/ }).waitFor();
		clearInterval(writer);
	},
};

await run(steps, { areIndependent: true });
