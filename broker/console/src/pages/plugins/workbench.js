// The workbench: the file of a topic beside what its plugins make of stored records.

import * as ui from "../../ui.js";
import { PlanDialog } from "./commands.js";
import { QueryTrial } from "./query.js";
import { AddDialog } from "./snippets.js";
import { pageOf, topicOfFile, useAttachments } from "./status.js";
import { Results, Source, useTrial } from "./trial.js";

/** @import { Attachment, Bundle, Draft, Refusal } from "./types.js" */

const { Button, html, link, Notice, path, send } = ui;

/** Returns the place of the record that halts a plugin, if there is one. @param {string} topic @param {Attachment[]} plugins @param {AbortSignal} signal */
async function haltingRecord(topic, plugins, signal) {
	const halted = plugins.find((it) => it.halted);
	if (halted?.info.follow?.query) return {};
	// The offsets of an internal topic are not those of the topic.
	if (halted?.topic !== topic) return halted ? { pipeline: halted.name } : {};
	showPlugin(halted.position);
	/** @type {{refusals: Refusal[]}} */
	const { refusals } = await ui.get(path`/v1/topics/${topic}/refusals`, { signal });
	const stops = refusals.filter((it) => /halted|batch-refused/.test(it.effect) && it.offset !== undefined);
	const own = stops.findLast((it) => it.plugin === halted.info.plugin) ?? stops.at(-1);
	const pipeline = halted.info.follow && halted.name;
	return own ? { from: "offset", partition: own.partition, offset: own.offset, pipeline } : {};
}

/** @param {string} topic @param {Bundle} bundle @param {() => void} onApplied */
function showPlan(topic, bundle, onApplied) {
	async function run(/** @type {Plan} */ { version, hazards = [] }) {
		const request = { ...bundle, expect: version, allow_removal: hazards.some(({ omitted }) => omitted) };
		/** @type {Plan} */
		const { warnings } = await send("POST", "/v1/apply", request);
		onApplied();
		ui.navigate(pageOf(topic));
		ui.done("The file is applied.", warnings);
	}
	ui.openDialog(html`
		<${PlanDialog} title="The plan for ${topic}" topic=${topic} submit="Apply" run=${run} plan=${(signal) => send("POST", "/v1/plan", bundle, { signal })}
			effect="If you keep this file under version control, change it there too, or its next apply undoes this." />`);
}

/** @param {{draft: Draft, inForce: string}} props */
const Outdated = ({ draft, inForce }) => html`
	<${Notice} tone="warn" title="The topic has changed since you began this draft">
		<${ui.Disclosure} title="Applying the draft may undo these changes"><${ui.Diff} before=${draft.base} after=${inForce} /><//>
	<//>`;

/**
 * Offers to create the outputs and dead-letter topics that the file lacks, and lists the chosen ones.
 * @param {{problems?: FileProblem[], creates: string[], onChange: (creates: string[]) => void}} props
 */
function NewTopics({ problems = [], creates, onChange }) {
	const missing = problems.flatMap((problem) => problem.missing_topic ?? []);
	const box = (/** @type {string} */ name) => html`
		<${ui.CheckField} key=${name} label="Also create the topic ${name}" value=${creates.includes(name)}
			onChange=${(isOn) => onChange(isOn ? [...creates, name] : creates.filter((it) => it !== name))} />`;
	return [...new Set([...creates, ...missing])].map(box);
}

/** Scrolls the editor to a plugin, once its text is drawn. -1 is the last. @param {number} position */
const showPlugin = (position) =>
	requestAnimationFrame(() => {
		const area = /** @type {HTMLTextAreaElement | null} */ (document.querySelector(".workbench textarea"));
		const lines = area?.value.split("\n") ?? [];
		const line = lines.flatMap((text, at) => (text === "[[plugin]]" ? at : [])).at(position) ?? 0;
		area?.scrollTo(0, (area.scrollHeight * (line - 1)) / lines.length);
	});

