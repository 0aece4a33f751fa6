// Deploys and edits a connector, with a form that is made from the settings of its plugin.
//
// The broker shows a stored password as "(hidden)", and keeps it if a config comes back with that text. So the form
// shows an empty field for it, and sends the text back unless the user types another password or removes it.

import {
	Allowed,
	Button,
	Card,
	CheckField,
	clearToasts,
	Disclosure,
	done,
	Form,
	format,
	html,
	Icon,
	KeyValues,
	Loaded,
	link,
	Message,
	Notice,
	navigate,
	Page,
	path,
	rightsOn,
	SelectField,
	send,
	Text,
	TextField,
	toast,
	useGet,
	useLayoutEffect,
	useParams,
	useQuery,
	useRef,
	useRights,
	useState,
	withQuery,
	withRevision,
} from "../../ui.js";

/** @import { Config, ConnectorPlugin, Setting, Validation } from "./types.js" */
/** @typedef {[key: string, value: string]} Entry */

const [CLASS, HIDDEN] = ["connector.class", "(hidden)"];
const TRAIL = [["Connectors", link`/connectors`]];

/** The groups of the settings that all connectors have, by the patterns of their names. The first match counts. */
const GROUPS = Object.entries({
	Connector: /^(name|topics|topics\.regex|tasks\.max|connector\.class)$/,
	Grants: /^grants\./,
	Errors: /^errors\./,
	Converters: /\.converter/,
	"Limits, transforms and topics": /./,
});

/** @param {Setting} setting */
const groupOf = (setting) =>
	setting.group === "Common" ? GROUPS.find(([, names]) => names.test(setting.name))?.[0] : "own";

/** @param {{setting: Setting, value: string, isStored: boolean, error?: string, onChange: (value: string) => void}} props */
function SettingField({
	setting: { name, type, required, default_value, documentation },
	value,
	isStored,
	error,
	onChange,
}) {
	const field = {
		label: name,
		hint: type === "LIST" ? `${documentation} Separate them by commas.` : documentation,
		error,
		onChange,
	};
	if (type === "BOOLEAN") {
		const options = [
			["", default_value ? `default (${default_value})` : "not set"],
			...new Set(["true", "false", value || "true"]),
		];
		return html`<${SelectField} ...${field} value=${value} options=${options} />`;
	}
	// A field of one line would remove the line breaks of a certificate or a key.
	const isLong =
		value.includes("\n") ||
		/ssl\.?(ca|cert|certificate|key|rootcert)$|\.(pem|chain|certificates|keystore\.key|schemas)$/.test(name);
	const shape = isLong ? { rows: 2 } : type === "PASSWORD" && { type: "password", autocomplete: "new-password" };
	if (!isStored)
		return html`<${TextField} mono ...${field} ...${shape} value=${value} required=${required} placeholder=${default_value} />`;
	const toggle = html`<${CheckField} label="Remove the stored value" value=${value === ""} onChange=${(isOn) => onChange(isOn ? "" : HIDDEN)} />`;
	return html`
		<div>
			<${TextField} mono ...${field} ...${shape} value=${value === HIDDEN ? "" : value} onChange=${(text) => onChange(text || HIDDEN)}
				placeholder=${value === HIDDEN ? "Stored. Type to replace it" : ""} />
			${toggle}
		</div>`;
}

/** The keys that have no field of their own. @param {{entries: Entry[], families: Setting[], errors: Config, onChange: (entries: Entry[]) => void}} props */
function FurtherSettings({ entries, families, errors, onChange }) {
	const isSecret = (/** @type {string} */ key) =>
		families.some((it) => it.type === "PASSWORD" && key.startsWith(it.name));
	const rows = entries.map(
		([key, value], at) => html`
		<div class="connector-entry">
			<${TextField} mono label="Key ${at + 1}" value=${key} suggestions=${families.map((it) => it.name)}
				onChange=${(text) => onChange(entries.with(at, [text, value]))} />
			<${TextField} mono label="Value ${at + 1}" value=${value} ...${value.includes("\n") ? { rows: 3 } : { type: isSecret(key) ? "password" : "text" }}
				onChange=${(text) => onChange(entries.with(at, [key, text]))} />
			<${Button} kind="quiet" icon="trash" label="Remove setting ${at + 1}" onClick=${() => onChange(entries.toSpliced(at, 1))} />
		</div>`,
	);
	const help = families.map((it) => [`${it.name}*`, html`<${Message} value=${it.documentation} />`]);
	return html`
		<${Card} title="Further settings" about="Keys that you name yourself, such as headers and the configs of transforms."
			actions=${html`<${Button} icon="plus" onClick=${() => onChange([...entries, ["", ""]])}>Add a setting<//>`}>
			${families.map((it) => errors[it.name] && html`<${Notice} tone="bad">${errors[it.name]}<//>`)}
			${rows}
			<${Disclosure} title="Which keys exist"><${KeyValues} entries=${help} /><//>
		<//>`;
}

