// Runs the steps of a script in Chromium, and fails on what no page may do.
//
//     node tests/api/browser/schemas.js http://127.0.0.1:8092
//
// The arguments are the addresses of the nodes. tests/api/browser.rs starts these, and reads the requests on standard
// output. By hand, the packages come from `npm ci` in this folder, and these variables help:
//
//     SCREENSHOTS=DIR   saves a picture at each `audit`: light, dark, and at a phone's width
//     STEPS=PATTERN     runs only the steps whose names match

import assert from "node:assert/strict";
import { existsSync, mkdirSync } from "node:fs";
import { createRequire } from "node:module";
import { delimiter, join } from "node:path";
import { createInterface } from "node:readline";

const { PACKAGES, SCREENSHOTS, STEPS = "", PATH } = process.env;
const load = createRequire(PACKAGES ? join(PACKAGES, "package.json") : import.meta.url);

/** A machine that runs the whole gate can be this slow. */
const PATIENCE = Number(process.env.PATIENCE ?? 90_000);
const FLAGS = ["gpu", "quic", "background-networking", "component-update", "sync"].map((it) => `--disable-${it}`);
const [DESKTOP, PHONE] = [
	{ width: 1360, height: 860 },
	{ width: 380, height: 780 },
];

/** A name with markup, the characters of URLs, and a character that reverses the text after it. */
export const HOSTILE = `<img src=x onerror=alert(1)>"'&amp;/../%2F?#\u202Egnp.js`;
/** The same, as a page must show it. */
export const HOSTILE_SHOWN = HOSTILE.replace("\u202E", "\\u{202E}");

export const nodes = process.argv.slice(2).map((address) => new URL(address).origin);

/** Sends a request outside the browser, as `admin` if the node asks for a user. Returns the body, and fails on an error. */
export async function api(method, path, body, node = nodes[0]) {
	const send = (headers) =>
		fetch(node + path, {
			method,
			headers: { "Content-Type": "application/json", ...headers },
			body: body === undefined || typeof body === "string" ? body : JSON.stringify(body),
		});
	let response = await send({});
	if (response.status === 401) response = await send({ Authorization: `Basic ${btoa("admin:admin-password")}` });
	const text = await response.text();
	assert(response.ok, `${method} ${path}: ${response.status} ${text}`);
	return text && response.headers.get("Content-Type")?.includes("json") ? JSON.parse(text) : text;
}

/** Applies topic files, connector files and access files, also if they take away a plugin. */
export const apply = (...texts) =>
	api("POST", "/v1/apply", { files: texts.map((text, at) => ({ file: `${at}.toml`, text })), allow_removal: true });

/** Waits until a function returns something true, and returns that. For a page, wait for a locator instead. */
export async function until(what, look) {
	for (const deadline = Date.now() + PATIENCE; Date.now() < deadline;) {
		const found = await look();
		if (found) return found;
		await new Promise((resolve) => setTimeout(resolve, 100));
	}
	assert.fail(`this has not happened: ${what}`);
}

/** Asks the Rust side for `kill N`, `start N` or `trust PORT`, and waits for that. By hand, do it and press Enter. */
export async function ask(request) {
	const input = createInterface({ input: process.stdin });
	console.log(`request: ${request}`);
	await input[Symbol.asyncIterator]().next();
	input.close();
}

/** A tab with the console, and what has gone wrong in it. */
class Tab {
	#faults = [];
	#expected = [];

