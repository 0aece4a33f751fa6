// With Node's test runner.

import assert from "node:assert/strict";
import test from "node:test";
import { sandbox } from "millrace/sandbox";
import { receive, send } from "./orders.js";

test("the address is masked", async (t) => {
	const { brokers } = await sandbox(t, { topics: "../topics" });
	await send(brokers, '{"email":"ada@example.com"}');
	assert.equal(await receive(brokers), '{"email":"***"}');
});

test("a refusal reaches the application", async (t) => {
	const millrace = await sandbox(t);
	await millrace.fail("Produce", "TOPIC_AUTHORIZATION_FAILED");
	await assert.rejects(send(millrace.brokers, "first"), { type: "TOPIC_AUTHORIZATION_FAILED" });
});