/** Returns the broker's objections by the names of the settings, and shows its warnings. @param {Config} config @returns {Promise<Config>} */
async function validate(config) {
	/** @type {Validation} */
	const checked = await send("PUT", path`/connector-plugins/${config[CLASS] ?? ""}/config/validate`, config);
	for (const warning of checked.warnings ?? []) toast(format.sentence(warning), "warn");
	// This route takes the placeholder of a password for the password.
	const refused = checked.configs
		.map((it) => it.value)
		.filter(({ name, errors }) => errors.length > 0 && config[name] !== HIDDEN);
	return Object.fromEntries(refused.map(({ name, errors }) => [name, errors.join("; ")]));
}

/** An empty field is not set, unless the stored value is empty. @param {Config} values @param {Entry[]} entries @param {Config} stored */
function configOf(values, entries, stored) {
	const further = entries
		.filter(([key, value]) => key || value)
		.map(([key, value]) => /** @type {Entry} */ ([key.trim(), value]));
	const all = [...Object.entries(values).filter(([key, value]) => value !== "" || stored[key] === ""), ...further];
	const wrong = all.find(([key], at) => !key || all.findIndex(([other]) => other === key) < at);
	if (wrong) throw new Error(wrong[0] ? `the setting ${wrong[0]} is given twice` : "a further setting has no key");
	return Object.fromEntries(all);
}

/** @param {Config} config @param {boolean} isNew @param {string} [expect] */
async function store(config, isNew, expect) {
	const name = config.name?.trim() ?? "";
	if (isNew) await send("POST", "/connectors", { name, config: { ...config, name } });
	else await send("PUT", withQuery(path`/connectors/${config.name ?? ""}/config`, { expect }), config);
	navigate(link`/connectors/${name}`);
	done(isNew ? "The connector is deployed." : "The config is saved.");
}

/** @param {{settings: Setting[], stored: Config, isNew: boolean, revision?: string}} props */
function ConfigForm({ settings, stored, isNew, revision }) {
	const fields = settings.filter((it) => !it.name.endsWith("."));
	const hasField = (/** @type {Entry} */ [key]) => fields.some((it) => it.name === key);
	const [values, setValues] = useState(() => Object.fromEntries(Object.entries(stored).filter(hasField)));
	const [entries, setEntries] = useState(() => Object.entries(stored).filter((entry) => !hasField(entry)));
	const [errors, setErrors] = useState(/** @type {Config} */ ({}));
	useLayoutEffect(
		() => /** @type {HTMLElement | null} */ (document.querySelector("[aria-invalid=true]"))?.focus(),
		[errors],
	);
	// A refusal is out of date when a setting changes.
	useLayoutEffect(clearToasts, [values, entries]);
	async function check() {
		const config = configOf(values, entries, stored);
		const isRefused = isNew && config.name && !(await rightsOn("connector", config.name.trim())).includes("create");
		const found = isRefused ? { name: "you lack CREATE on a connector with this name" } : await validate(config);
		setErrors(found);
		if (Object.keys(found).length > 0)
			throw new Error(`the broker refuses these settings: ${Object.keys(found).join(", ")}`);
		return config;
	}
	const grid = (/** @type {Setting[]} */ some) => html`
		<div class="fields">
			${some.map((it) =>
				it.name === "name" && !isNew
					? html`<${TextField} mono readonly label="name" value=${values.name} hint="A connector keeps its name." />`
					: html`<${SettingField} key=${it.name} setting=${it} value=${values[it.name] ?? ""} isStored=${stored[it.name] === HIDDEN}
						error=${errors[it.name]} onChange=${(value) => setValues((old) => ({ ...old, [it.name]: value }))} />`,
			)}
		</div>`;
	const of = (/** @type {string} */ group) => fields.filter((it) => groupOf(it) === group);
	const folded = GROUPS.slice(2).map(([title]) => {
		const isOpen = of(title).some((it) => it.name in stored || it.name in errors);
		return html`<${Disclosure} title=${title} open=${isOpen || undefined}>${grid(of(title))}<//>`;
	});
	const actions = html`
		<${Button} kind="quiet" href=${isNew ? link`/connectors` : link`/connectors/${stored.name ?? ""}`}>Cancel<//>
		<${Button} icon="check" onClick=${() => check().then(() => toast("The broker accepts this config."))}>Validate<//>`;
	return html`
		<${Form} submit=${isNew ? "Deploy" : "Save"} actions=${actions} onSubmit=${async () => store(await check(), isNew, revision)}>
			<${Card} title="Connector">${grid(of("Connector"))}<//>
			<${Card} title="Settings of the plugin" about="A value can refer to a secret of the node, as in \${env:NAME} or \${file:/path:key}.">${grid(of("own"))}<//>
			<${Card} title="Grants" about="A connector reaches no address, directory or variable that is not listed here.">${grid(of("Grants"))}<//>
			<${Card} title="Advanced">${folded}<//>
			<${FurtherSettings} entries=${entries} errors=${errors} families=${settings.filter((it) => it.name.endsWith("."))} onChange=${setEntries} />
		<//>`;
}