	constructor(page, devtools) {
		Object.assign(this, { page, devtools });
		page.on("pageerror", (error) => this.#faults.push(`uncaught: ${error.stack}`));
		page.on(
			"dialog",
			(dialog) => this.#faults.push(`a script has opened a dialog: ${dialog.message()}`) && dialog.dismiss(),
		);
		page.on("request", (request) => {
			if (!this.origins.includes(new URL(request.url()).origin)) this.#faults.push(`a request to ${request.url()}`);
		});
		page.on("console", (message) => {
			const text = `${message.text()} ${message.location().url}`;
			if (message.type() === "error" && !this.#expected.some((it) => it.test(text))) this.#faults.push(text);
		});
	}

	/** The origins that the page may ask. A script adds that of its identity provider. */
	origins = [...nodes];

	/** Declares that requests whose URLs match may get this status. Chromium logs each as an error. */
	expectRefusal(status, url) {
		this.#expected.push(new RegExp(`^Failed to load resource: .* status of ${status} .*(?:${url.source})`));
	}

	/** Declares that a node will not answer. */
	expectOutage() {
		this.#expected.push(/^Failed to load resource: (net::ERR_|.* status of 50[34] )/);
	}

	/** Loads a path below /ui. */
	async open(path, node = nodes[0]) {
		await this.page.goto(`${node}/ui${path}`);
	}

	/** Fills in the login page, and waits until it is gone. */
	async logIn(user, password = `${user}-password`) {
		await this.fill({ User: user, Password: password });
		await this.click("Log in");
		await this.page.getByRole("heading", { name: "Log in to the console" }).waitFor({ state: "detached" });
	}

	/** The open dialog, or else the whole page. */
	get scope() {
		return this.page.locator("dialog[open], body:not(:has(dialog[open]))");
	}

	/** Returns the buttons and links with exactly this name. */
	control(name) {
		const options = { name, exact: true };
		return this.scope.getByRole("button", options).or(this.scope.getByRole("link", options));
	}

	async click(name) {
		await this.control(name).first().click();
	}

	/** Sets fields by their labels: a text, the value of an option, or true or false for a checkbox. */
	async fill(values) {
		for (const [label, value] of Object.entries(values)) {
			const field = this.scope.getByLabel(label, { exact: true }).and(this.page.locator("input, select, textarea"));
			if (typeof value === "boolean") await field.setChecked(value);
			else if (await field.evaluate((it) => it.tagName === "SELECT")) await field.selectOption(value);
			else await field.fill(value);
		}
	}

	/** Types the name that a confirmation asks for, if any, presses its button, and waits until it has closed. */
	async confirm(button, name) {
		await this.page.locator("dialog[open]").waitFor();
		if (name !== undefined) await this.scope.getByLabel(/to confirm$/).fill(name);
		await this.click(button);
		await this.page.locator("dialog[open]").waitFor({ state: "detached" });
	}

	/** Waits until each text or pattern is visible. */
	async see(...texts) {
		for (const text of texts) await this.page.getByText(text).filter({ visible: true }).first().waitFor();
	}

	/** Waits until a text is not in the page. */
	async seeNo(text) {
		await this.page.getByText(text).first().waitFor({ state: "detached" });
	}

	/** Runs axe-core in both themes, and checks that no data has become an element and that a phone need not scroll sideways. */
	async audit(name) {
		const { page } = this;
		await page.locator(".loading").first().waitFor({ state: "detached" });
		if (!(await page.evaluate(() => "axe" in window)))
			await this.devtools.send("Runtime.evaluate", { expression: load("axe-core").source });
		// Only the contrast depends on the theme.
		for (const [colorScheme, rules] of [
			["dark", { runOnly: ["color-contrast"] }],
			["light", {}],
		]) {
			await page.emulateMedia({ colorScheme });
			const options = { ...rules, preload: false, resultTypes: ["violations"] };
			const violations = await page.evaluate(async (it) => (await window.axe.run(it)).violations, options);
			for (const { id, nodes } of violations.filter((it) => it.impact === "serious" || it.impact === "critical")) {
				this.#faults.push(`${name}, ${colorScheme}: ${id}: ${nodes[0].html}\n${nodes[0].failureSummary}`);
			}
			await this.screenshot(`${name}-${colorScheme}`);
		}
		assert.equal(
			await page.locator("body :is(script, iframe, [onerror], img:not([src^='/ui/']))").count(),
			0,
			"data has become markup",
		);
		await page.setViewportSize(PHONE);
		const excess = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
		if (excess > 0) this.#faults.push(`${name} is ${excess} pixels too wide for a phone`);
		await this.screenshot(`${name}-phone`);
		await page.setViewportSize(DESKTOP);
	}

	async screenshot(name) {
		if (!SCREENSHOTS) return;
		mkdirSync(SCREENSHOTS, { recursive: true });
		// To hide the caret, Playwright would add a style that the policy refuses.
		await this.page.screenshot({ path: join(SCREENSHOTS, `${name}.png`), caret: "initial" });
	}

	/** Runs a step. If it fails, prints what the page has. */
	async step(name, run) {
		const start = Date.now();
		try {
			await run(this);
			assert.equal(this.#faults.length, 0, "the page has faults");
			console.log(`ok: ${name} (${Date.now() - start} ms)`);
		} catch (error) {
			await this.screenshot("failure");
			const text = await this.page.locator("body").innerText();
			console.log(`FAILED: ${name}\n${this.#faults.join("\n")}\n--- ${this.page.url()}\n${text.slice(0, 3000)}\n---`);
			this.#faults = [];
			throw error;
		}
	}
}

/**
 * Runs steps in order, in one tab. They are an object with a function for each name, which gets the `Tab`.
 * With `areIndependent`, the others still run after one has failed.
 */
export async function run(steps, { areIndependent = false } = {}) {
	assert(nodes.length > 0, "give the address of a node, such as http://127.0.0.1:8092");
	const executablePath = PATH.split(delimiter)
		.map((dir) => join(dir, "chromium"))
		.find(existsSync);
	assert(executablePath, "there is no chromium on PATH");
	const browser = await load("playwright-core").chromium.launch({ executablePath, args: FLAGS, timeout: PATIENCE });
	try {
		const context = await browser.newContext({
			viewport: DESKTOP,
			locale: "en-US",
			timezoneId: "UTC",
			reducedMotion: "reduce",
		});
		context.setDefaultTimeout(PATIENCE);
		await context.addInitScript(() => {
			addEventListener("securitypolicyviolation", (it) =>
				console.error(`the policy refuses ${it.violatedDirective}: ${it.blockedURI}`),
			);
		});
		const page = await context.newPage();
		const tab = new Tab(page, await context.newCDPSession(page));
		for (const [name, step] of Object.entries(steps).filter(([name]) => new RegExp(STEPS).test(name))) {
			await tab.step(name, step).catch((error) => {
				if (!areIndependent) throw error;
				console.log(error);
				process.exitCode = 1;
			});
		}
	} finally {
		await browser.close();
	}
}
