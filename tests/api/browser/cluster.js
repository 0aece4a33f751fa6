// Moves of replicas, and the death of another node. Needs three nodes without authentication that copy moves slowly.

import assert from "node:assert/strict";
import { api, apply, ask, HOSTILE, HOSTILE_SHOWN, run, until } from "./harness.js";

await apply('[topic]\nname = "orders"\npartitions = 3\nreplication-factor = 2');
for (const partition of [0, 1, 2])
	for (let count = 0; count < 8; count++)
		await api("POST", `/v1/topics/orders/records?partition=${partition}`, { filler: "x".repeat(100_000) });

const third = async () => (await api("GET", "/v1/overview")).nodes.find((node) => node.id === 3);
const row = (tab) => tab.page.getByRole("row", { name: /^Node 3/ });

await run({
	async "markup in what a node reports stays text"(tab) {
		const overview = await api("GET", "/v1/overview");
		const [node] = overview.nodes;
		node.rack = node.address = node.figures.version = node.figures.disks[0].path = HOSTILE;
		overview.unanswered.push({ id: 2, reason: HOSTILE });
		await tab.page.route("**/v1/overview", (route) => route.fulfill({ json: overview }));
		await tab.open("/cluster");
		await tab.see(HOSTILE_SHOWN);
		assert.equal((await tab.page.locator("main").innerText()).split(HOSTILE_SHOWN).length - 1, 5);
		await tab.audit("cluster-markup");
		await tab.page.unroute("**/v1/overview");
	},

	async "a bucket shows its restore point, the backlog and requests of all nodes, and its error as text"(tab) {
		const last_point = { number: 7, time_ms: Date.now(), current_ms: Date.now() };
		const requests = { put: 40, get: 30, list: 2, delete: 1, failed: 3 };
		const figures = { backlog_bytes: 1024, cache_bytes: 0, failure: null, requests };
		const daysAgo = (days) => Date.now() - days * 86_400_000;
		const nodes = [
			{ id: 1, bucket: { ...figures, backlog_since_ms: daysAgo(1), failure: HOSTILE } },
			{ id: 2, bucket: { ...figures, backlog_since_ms: daysAgo(3) } },
			{ id: 3, bucket: { ...figures, backlog_since_ms: null, backlog_bytes: 0 } },
			{ id: 4, bucket: null },
		];
		const bucket = { ...(await api("GET", "/v1/bucket")), state: "owner", url: "s3://b", last_point, nodes };
		await tab.page.route("**/v1/bucket", (route) => route.fulfill({ json: bucket }));
		await tab.open("/cluster");
		await tab.see("Requests fail", /^Number 7 of/, "2 KiB", HOSTILE_SHOWN);
		const value = (key) => tab.page.locator(`dt:has-text("${key}") + dd`).innerText();
		assert.equal(await value("The oldest has waited"), "3 d");
		assert.equal(await value("Requests since the nodes started"), "120 PUT, 90 GET, 6 LIST, 3 DELETE");
		assert.equal(await value("Failed requests"), "9");
		await tab.audit("cluster-bucket");
		bucket.unanswered = [{ id: 5, reason: "it is down" }];
		await tab.see("≥ 2 KiB");
		assert.equal(await value("Caches of the nodes"), "–");
		await tab.page.unroute("**/v1/bucket");
	},

	async "the configs are those of the chosen broker"(tab) {
		await tab.click("Broker configs");
		await tab.fill({ Node: "3", "Search configs": "node.id" });
		await tab.see(/^1 found$/);
		await tab.page.locator("tr:has-text('node.id') [data-title=Value]").getByText("3", { exact: true }).waitFor();
	},

	async "a drain shows its moves first, and then its progress"(tab) {
		await tab.open("/cluster");
		await tab.see("3 of 3", "controller");
		await tab.click("Drain node 3");
		await tab.see(/\d+ partitions? will move/, /^orders\/\d$/);
		await tab.audit("cluster-plan");
		assert.equal((await third()).drained, false);
		await apply('[topic]\nname = "later"\nreplica-assignment = [[3]]');
		tab.expectRefusal(409, /\/v1\/moves/);
		await tab.click("Drain");
		await tab.see("has changed since it was shown", /^later\/0$/);
		await tab.confirm("Drain");
		await tab.see(/\d+ of \d+ partitions? moved/);
		await tab.page
			.getByRole("progressbar", { name: /^Copy of orders/ })
			.first()
			.waitFor();
		await tab.audit("cluster-moving");
		await api("POST", "/v1/topics/orders/trim", { before: "end" });
		await row(tab).getByText("Drained").waitFor();
		await tab.control("Stop").waitFor({ state: "detached" });
		assert.equal((await third()).replicas, 0);
	},

	async "a drain that cannot succeed says why"(tab) {
		tab.expectRefusal(409, /\/v1\/moves/);
		await tab.click("Drain node 2");
		await tab.scope.getByRole("alert").waitFor();
		assert(await tab.control("Drain").isDisabled());
		await tab.click("Cancel");
	},

	async "an undrain gives the node its share, so that a rebalance has nothing to do"(tab) {
		await tab.click("Undrain node 3");
		await tab.confirm("Undrain");
		await tab.see("Undrain node 3: done");
		await until("node 3 has replicas", async () => (await third()).replicas > 0);
		await tab.click("Rebalance the cluster");
		await tab.see("No partition has to begin a move");
		await tab.confirm("Rebalance");
		await tab.see("Rebalance the cluster: done");
	},

	async "when another node dies, the overview shows the problem and goes on"(tab) {
		tab.expectOutage();
		await tab.click("Overview");
		await tab.see("3 of 3");
		await ask("kill 3");
		await tab.see("node-unreachable", "2 of 3");
		await row(tab).getByText("Down").waitFor();
		assert.equal(await tab.control("Open the cluster").first().getAttribute("href"), "/ui/cluster");
		await tab.page
			.getByRole("img", { name: /^Processor.* Node 1: [\d.]+ % now.* Node 3: (– now|no values)/ })
			.waitFor();
		await tab.audit("overview-node-down");
		await ask("start 3");
		await tab.see("3 of 3");
		await tab.seeNo("node-unreachable");
	},
});
