// With Vitest.

import { sandbox } from "millrace/sandbox";
import { expect, test } from "vitest";
import { receive, send } from "./orders.js";

test("an order arrives", { timeout: 120_000 }, async (context) => {
	const { brokers } = await sandbox(context);
	await send(brokers, "first");
	expect(await receive(brokers)).toBe("first");
});