/** @param {{stored: Config, isNew: boolean, revision?: string}} props */
function PluginForm({ stored, isNew, revision }) {
	/** @type {Query<Setting[]>} */
	const query = useGet(path`/connector-plugins/${stored[CLASS] ?? ""}/config`);
	// The mirror has a setting of its own with the name of a common one.
	const unique = (/** @type {Setting[]} */ all) => [...new Map(all.map((it) => [it.name, it])).values()];
	return html`<${Loaded} query=${query}>${(all) => html`<${ConfigForm} settings=${unique(all)} stored=${stored} isNew=${isNew} revision=${revision} />`}<//>`;
}

/** @param {ConnectorPlugin[]} plugins */
function choices(plugins) {
	const latest = [...new Map(plugins.map((it) => [it.class, it])).values()];
	const choice = (/** @type {ConnectorPlugin} */ it) => html`
		<a class="card" href=${withQuery(link`/connectors/~new`, { plugin: it.class })}>
			<span class="tile"><${Icon} name=${it.type === "sink" ? "upload" : "download"} /></span>
			<span class="grow"><strong><${Text} value=${it.class} /></strong> <span class="muted"><${Text} value=${it.version} /></span></span>
		</a>`;
	return Object.entries({ source: "Sources write to topics", sink: "Sinks read from topics" }).map(
		([type, title]) =>
			html`<h2>${title}</h2><div class="connector-plugins">${latest.filter((it) => it.type === type).map(choice)}</div>`,
	);
}

export function DeployPage() {
	const { plugin } = useParams();
	const plugins = useGet(plugin ? null : "/connector-plugins");
	if (!plugin) {
		return html`<${Page} key="choice" title="Deploy a connector" trail=${TRAIL} about="Choose its plugin."><${Loaded} query=${plugins}>${choices}<//><//>`;
	}
	return html`
		<${Page} key=${plugin} title=${`Deploy ${plugin}`} trail=${[...TRAIL, ["Plugins", link`/connectors/~new`]]}>
			<${PluginForm} isNew stored=${{ [CLASS]: plugin }} />
		<//>`;
}

/** @param {{name: string}} props */
export function EditPage({ name }) {
	const may = useRights("connector", name);
	const url = may("alter-configs") ? path`/connectors/${name}/config` : null;
	// A refresh must neither replace what the user has typed, nor give it the revision of another config.
	const loaded = useRef(new Map()).current;
	const config = useQuery(url, async (signal) => {
		if (!loaded.has(url)) loaded.set(url, await withRevision("GET", url ?? "", signal));
		return loaded.get(url);
	});
	return html`
		<${Page} title="Edit the config" trail=${[...TRAIL, [name, link`/connectors/${name}`]]}
			about="Saving restarts the tasks, and makes you the owner. If a file describes this connector, change that too.">
			<${Allowed} may=${may} needs="alter-configs">
				<${Loaded} query=${config}>${({ text, revision }) => html`<${PluginForm} stored=${JSON.parse(text)} revision=${revision} />`}<//>
			<//>
		<//>`;
}
