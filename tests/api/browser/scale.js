// Measures the console on a node that `fill` of tests/api/scale.rs has filled. It is not in the gate.
//
//     node scale.js ADDRESS                                  the time until each page is usable, with an empty cache
//     PAGE=/topics STAY=30    node scale.js ADDRESS          keeps one page open for so many seconds, and prints `open` and `closed`

import { run } from "./harness.js";

const { PAGE, STAY = "30" } = process.env;
const TOPIC = "/topics/topic-00000";
const DETAILS = [
  "/topics?page=100",
  "/topics?search=999",
  ...["records", "partitions", "configs", "groups", "file"].map((tab) => `${TOPIC}?tab=${tab}`),
  `${TOPIC}/records/0/0`,
  "/groups/group-00000",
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

async function measure(tab) {
  await load(tab, "/topics");
  const links = await tab.page.locator("nav[aria-label=Sections] a").all();
  const sections = await Promise.all(links.map(async (it) => (await it.getAttribute("href")).slice("/ui".length)));
  console.log("| page | usable after, median of 3 | slowest |\n|---|---|---|");
  for (const path of [...sections, ...DETAILS]) {
    const times = [await load(tab, path), await load(tab, path), await load(tab, path)].sort((a, b) => a - b);
    console.log(`| \`/ui${path}\` | ${times[1]} ms | ${times[2]} ms |`);
  }
}

async function keepOpen(tab) {
  await load(tab, PAGE);
  console.log("open");
  await tab.page.waitForTimeout(1000 * Number(STAY));
  console.log("closed");
}

await run({
  async "the pages are usable"(tab) {
    await tab.page.addInitScript(watch, USABLE);
    await (PAGE ? keepOpen : measure)(tab);
  },
});
