// The card of a real bucket. Needs a node whose bucket has a part and a restore point, and which reaches it through the
// link in the variable BUCKET_LINK.

import assert from "node:assert/strict";
import { renameSync } from "node:fs";
import { api, run } from "./harness.js";

const link = process.env.BUCKET_LINK;
const value = (tab, key) => tab.page.locator(`dt:has-text("${key}") + dd`).innerText();

await run({
	async "the card has the restore point, the parts and the requests"(tab) {
		const before = await api("GET", "/v1/bucket");
		await tab.open("/cluster");
		await tab.see("In use", before.url);
		const [, number] = /^Number ([\d]+) of/.exec(await value(tab, "Last restore point"));
		const puts = Number.parseInt((await value(tab, "Requests since the nodes started")).replace(/,(?=\d)/g, ""), 10);
		const after = await api("GET", "/v1/bucket");
		assert(before.last_point.number <= number && number <= after.last_point.number, `restore point ${number}`);
		assert(before.nodes[0].bucket.requests.put <= puts && puts <= after.nodes[0].bucket.requests.put, `${puts} PUT`);
		assert.match(await value(tab, "Records in parts"), /^[1-9][\d.]* (B|KiB)$/);
		assert.equal(await value(tab, "Failed requests"), "0");
	},

	async "it shows an outage of the store, and its end"(tab) {
		renameSync(link, `${link}.away`);
		await api("POST", "/v1/topics/orders/records", { id: 2 });
		await tab.see("Requests fail", "Last error");
		renameSync(`${link}.away`, link);
		await tab.see("In use");
		assert.notEqual(await value(tab, "Failed requests"), "0");
	},
});
