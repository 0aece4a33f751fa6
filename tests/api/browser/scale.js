// Measures the console on the node of tests/api/scale.rs. It is not in the gate.
//
// It takes the time until each page is usable with an empty cache. It then takes the CPU time of the process `PID` while
// one of `PAGES` is open. The pages take turns, because the idle work of such a node varies by more than a page costs.

import { readFileSync } from "node:fs";
import { run } from "./harness.js";

const { PID, PAGES = "/,/flow,/topics,/groups,/cluster", MILLRACE_ROUNDS = "3" } = process.env;
const ROUNDS = Number(MILLRACE_ROUNDS);
/** A node has work that recurs every minute. A shorter time would charge it to one of the pages. */
const SECONDS = 60;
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

/** Returns the share of a core that the node takes while a page is open, or none, in percent. */
async function cost(tab, path) {
	// The user time and the system time, in hundredths of a second.
	const ticks = () => {
		const fields = readFileSync(`/proc/${PID}/stat`, "utf8").split(") ").at(-1).split(" ");
		return Number(fields[11]) + Number(fields[12]);
	};
	await (path ? load(tab, path) : tab.page.goto("about:blank"));
	const before = ticks();
	await tab.page.waitForTimeout(1000 * SECONDS);
	return Math.round((10 * (ticks() - before)) / SECONDS) / 10;
}

const sorted = (numbers) => [...numbers].sort((a, b) => a - b);

await run({
	async "the time until a page is usable"(tab) {
		await tab.page.addInitScript(watch, USABLE);
		await load(tab, "/topics");
		const links = await tab.page.locator("nav[aria-label=Sections] a").all();
		const sections = await Promise.all(links.map(async (it) => (await it.getAttribute("href")).slice("/ui".length)));
		console.log("| page | usable after, median of 3 | slowest |\n|---|--:|--:|");
		for (const path of [...sections, ...DETAILS]) {
			const times = sorted([await load(tab, path), await load(tab, path), await load(tab, path)]);
			console.log(`| \`/ui${path}\` | ${times[1]} ms | ${times[2]} ms |`);
		}
	},

	async "the cost of an open page"(tab) {
		const costs = new Map(["", ...PAGES.split(",")].map((path) => [path, []]));
		for (let round = 0; round < ROUNDS; round++) for (const [path, all] of costs) all.push(await cost(tab, path));
		console.log("| page | CPU of the node, median | all rounds |\n|---|--:|--:|");
		for (const [path, all] of costs)
			console.log(`| ${path ? `\`/ui${path}\`` : "none"} | ${sorted(all)[ROUNDS >> 1]} % | ${all.join(", ")} |`);
	},
});