/** @param {{file: string, text: string, inForce: string, onDiscard: () => void}} props */
function Tools({ file, text, inForce, onDiscard }) {
	const effect = html`<${ui.Diff} before=${inForce} after=${text} />`;
	const discard = () => ui.confirmChange({ title: "Discard the draft", effect, submit: "Discard", run: onDiscard });
	return html`
		${text !== inForce && html`<${Button} kind="quiet" onClick=${discard}>Discard<//>`}
		<${ui.CopyButton} text=${text} label="Copy the file" />
		<${Button} kind="quiet" icon="download" label="Download the file" onClick=${() => ui.download(file, text)} />`;
}

/** @param {{topic: string, bundle: Bundle, plugins: Attachment[], may: May}} props */
function Workbench({ topic, bundle, plugins, may }) {
	const { file = "", text: inForce = "" } = bundle.files[0] ?? {};
	/** @type {[Draft | null, (draft: Draft | null) => void]} */
	const [draft, setDraft] = ui.useDraft(topic);
	const { text = inForce, creates = [] } = draft ?? {};
	const edit = (/** @type {string} */ text) => setDraft(text === inForce ? null : { base: inForce, ...draft, text });
	const others = creates.map((name) => ({ file: `new-${name}.toml`, text: `[topic]\nname = "${name}"\n` }));
	const withText = (/** @type {string} */ text) => ({
		...bundle,
		files: [{ file, text }, ...others],
		only_topic: topic,
		create_only: creates,
	});
	const [mayTry, { from }] = [may("alter-configs") && may("read"), ui.useParams()];
	const start = ui.useQuery(mayTry && !from ? "start" : null, async (signal) => {
		ui.setParams(await haltingRecord(topic, plugins, signal));
		return true;
	});
	const settled = ui.useDebounced(text, 400);
	const trial = useTrial(topic, mayTry && (from || !start.loading) ? withText(settled) : null);
	function onAdd(/** @type {string} */ snippet, /** @type {string} */ pipeline) {
		edit(`${text.trimEnd()}\n\n${snippet}`);
		ui.setParams({ pipeline });
		showPlugin(-1);
	}
	const values = trial.data?.records.map((it) => it.stored.value.text) ?? [];
	const add = () =>
		ui.openDialog(html`<${AddDialog} isView=${/^kind = "view"/m.test(inForce)} values=${values} onAdd=${onAdd} />`);
	const tools = html`<${Tools} file=${file} text=${text} inForce=${inForce} onDiscard=${() => setDraft(null)} />`;
	const marks = trial.error?.problems.map((it) => (it.file === file ? it : { ...it, line: 0 }));
	const plan = () => showPlan(topic, withText(text), () => setDraft(null));
	const isValid = !trial.loading && !trial.error;
	const queryBundle = isValid ? { ...bundle, files: [{ file, text: settled }] } : null;
	const hasOnlyQuery = trial.data?.has_query && trial.data.pipelines.length === 0;
	const results = mayTry
		? html`
			${!hasOnlyQuery && html`<${Source} plugins=${plugins} trial=${trial} />`}
			<${Results} trial=${trial} plugins=${plugins} isStale=${settled !== text} />
			${trial.data?.has_query && html`<${QueryTrial} topic=${topic} plugins=${plugins} bundle=${queryBundle} />`}`
		: html`<${ui.Empty} icon="lock" title="You may not try this file">A trial needs READ and ALTER_CONFIGS on the topic. You can edit and copy the file.<//>`;
	return html`
		${draft && draft.base !== inForce && html`<${Outdated} draft=${draft} inForce=${inForce} />`}
		<div class="workbench">
			<${ui.Card} title=${html`<${ui.Text} value=${file} /> ${draft && html`<${ui.Badge} tone="warn">Draft<//>`}`} actions=${tools}>
				<${ui.Editor} label="Topic file" value=${text} onChange=${edit} marks=${marks} rows=${14} maxRows=${24} />
				${draft && html`<${NewTopics} problems=${trial.error?.problems} creates=${creates} onChange=${(creates) => setDraft({ ...draft, creates })} />`}
				<div class="row">
					<${Button} icon="plus" onClick=${add}>Add a plugin<//>
					<span class="grow" />
					${may("alter-configs") && html`<${Button} kind="primary" disabled=${!draft} onClick=${plan}>Show the plan<//>`}
				</div>
			<//>
			<section class="stack" aria-label="Results">${results}</section>
		</div>`;
}

/** @param {{topic: string}} props */
export function WorkbenchPage({ topic: given }) {
	const topic = topicOfFile(given);
	const may = ui.useRights("topic", topic);
	const list = useAttachments(may("describe-configs") ? { topic } : null);
	/** @type {Query<{bundle: Bundle}>} */
	const file = ui.useGet(may("describe-configs") ? path`/v1/topics/${topic}/file` : null, { every: 5000 });
	const view = () =>
		html`<${Workbench} topic=${topic} bundle=${file.data?.bundle} plugins=${list.data?.rows} may=${may} />`;
	const trail = [
		["Plugins", link`/plugins`],
		[topic, pageOf(topic)],
	];
	return html`
		<${ui.Page} title="Workbench" trail=${trail} about="Edit the file, and see what its plugins make of stored records. Nothing changes until you apply it.">
			<${ui.Allowed} may=${may} needs="describe-configs">
				<${ui.Loaded} query=${file.data ? list : file}>${view}<//>
			<//>
		<//>`;
}
