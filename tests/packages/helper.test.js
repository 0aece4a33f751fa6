// What the example does not show of the npm package's helper. .ci/check-packages runs it.

import assert from "node:assert/strict";
import test from "node:test";
import { sandbox, startSandbox } from "millrace/sandbox";

test("a failed start says why", async () => {
	await assert.rejects(startSandbox({ config: { "no.such.key": true } }), /no\.such\.key/);
	await assert.rejects(startSandbox({ node: 3 }), /node is no option/);
	await assert.rejects(sandbox({ nodes: 3 }), /argument of the test function/);
});

test("a refused fault says why", async (t) => {
	const millrace = await sandbox(t);
	await assert.rejects(millrace.fail("Produce", "NO_SUCH_ERROR"), /NO_SUCH_ERROR/);
	await millrace.delay("Fetch", 10, { topic: "orders" });
	await millrace.disconnect("Fetch", { count: 2 });
	await millrace.clearFaults();
	await millrace.cutConnections();
	await millrace.advanceClock(1000);
});
