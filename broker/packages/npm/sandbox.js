// Runs `millrace sandbox`, a real broker with defaults for tests, and injects faults into it. sandbox.d.ts documents it.

import { Buffer } from "node:buffer";
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { closeSync, fstatSync, openSync, readSync, unlinkSync } from "node:fs";
import { Agent, request as httpRequest } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { fileURLToPath } from "node:url";

/** @import { IncomingMessage } from "node:http" */
/** @import { Readable } from "node:stream" */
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
 * Opens a file without a name. A pipe would fill up and stop the broker while the test waits in `execSync`.
 * @type {() => { fd: number, read(): string, close(): void }}
 */
function openLog() {
	const path = join(tmpdir(), `millrace-log-${randomUUID()}`);
	const fd = openSync(path, "ax+", 0o600);
	unlinkSync(path);
	/** @type {string | undefined} */
	let final;
	const read = () => {
		if (final !== undefined) return final;
		const end = Buffer.alloc(LOG_LENGTH);
		return end.toString("utf8", 0, readSync(fd, end, 0, LOG_LENGTH, Math.max(0, fstatSync(fd).size - LOG_LENGTH)));
	};
	const close = () => {
		final = read();
		closeSync(fd);
	};
	return { fd, read, close };
}

/**
 * Starts the process, and waits for its first line.
 * @type {(flags: string[], timeout: number) => Promise<{ line: string } & Pick<Sandbox, "log" | "stop">>}
 */
async function launch(flags, timeout) {
	const binary = process.env.MILLRACE_BIN || fileURLToPath(import.meta.url.replace(/[^/]*$/, "bin/millrace"));
	const { fd, read: log, close } = openLog();
	// In its own session it gets no Ctrl-C, so clients can still leave their groups.
	const child = spawn(binary, ["sandbox", ...flags], { stdio: ["ignore", "pipe", fd], detached: true });
	const stdout = /** @type {Readable} */ (child.stdout);
	const closed = new Promise((resolve) => child.on("close", resolve)).finally(close);
	const stop = async () => {
		child.ref();
		child.kill();
		const late = setTimeout(() => child.kill("SIGKILL"), timeout);
		await closed;
		clearTimeout(late);
	};
	/** @type {NodeJS.Timeout | undefined} */
	let late;
	try {
		const line = await new Promise((resolve, reject) => {
			/** @type {(what: string) => void} */
			const fail = (what) => reject(new Error(`millrace sandbox ${what}:\n${log()}`));
			child.on("error", reject);
			createInterface(stdout).once("line", resolve);
			closed.then((code) => fail(`has ended with code ${code}`));
			late = setTimeout(() => fail(`is not ready after ${timeout} ms`), timeout);
		});
		// A sandbox that nobody stops must not keep this process alive.
		stdout.destroy();
		child.unref();
		return { line, log, stop };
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
	/** @type {(path: string, fields?: object, method?: string) => Promise<string>} */
	const ask = async (path, fields = {}, method = "POST") => {
		const body = JSON.stringify(fields);
		const headers = { "Content-Type": "application/json", "Content-Length": Buffer.byteLength(body) };
		// Tests and their DOM environments replace `fetch`, and the global agent may use a proxy.
		const call = httpRequest(url + path, { method, headers, timeout, agent: new Agent() });
		call.on("timeout", () => call.destroy(new Error(`no response after ${timeout} ms`)));
		/** @type {IncomingMessage} */
		const response = await new Promise((resolve, reject) => {
			call.on("error", (cause) => reject(new Error(`${method} ${path}: ${cause.message}`, { cause })));
			call.on("response", resolve).end(body);
		});
		const answer = await text(response);
		if (Number(response.statusCode) >= 300) throw new Error(`${method} ${path}: ${answer}`);
		return answer;
	};
	/** @type {(path: string, fields?: object, method?: string) => Promise<void>} */
	const send = async (...request) => void (await ask(...request));
	return {
		fail: (request, error, scope) => send("/faults", { request, error, count: 1, ...scope }),
		delay: (request, ms, scope) => send("/faults", { request, delay_ms: ms, count: 1, ...scope }),
		disconnect: (request, scope) => send("/faults", { request, disconnect: true, count: 1, ...scope }),
		async pendingFaults() {
			/** @type {{ faults: { count: number }[] }} */
			const { faults } = JSON.parse(await ask("/faults", {}, "GET"));
			return faults.reduce((sum, { count }) => sum + count, 0);
		},
		clearFaults: () => send("/faults", {}, "DELETE"),
		cutConnections: () => send("/connections/cut"),
		moveLeader: (topic, partition, node) => send("/leader", { topic, partition, node }),
		killNode: (node) => send(`/nodes/${node}/kill`),
		startNode: (node) => send(`/nodes/${node}/start`),
		advanceClock: async (ms) => JSON.parse(await ask("/clock", { advance_ms: Math.round(ms) })).now_ms,
	};
}
