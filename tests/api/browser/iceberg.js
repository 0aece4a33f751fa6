// Needs a node without authentication on this machine.

import { mkdtempSync, realpathSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { api, apply, HOSTILE, HOSTILE_SHOWN, nodes, run, until } from "./harness.js";

const lake = realpathSync(mkdtempSync(join(tmpdir(), "lake-")));
process.on("exit", () => rmSync(lake, { recursive: true, maxRetries: 5 }));
const table = async () => (await api("GET", "/v1/iceberg-tables?topic=orders"))[0];

await apply(
	`[topic]\nname = 'orders'\n[iceberg]\nwarehouse = '${lake}'\ncolumns = 'id BIGINT'\ncommit.interval = '100ms'`,
	"[topic]\nname = 'clicks'",
	"[topic]\nname = 'visits'",
);
await api("POST", "/v1/topics/orders/records", { id: 1 });

await run({
	async "a topic shows its table, and the lines for each reader"(tab) {
		await until("a commit", async () => (await table()).last_commit);
		await tab.open("/topics/orders");
		await tab.click("Iceberg 1");
		await tab.see("millrace.orders", "Running", `${lake}/millrace/orders`, `ENDPOINT '${nodes[0]}/iceberg'`);
		await tab.seeNo("None yet");
		await tab.audit("iceberg");
		await tab.click("Spark");
		await tab.see("lake.`millrace`.`orders`");
	},

	async "a table that has stopped shows the cause and its lag"(tab) {
		await api("POST", "/v1/topics/orders/records", { id: "one" });
		await until("the fault", () => table().then((it) => it.error && it.backlog?.records === 1));
		await tab.open("/topics/orders?tab=iceberg");
		await tab.see("The table does not advance", "Failed", /^oldest /);
		await tab.screenshot("iceberg-failed");
	},

	async "a connector shows all its tables, and its name stays text"(tab) {
		const config = { "connector.class": "iceberg", topics: "clicks,visits", warehouse: lake, "grants.write": lake };
		await api("POST", "/connectors", { name: HOSTILE, config });
		await tab.open(`/connectors/${encodeURIComponent(HOSTILE)}?tab=iceberg`);
		await tab.click("Query millrace.visits");
		await tab.see("None yet", '"millrace"."visits"', `ATTACH '${HOSTILE_SHOWN.replace("'", "''")}' AS lake`);
		await tab.screenshot("iceberg-connector");
	},
});
