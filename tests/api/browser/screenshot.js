// Takes the picture of the README: the flow of the quickstart and three more examples, under the load of kcat.
// Needs a new node without authentication. `.ci/campaign screenshot` runs it.

import { spawn } from "node:child_process";
import { appendFileSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { api, apply, run, until } from "./harness.js";

const dir = mkdtempSync(join(tmpdir(), "millrace-screenshot-"));
const bytesOf = (path) => readFileSync(new URL(`../../../examples/${path}`, import.meta.url));
// The name of the dead-letter topic is too long for its box.
const example = (path) =>
	bytesOf(`${path}.toml`).toString().replaceAll("/tmp/millrace-example", dir).replaceAll("app-log-unread", "bad-lines");

// Some of the real flights were diverted and have no delay of arrival, so this plugin halts.
const strict = `
[[plugin]]
use = "validate-json"
stage = "follow"
outputs = ["arrivals"]
config = { schema = { properties.arr_delay.type = "integer" } }`;
const others = [
	"follow/orders",
	"follow/orders-eu",
	"follow/orders-large",
	"follow/orders-small",
	"view/orders-public",
];
appendFileSync(join(dir, "app.log"), "");
await apply(
	example("quickstart/flights") + strict,
	'[topic]\nname = "arrivals"',
	'[topic]\nname = "bad-lines"',
	...[...others, "connect/app-log", "connect/log-in", "connect/errors-out"].map(example),
);

const { brokers } = await api("GET", "/v1/status");
const clients = [];
function kcat(...options) {
	clients.push(spawn("kcat", ["-q", "-b", brokers[0].address, ...options], { stdio: ["pipe", "ignore", "inherit"] }));
	return clients.at(-1).stdin;
}
const groups = {
	departures: "flights",
	billing: "orders",
	"fraud-check": "orders-large",
	analytics: "orders-public",
};
for (const [group, topic] of Object.entries(groups)) kcat("-G", group, topic);

const flights = gunzipSync(bytesOf("quickstart/flights.jsonl.gz")).toString().trim().split("\n");
const order = (id) => ({
	id,
	region: id % 5 < 2 ? "eu" : "us",
	size: id % 7 ? "small" : "large",
	customer: "Ada",
	email: "ada@example.com",
});
const [airport, checkout] = [
	kcat("-P", "-t", "flights", "-X", "client.id=airport"),
	kcat("-P", "-t", "orders", "-X", "client.id=checkout"),
];
let tick = 0;
const lines = (count, line) => Array.from({ length: count }, (_, at) => `${line(tick * count + at)}\n`).join("");
const load = setInterval(() => {
	airport.write(lines(48, (at) => flights[at % flights.length]));
	checkout.write(lines(125, (at) => JSON.stringify(order(at))));
	appendFileSync(
		join(dir, "app.log"),
		lines(9, (at) => JSON.stringify({ level: at % 9 ? "info" : "error", user: "ada" })),
	);
	tick++;
}, 100);

try {
	await run({
		async "the flow is alive"(tab) {
			await tab.page.setViewportSize({ width: 1440, height: 900 });
			await tab.page.emulateMedia({ reducedMotion: "no-preference" });
			await tab.open("/flow");
			await tab.see("1 halted", ...Object.keys(groups));
			await until("the means of the groups have settled", () => tick > 450);
			// Nothing takes the edges to the dead letters and from the halted plugin.
			await until(
				"all edges have rates",
				async () => (await tab.page.locator(".edge:not(.busy, .blocked)").count()) <= 2,
			);
			const height = await tab.page.evaluate(() => document.documentElement.scrollHeight);
			await tab.page.setViewportSize({ width: 1440, height });
			await tab.screenshot("console");
		},
	});
} finally {
	clearInterval(load);
	for (const client of clients) client.stdin.destroy() && client.kill("SIGKILL");
	rmSync(dir, { recursive: true });
}
