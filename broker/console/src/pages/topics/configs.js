import { Badge, Button, format, html, List, loadStyles, Message, Text, useLocalList } from "../../ui.js";

/** @import { Config } from "./types.js" */

await loadStyles(import.meta.resolve("./topics.css"));

const SOURCES = {
	own: "Set here",
	broker: "Of the broker",
	cluster: "Of the cluster",
	"node-file": "Of the node file",
};

/** Returns a time or a size with its unit, and false for any other value. @param {string} name @param {string | null} value */
export function withUnit(name, value) {
	const unit = /\.ms$/.test(name) ? format.duration : /\.bytes$/.test(name) && format.bytes;
	return unit && /^\d{1,15}$/.test(value ?? "") && unit(Number(value));
}

/** Shows a value, and a time or size also in its unit. @param {string} name @param {string | null} value */
function valueView(name, value) {
	const plain = withUnit(name, value) && `(${withUnit(name, value)})`;
	return html`<div class=${plain ? "nowrap" : undefined}><${Text} mono value=${value || "–"} /> <span class="muted">${plain}</span></div>`;
}

/** The configs of a topic, a queue or a broker, its own first. @param {{label: string, configs: Config[], edit?: (config: Config) => void}} props */
export function Configs({ label, configs, edit }) {
	const rank = (/** @type {Config} */ it) => Number(it.source === "own") + Number(it.source !== "default");
	const sorted = configs.toSorted((a, b) => rank(b) - rank(a));
	/** @type {(Column<Config> | false)[]} */
	const columns = [
		{
			title: "Name",
			cell: (it) => html`
				<div class="config-name">
					<div class="row">
						<strong><${Text} value=${it.name} /></strong>
						${it.source !== "default" && html`<${Badge} tone=${it.source === "own" ? "accent" : "neutral"}>${SOURCES[it.source]}<//>`}
					</div>
					<p class="muted"><${Message} value=${it.description} /></p>
				</div>`,
		},
		{ title: "Value", cell: (it) => valueView(it.name, it.value) },
		{ title: "Default", cell: (it) => html`<div class="muted">${valueView(it.name, it.default)}</div>` },
		!!edit && {
			title: "Actions",
			kind: "actions",
			cell: (it) => html`<${Button} kind="quiet" icon="edit" label="Edit ${it.name}" onClick=${() => edit(it)} />`,
		},
	];
	return html`<${List} label=${label} list=${useLocalList(sorted, (it) => it.name)} columns=${columns} rowKey=${(it) => it.name} />`;
}
