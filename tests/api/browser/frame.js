// The frame and the shared parts. Needs two nodes of a cluster without authentication.

import assert from "node:assert/strict";
import { api, ask, run } from "./harness.js";

const rule = (number) => ({ principal: `User:user-${number}`, host: "*", operation: "read", permission: "allow" });
const acls = Array.from({ length: 60 }, (_, at) => ({
	resource: "topic",
	pattern: "literal",
	name: "a",
	rule: rule(100 + at),
}));
await api("POST", "/v1/access", { "add-acls": acls });

/** Runs a function in the page, with the module of the shared parts. */
const withParts = async (tab, act) => (await tab.page.evaluateHandle(() => import("/ui/src/ui.js"))).evaluate(act);
const focused = (tab, selector) => tab.page.locator(`${selector}:focus`).waitFor();

await run({
	async "the page and the search of a list are in the URL"(tab) {
		await tab.open("/access");
		await tab.click("Next page");
		await tab.page.reload();
		await tab.see("51–60 of 60", "user-159");
		await tab.page.keyboard.press("/");
		await tab.page.keyboard.type("USER-10");
		await tab.see("10 found");
		assert.equal(new URL(tab.page.url()).search, "?search=USER-10");
		await tab.page.goBack();
		await tab.see("1–50 of 60");
	},

	async "the keyboard reaches the content and any name"(tab) {
		await tab.open("/connectors");
		await tab.see("No connectors yet");
		await tab.page.keyboard.press("Tab");
		await focused(tab, ".skip");
		await tab.page.keyboard.press("Enter");
		await focused(tab, "h1");
		await tab.page.keyboard.press("Control+k");
		await tab.page.getByRole("combobox").fill("user-12");
		await tab.page.getByRole("option", { name: "user-121" }).waitFor();
		await tab.audit("jump");
		await tab.page.keyboard.press("ArrowDown");
		await tab.page.keyboard.press("Enter");
		await focused(tab, "h1:has-text('user-121')");
		assert.equal(await tab.page.title(), "user-121 · Access · Millrace");
		await tab.click("Set password");
		await focused(tab, "dialog input");
		await tab.page.keyboard.press("Escape");
		await focused(tab, "button:has-text('Set password')");
	},

	async "the theme is remembered, and a phone has a menu"(tab) {
		await tab.click("Use the dark theme");
		await tab.open("/no/such/page");
		await tab.see("No page has this address");
		assert.equal(await tab.page.evaluate(() => getComputedStyle(document.documentElement).colorScheme), "dark");
		await tab.click("Use the system theme");
		const size = tab.page.viewportSize();
		await tab.page.setViewportSize({ width: 380, height: 780 });
		await tab.click("Menu");
		await tab.screenshot("menu");
		await tab.click("Schemas");
		await tab.control("Connectors").waitFor({ state: "hidden" });
		await tab.see("No schemas yet");
		await tab.page.setViewportSize(size);
	},

	async "numbers stay exact, and differences are the fewest"(tab) {
		const found = await withParts(tab, ({ parseJson, stringifyJson, indentJson, diffLines, printable }) => ({
			json: stringifyJson(
				parseJson('{"a": [9223372036854775807, -1.5, {}, []], "__proto__": "1:1234567890123456789"}'),
			),
			indented: indentJson('{"a":[1.10,1e400],"b":{}}'),
			diff: diffLines("a\nb\nc\nd\na", "a\nc\nx\nd\na\na")
				.map((line) => line.kind[0] + line.text)
				.join(" "),
			text: printable("a\u202E\u0000\u200Db 👩‍🔬 \ud800"),
		}));
		assert.deepEqual(found, {
			json: '{"a":[9223372036854775807,-1.5,{},[]],"__proto__":"1:1234567890123456789"}',
			indented: '{\n  "a": [\n    1.10,\n    1e400\n  ],\n  "b": {}\n}',
			diff: "sa rb sc ax sd aa sa",
			text: "a\\u{202E}\\u{0000}\\u{200D}b 👩‍🔬 \\u{D800}",
		});
	},

	async "a stream of events is read"(tab) {
		const body = ': alive\n\nevent: record\nid: 7\ndata: {"offset":\r\ndata: 9007199254740993}\n\ndata: 1\n\n';
		await tab.page.route("**/stream", (route) => route.fulfill({ contentType: "text/event-stream", body }));
		const read = await withParts(tab, ({ events }) =>
			Array.fromAsync(events("/stream", { signal: new AbortController().signal })),
		);
		assert.deepEqual(read, [
			{ event: "record", id: "7", data: { offset: 9007199254740993n } },
			{ event: "message", id: "7", data: 1 },
		]);
	},

	async "charts, plans and the editor work under the policy"(tab) {
		await withParts(tab, ({ html, openDialog, Dialog, Chart, Progress, PlanView, Editor, format }) => {
			const samples = Array.from({ length: 60 }, (_, at) => ({
				time: 1.8e12 + at * 2000,
				values: [2048 + at * 512 * (2 + (at % 7) / 9), 9216],
			}));
			const differences = [{ topic: "orders", action: "change", what: "partitions", before: 3, after: 6 }];
			openDialog(html`
				<${Dialog} title="Parts" wide><div class="stack">
					<${Chart} label="Throughput" series=${["In", "Out"]} samples=${samples} format=${format.byteRate} />
					<${Progress} label="Moves" value=${3} max=${4} text="3 of 4" />
					<${PlanView} plan=${{ differences, warnings: ["keys move to other partitions"] }} />
					<${Editor} label="File" rows=${4} value=${"[topic]\nnmae = 'orders'"} marks=${[{ line: 2, reason: "unknown key" }]} />
				</div><//>`);
		});
		await tab.page
			.getByRole("img", { name: /Out: 9 KiB\/s now/ })
			.locator("path.line")
			.first()
			.waitFor();
		await tab.click("Line 2");
		assert.equal(
			await tab.page.locator("textarea").evaluate((it) => it.value.slice(it.selectionStart, it.selectionEnd)),
			"nmae = 'orders'",
		);
		await tab.audit("parts");
	},

	async "when the node dies, the data stays and the others are named, until it is back"(tab) {
		await tab.open("/access");
		await tab.see("user-100");
		tab.expectOutage();
		await ask("kill 1");
		await tab.see("Node 1 does not answer", "node 2 on 127.0.0.1", "user-100");
		await tab.audit("outage");
		await ask("start 1");
		await tab.page.locator(".banner").waitFor({ state: "detached" });
		await tab.see("user-100");
	},
});
