// Runs `millrace sandbox`, a real broker with defaults for tests, and injects faults into it. sandbox.d.ts documents it.

import { spawn } from "node:child_process";
import process from "node:process";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

/** @import { Options, Sandbox, TestContext } from "./sandbox.js" */

const LOG_LENGTH = 1 << 16;

/** @type {(test: TestContext, options?: Options) => Promise<Sandbox>} */
export async function sandbox(test, options) {
	const hook = test && ("after" in test ? test.after : test.onTestFinished);
	if (typeof hook !== "function") {
		throw new TypeError("sandbox() takes the argument of the test function first; outside a test, use startSandbox()");
	}
	const starting = startSandbox(options);
	// The hook is added at once, because the test may time out during the start.
	hook.call(test, async () => (await starting.catch(() => undefined))?.stop());
	return starting;
}

/** @type {(options?: Options) => Promise<Sandbox>} */
export async function startSandbox({ nodes = 1, topics, secure, config = {}, timeout = 120_000, ...unknown } = {}) {
	for (const key of Object.keys(unknown)) {
		throw new TypeError(`${key} is no option of a sandbox; there are nodes, topics, secure, config and timeout`);
	}
	const flags = Object.entries(config).map(([key, value]) => `--config=${key}=${value}`);
	if (topics) flags.push(`--topics=${topics}`);
	if (secure) flags.push("--secure");
	const { line, log, stop } = await launch([`--nodes=${nodes}`, ...flags], timeout);
	const ready = JSON.parse(line);
	return {
		bootstrap: ready.bootstrap,
		brokers: ready.bootstrap.split(","),
		clientConfig: { "bootstrap.servers": ready.bootstrap, ...ready.client_config },
		http: ready.http,
		schemaRegistry: ready.schema_registry,
		nodes: ready.nodes,
		...controls(ready.control, timeout),
		log,
		stop,
	};
}

/**
 * Starts the process, and waits for its first line.
 * @type {(flags: string[], timeout: number) => Promise<{ line: string } & Pick<Sandbox, "log" | "stop">>}
 */
async function launch(flags, timeout) {
	const binary = process.env.MILLRACE_BIN || fileURLToPath(import.meta.url.replace(/[^/]*$/, "bin/millrace"));
	const child = spawn(binary, ["sandbox", ...flags]);
	let log = "";
	child.stderr.setEncoding("utf8").on("data", (text) => {
		log = (log + text).slice(-LOG_LENGTH);
	});
	const closed = new Promise((resolve) => child.on("close", resolve));
	const stop = async () => {
		child.kill();
		const late = setTimeout(() => child.kill("SIGKILL"), timeout);
		await closed;
		clearTimeout(late);
	};
	/** @type {NodeJS.Timeout | undefined} */
	let late;
	try {
		const line = await new Promise((resolve, reject) => {
			child.on("error", reject);
			createInterface(child.stdout).once("line", resolve);
			closed.then((code) => reject(new Error(`millrace sandbox has ended with code ${code}:\n${log}`)));
			late = setTimeout(() => reject(new Error(`millrace sandbox is not ready after ${timeout} ms:\n${log}`)), timeout);
		});
		return { line, log: () => log, stop };
	} catch (error) {
		await stop();
		throw error;
	} finally {
		clearTimeout(late);
	}
}

/**
 * @param {string} url
 * @param {number} timeout
 * @returns {Omit<Sandbox, "bootstrap" | "brokers" | "clientConfig" | "http" | "schemaRegistry" | "nodes" | "log" | "stop">}
 */
function controls(url, timeout) {
	/** @type {(path: string, fields?: object, method?: string) => Promise<void>} */
	const send = async (path, fields = {}, method = "POST") => {
		const headers = { "Content-Type": "application/json" };
		const signal = AbortSignal.timeout(timeout);
		const response = await fetch(url + path, { method, headers, body: JSON.stringify(fields), signal });
		const text = await response.text();
		if (!response.ok) throw new Error(`${method} ${path}: ${text}`);
	};
	return {
		fail: (request, error, scope) => send("/faults", { request, error, count: 1, ...scope }),
		delay: (request, ms, scope) => send("/faults", { request, delay_ms: ms, count: 1, ...scope }),
		disconnect: (request, scope) => send("/faults", { request, disconnect: true, count: 1, ...scope }),
		clearFaults: () => send("/faults", {}, "DELETE"),
		cutConnections: () => send("/connections/cut"),
		moveLeader: (topic, partition, node) => send("/leader", { topic, partition, node }),
		killNode: (node) => send(`/nodes/${node}/kill`),
		startNode: (node) => send(`/nodes/${node}/start`),
		advanceClock: (ms) => send("/clock", { advance_ms: ms }),
	};
}
