// Measures the console on the node of tests/api/scale.rs. It is not in the gate.
//
// For each page, it takes the time until the page is usable with an empty cache, and then the CPU time of the process
// `PID` while the page stays open for `STAY` seconds.

import { readFileSync } from "node:fs";
import { run } from "./harness.js";

const { PID, STAY = "15" } = process.env;
const TOPIC = "/topics/topic-00000";
const DETAILS = [
	"/topics?page=100",
	"/topics?search=999",
	...["records", "partitions", "configs", "groups", "file"].map((tab) => `${TOPIC}?tab=${tab}`),
	`${TOPIC}/records/0/0`,
	"/groups/group-00000",
	"/flow?topic=topic-00000",
	"/plugins/~topic/topic-00000",
];
/** A row, a figure, a text, a part of the flow, or the statement that there is none. */
const USABLE = "main :is(tbody tr, .figure, pre, .empty, .graph .part)";

/** Runs in the page. Notes the time since the navigation began, after the first usable thing is painted. */
function watch(selector) {
	const look = () => {
		if (document.querySelector(selector)) setTimeout(() => Object.assign(window, { usableAfter: performance.now() }));
		else requestAnimationFrame(look);
	};
	requestAnimationFrame(look);
}

async function load(tab, path) {
	await tab.page.goto("about:blank");
	await tab.devtools.send("Network.clearBrowserCache");
	await tab.open(path);
	return Math.round(await (await tab.page.waitForFunction(() => window.usableAfter)).jsonValue());
}

/** Returns the share of a core that the node takes while the tab stays as it is, in percent. */
async function cost(tab) {
	// The user time and the system time, in hundredths of a second.
	const ticks = () => {
		const fields = readFileSync(`/proc/${PID}/stat`, "utf8").split(") ").at(-1).split(" ");
		return Number(fields[11]) + Number(fields[12]);
	};
	const before = ticks();
	await tab.page.waitForTimeout(1000 * Number(STAY));
	return ((ticks() - before) / Number(STAY)).toFixed(1);
}

async function withoutPage(tab) {
	await tab.page.goto("about:blank");
	console.log(`| no page | | | ${await cost(tab)} % |`);
}

await run({
	async "the pages are usable"(tab) {
		await tab.page.addInitScript(watch, USABLE);
		await load(tab, "/topics");
		const links = await tab.page.locator("nav[aria-label=Sections] a").all();
		const sections = await Promise.all(links.map(async (it) => (await it.getAttribute("href")).slice("/ui".length)));
		console.log("| page | usable after, median of 3 | slowest | CPU of the node |\n|---|--:|--:|--:|");
		await withoutPage(tab);
		for (const path of [...sections, ...DETAILS]) {
			const times = [await load(tab, path), await load(tab, path), await load(tab, path)].sort((a, b) => a - b);
			console.log(`| \`/ui${path}\` | ${times[1]} ms | ${times[2]} ms | ${await cost(tab)} % |`);
		}
		await withoutPage(tab);
	},
});
