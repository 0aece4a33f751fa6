// `node build.js SOURCE COMPONENT`, in the directory of a plugin: bundles the source with its packages, and makes the
// component of the bundle.
//
// QuickJS has only the language itself. The files in guest/ add globals of the web, each only if the bundle names one.

import { createHash } from "node:crypto";
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import { fileURLToPath } from "node:url";
import { componentize } from "componentize-qjs";
import * as esbuild from "esbuild";
import { withPlaces } from "./places.js";
import { explain } from "./problems.js";

/** The files in guest/, each with the names for which a bundle needs it. whatwg-url uses text.js. */
const GLOBALS = Object.entries({
	"console.js": /\bconsole\b/,
	"crypto.js": /\bcrypto\b/,
	"text.js": /\b(TextEncoder|TextDecoder|URL|URLSearchParams)\b/,
	"url.js": /\b(URL|URLSearchParams)\b/,
	"clone.js": /\bstructuredClone\b/,
	"locale.js": /\b(toLocale|localeCompare)/,
});

/** The imports of interfaces that a world can have in addition to those of its kind. */
const OPTIONAL =
	/(?<= from ")millrace:plugin\/(windows|timers|table|table-history|inputs|outputs|ordering|http|codecs|packed|tls)@0\.1\.\d+/g;

/** The imports of the interfaces in wit/deps/wasi.wit, which only a connector can have. */
const SOCKETS = /(?<= from ")wasi:(sockets\/[a-z-]+|io\/poll|clocks\/monotonic-clock)@0\.2\.\d+/g;

/** A line of the SDKs that take 64-bit integers for numbers. The bindings use BigInt, so such a plugin would trap. */
const OLD_SDK = /\bnextRandom = .*\.next\(\) \/ 2 \*\* 64/;

/** The name that the source map gives to the generated entry. */
const ENTRY = "<entry>";
const BUNDLER = fileURLToPath(new URL(".", import.meta.url));
const THROWN = "the top level of the plugin, which runs in the build, throws ";

/** @type {esbuild.Plugin} Leaves the imports of WIT interfaces, such as `millrace:plugin/state@0.1.1`, to the component. */
const interfaces = {
	name: "interfaces",
	setup(build) {
		const filter = /^[a-z][a-z0-9-]*:[a-z][a-z0-9-]*\//;
		build.onResolve({ filter }, ({ path }) => (path.startsWith("node:") ? undefined : { path, external: true }));
	},
};

/** @type {(name: string) => string} */
const guest = (name) => fileURLToPath(new URL(`guest/${name}`, import.meta.url));

/** @type {esbuild.Plugin} Bundles text.js apart, because its package's variant for browsers needs a native TextEncoder. */
const encodings = {
	name: "encodings",
	setup(build) {
		build.onLoad({ filter: /guest.text\.js$/ }, async ({ path }) => {
			if (path !== guest("text.js")) return undefined;
			const built = await esbuild.build({ entryPoints: [path], bundle: true, platform: "neutral", write: false });
			return { contents: built.outputFiles[0]?.text };
		});
	},
};

/**
 * Bundles a module with everything that it imports.
 * @param {string} contents
 */
async function bundle(contents) {
	const { outputFiles, metafile, warnings } = await esbuild.build({
		stdin: { contents, resolveDir: process.cwd(), sourcefile: ENTRY },
		outfile: "bundle.js",
		write: false,
		bundle: true,
		format: "esm",
		// Packages then choose their variants without the modules of Node.js.
		platform: "browser",
		target: "es2024",
		define: { "process.env.NODE_ENV": '"production"', global: "globalThis" },
		keepNames: true,
		legalComments: "eof",
		sourcemap: "external",
		sourcesContent: false,
		metafile: true,
		logLevel: "silent",
		plugins: [interfaces, encodings],
	});
	/** @type {(extension: string) => string} */
	const text = (extension) => outputFiles.find(({ path }) => path.endsWith(extension))?.text ?? "";
	const exports = metafile.outputs["bundle.js"]?.exports ?? [];
	return { code: text(".js"), map: text(".map"), inputs: metafile.inputs, exports, warnings };
}

/**
 * Returns a custom section that ends with the hash of a bundle.
 * @param {string} code
 * @returns {Uint8Array}
 */
function hashSection(code) {
	// esbuild names modules by their paths from the project, and the path to the bundler differs between checkouts.
	const portable = code.replaceAll(relative(".", BUNDLER), "<bundler>");
	const [name, hash] = [Buffer.from("millrace-bundle"), createHash("sha256").update(portable).digest()];
	return Uint8Array.of(0, 1 + name.length + hash.length, name.length, ...name, ...hash);
}

/**
 * Returns the component of a bundle. It uses a copy of wit/ whose world also has the optional interfaces that the bundle
 * imports, so that the author need not list them.
 * @param {string} jsSource
 * @returns {Promise<Uint8Array>}
 */
async function componentizeWithImports(jsSource) {
	const witPath = mkdtempSync(join(tmpdir(), "millrace-wit-"));
	try {
		cpSync("wit", witPath, { recursive: true, dereference: true });
		const path = join(witPath, "world.wit");
		if (existsSync(path)) {
			const world = readFileSync(path, "utf8");
			const code = world.replace(/\/\/.*/g, "");
			const used = [OPTIONAL, SOCKETS].flatMap((names) => jsSource.match(names) ?? []);
			const missing = [...new Set(used)].filter((name) => !code.includes(name));
			const imports = missing.map((name) => ` import ${name};`).join("");
			writeFileSync(path, world.replace(/^\s*world .*?\{/m, `$&${imports}`));
		}
		// The broker calls plugins synchronously.
		return (await componentize({ witPath, jsSource, sync: true })).component;
	} catch (error) {
		if (error instanceof Error) error.message = error.message.replaceAll(witPath, "wit");
		throw error;
	} finally {
		rmSync(witPath, { recursive: true, force: true });
	}
}

/**
 * Returns the component of a module. That runs the module's top level.
 * @param {string} contents
 * @returns {Promise<Uint8Array>}
 */
async function compile(contents) {
	const { code, map } = await bundle(contents);
	const jsSource = withPlaces(code, map, [ENTRY, BUNDLER]);
	const component = await componentizeWithImports(jsSource);
	const section = hashSection(jsSource);
	const all = new Uint8Array(component.length + section.length);
	all.set(component);
	all.set(section, component.length);
	return all;
}

/**
 * Returns the component that runs these files and then the plugin.
 * @param {string[]} files
 * @param {string} source
 * @param {boolean} isConnector
 * @returns {Promise<Uint8Array>}
 */
async function compilePlugin(files, source, isConnector) {
	const imports = files.map((file) => `import ${JSON.stringify(file)};`).join("\n");
	// The first call of a plugin is `configure`. A connector has several that can be the first, and its SDK knows them.
	const started = isConnector
		? "own.atStart?.(start);"
		: "export const lifecycle = { configure: (setup) => (start(), own.configure(setup)) };";
	try {
		return await compile(`${imports}
			import { start } from ${JSON.stringify(guest("start.js"))};
			import { ${isConnector ? "connector" : "lifecycle"} as own } from "./${source}";
			export * from "./${source}";
			${started}`);
	} catch (error) {
		const missing = String(error).match(/Error resolving module '([a-z][a-z0-9-]*:[^']+)'/)?.[1];
		if (missing) throw new Error(`the plugin imports an interface that needs \`import ${missing};\` in wit/world.wit`);
		if (!String(error).includes("Failed to finish JavaScript module evaluation")) throw error;
		// componentize-qjs reports only the message of an exception. A second run puts the stack into it.
		const second = compile(`${imports}
			await import("./${source}").catch((error) => {
				throw new Error(\`${THROWN}\${error}\\n\${error?.stack ?? ""}\`);
			});`);
		const report = await second.then(() => "", String);
		throw report.includes(THROWN) ? new Error(report.slice(report.indexOf(THROWN))) : error;
	}
}

/**
 * @param {string} source
 * @param {string} component
 * @returns {Promise<void>}
 */
async function build(source, component) {
	if (source === "plugin.js" && existsSync("plugin.ts")) {
		console.error("warning: plugin.js is built, and plugin.ts is not; remove plugin.js to build plugin.ts");
	}
	const plain = await bundle(`export * from "./${source}";`);
	process.stderr.write(await explain(plain.warnings, "warning"));
	if (OLD_SDK.test(plain.code)) {
		throw new Error("the project's copy of the SDK is too old; replace its files with those of `millrace plugin new`");
	}
	const globals = GLOBALS.filter(([, names]) => names.test(plain.code)).map(([file]) => file);
	const files = ["stack.js", "global.js", ...globals].map(guest);
	// The SDK replaces Math.random, of which a package may keep a reference.
	if ("millrace.js" in plain.inputs) files.push("./millrace.js");
	const isConnector = plain.exports.includes("connector") && !plain.exports.includes("lifecycle");
	writeFileSync(component, await compilePlugin(files, source, isConnector));
}

const [source = "", component = ""] = process.argv.slice(2);
try {
	await build(source, component);
} catch (error) {
	const { errors, message } = /** @type {Partial<esbuild.BuildFailure>} */ (error);
	process.stderr.write(errors ? await explain(errors, "error") : `error: ${message?.replace(/^: /, "").trim()}\n`);
	process.exitCode = 1;
}
