// Needs a node without authentication on this machine.

import assert from "node:assert/strict";
import { mkdtempSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { api, apply, HOSTILE, HOSTILE_SHOWN, run, until } from "./harness.js";

const dir = realpathSync(mkdtempSync(join(tmpdir(), "millrace-browser-")));
process.on("exit", () => rmSync(dir, { recursive: true }));
writeFileSync(join(dir, "app.log"), "one\ntwo\n");

/** The requests of an HTTP source, by which the test sees the secret that the connector has. */
const requests = [];
const server = createServer((request, response) => {
	requests.push(`${request.url} ${request.headers.authorization}`);
	response.end("[]");
});
await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve).unref());
const address = `127.0.0.1:${server.address().port}`;

await apply("[topic]\nname = 'app-log'");

await run({
	async "the broker's objections are shown at their fields"(tab) {
		await tab.open("/connectors");
		await tab.see("No connectors yet");
		await tab.audit("connectors-empty");
		await tab.click("Deploy a connector");
		await tab.audit("connectors-plugins");
		await tab.page.getByRole("link", { name: /^file-source/ }).click();
		await tab.fill({ name: HOSTILE, topic: "app-log", file: join(dir, "app.log"), format: "yaml", "grants.read": dir });
		await tab.click("Deploy");
		await tab.see("The broker refuses these settings: format");
		assert.equal(await tab.page.locator(":focus[aria-invalid=true]").inputValue(), "yaml");
		assert.deepEqual(await api("GET", "/connectors"), []);
		await tab.audit("connectors-form");
	},

	async "a connector is deployed and runs, and its name stays text"(tab) {
		await tab.fill({ format: "", "grants.read": "" });
		await tab.click("Validate");
		await tab.see(`add ${dir} to grants.read`);
		await tab.fill({ "grants.read": dir });
		await tab.click("Deploy");
		await tab.see("1 of 1");
		await tab.page.reload();
		await tab.page.getByRole("heading", { name: HOSTILE_SHOWN }).waitFor();
		await tab.control("app-log").waitFor();
		assert.deepEqual(await api("GET", "/connectors"), [HOSTILE]);
		await tab.audit("connector");
		await tab.click("Log");
		await tab.see(/\d+ in all/);
		await tab.click("Offsets");
		await tab.see("app.log");
		await tab.audit("connector-offsets");
	},

	async "it is paused, resumed and stopped, and its offsets are deleted"(tab) {
		for (const [button, state] of [
			["Pause", /^Paused$/],
			["Resume", /^Running$/],
			["Stop", /^Stopped$/],
		]) {
			await tab.click(button);
			await tab.see(state);
		}
		await tab.click("Delete the offsets");
		await tab.see(/repeats .* and skips/);
		assert(await tab.control("Delete the offsets").isDisabled());
		await tab.audit("connector-confirm");
		await tab.confirm("Delete the offsets", HOSTILE);
		await tab.see("No offsets yet");
	},

	async "an edit keeps a password that it does not show, and replaces one that is typed"(tab) {
		const config = {
			"connector.class": "http-source",
			topic: "app-log",
			url: `http://${address}/a`,
			"bearer.token": "first-secret",
		};
		await api("PUT", "/connectors/poll/config", {
			...config,
			"grants.network": address,
			"http.header.X-Note": "<b>bold</b>",
		});
		await tab.open("/connectors/poll/edit");
		await tab.fill({ url: `http://${address}/b` });
		assert.equal(await tab.page.getByLabel("bearer.token", { exact: true }).inputValue(), "");
		await tab.click("Save");
		await until("a request with the old token", () => requests.includes("/b Bearer first-secret"));
		await tab.click("Config");
		await tab.see("(hidden)", "<b>bold</b>");
		await tab.click("Edit");
		await tab.fill({ url: `http://${address}/c`, "bearer.token": "second-secret" });
		await tab.click("Save");
		await until("a request with the new token", () => requests.includes("/c Bearer second-secret"));
		await tab.see("Running tasks");
		assert(!(await tab.page.content()).includes("-secret"));
	},

	async "a connector is deleted after its name is typed"(tab) {
		// The page polls while the deletion is under way.
		tab.expectRefusal(404, /\/connectors\/poll\//);
		await tab.click("Connectors");
		await tab.see(HOSTILE_SHOWN);
		await tab.audit("connectors");
		await tab.click("poll");
		await tab.click("Delete");
		await tab.confirm("Delete", "poll");
		await tab.see("1 in all");
		assert.deepEqual(await api("GET", "/connectors"), [HOSTILE]);
	},
});
server.closeAllConnections();
