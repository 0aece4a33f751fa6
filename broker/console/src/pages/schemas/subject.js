// One subject: its versions, their differences, and its level of compatibility.

import {
	Allowed,
	Badge,
	Button,
	Card,
	Code,
	confirmChange,
	Diff,
	done,
	Empty,
	ErrorNotice,
	Form,
	get,
	html,
	JsonView,
	KeyValues,
	Loaded,
	link,
	NameLink,
	Notice,
	navigate,
	Page,
	SelectField,
	send,
	setParams,
	stringifyJson,
	Table,
	Tabs,
	Text,
	Time,
	useParams,
	useQuery,
	useRights,
	useState,
	withQuery,
} from "../../ui.js";
import { FORMATS, segment, statusUrl, TRAIL, textOf, versionLink, versionOf } from "./registry.js";
import { TypedTopics, UntypedTopics } from "./topics.js";

/** @import { Reference, SubjectStatus, Version } from "./types.js" */
/** @typedef {{subject: string, numbers: number[], status: SubjectStatus, may: May}} Subject The numbers of deleted versions are negative. */

/** @type {Record<string, string>} */
const LEVELS = {
	BACKWARD: "A new schema must read the values of the latest version. Upgrade consumers first.",
	BACKWARD_TRANSITIVE: "A new schema must read the values of all versions. Upgrade consumers first.",
	FORWARD: "The latest version must read the values of a new schema. Upgrade producers first.",
	FORWARD_TRANSITIVE: "All versions must read the values of a new schema. Upgrade producers first.",
	FULL: "A new schema and the latest version must read each other's values.",
	FULL_TRANSITIVE: "A new schema and all versions must read each other's values.",
	NONE: "Any schema is accepted, so consumers may fail to read records.",
};

/** @param {number[]} numbers */
const optionsOf = (numbers) =>
	numbers.toReversed().map((it) => [String(Math.abs(it)), `Version ${Math.abs(it)}${it < 0 ? " (deleted)" : ""}`]);

/** Returns the version of a parameter, or the latest one. @param {number[]} numbers @param {string} [wanted] */
const chosen = (numbers, wanted) => Number(wanted) || Math.abs(numbers.findLast((it) => it > 0) ?? numbers.at(-1) ?? 0);

/** Deletes a version, or without one the subject. @param {Subject} of @param {boolean} permanent @param {number} [version] */
function remove({ subject, numbers, status }, permanent, version) {
	const what = version ? `version ${version}` : "the subject";
	const effect = permanent
		? `This removes ${what} of ${subject}. Records with its ids cannot be read any more, unless another subject has the same schemas.`
		: `This hides ${version ? what : "all versions"} of ${subject}. Records can still be read by their ids.`;
	confirmChange({
		title: `Delete ${what}${permanent ? " permanently" : ""}`,
		effect: html`<p><${Text} value=${effect} /></p><${TypedTopics} status=${status} version=${version} permanent=${permanent} />`,
		name: subject,
		submit: "Delete",
		async run() {
			await send(
				"DELETE",
				withQuery(`/subjects/${segment(subject)}${version ? `/versions/${version}` : ""}`, {
					permanent,
					expect: status.revision,
				}),
			);
			if (permanent || !version) navigate(version && numbers.length > 1 ? link`/schemas/${subject}` : link`/schemas`);
			done(`Deleted ${what}.`);
		},
	});
}

/** @param {{title: string, references: Omit<Reference, "name">[]}} props */
function References({ title, references }) {
	/** @type {(Column<Omit<Reference, "name"> & {name?: string}> | false)[]} */
	const columns = [
		{
			title: "Subject",
			cell: (it) => html`<${NameLink} href=${versionLink(it.subject, it.version)} name=${it.subject} />`,
		},
		references.some((it) => "name" in it) && { title: "Name", cell: (it) => html`<${Text} mono value=${it.name} />` },
		{ title: "Version", kind: "number", cell: (it) => it.version },
	];
	return (
		references.length > 0 &&
		html`<${Card} title=${title} flush><${Table} label=${title} columns=${columns} rows=${references} /><//>`
	);
}

/** Returns the versions that refer to one. A reference without a context is in that of its schema. @param {Version} version @param {AbortSignal} signal */
async function referrersOf({ subject, version }, signal) {
	/** @type {number[]} */
	const ids = await get(`/subjects/${segment(subject)}/versions/${version}/referencedby?limit=50`, { signal });
	const usesOf = (/** @type {number} */ id) => get(withQuery(`/schemas/ids/${id}/versions`, { subject }), { signal });
	return /** @type {Reference[]} */ ((await Promise.all(ids.map(usesOf))).flat());
}

/** @param {{of: Subject, version: Version}} props */
function VersionView({ of, version }) {
	const { subject, schema, schemaType, deleted, metadata, ruleSet } = version;
	const referrers = useQuery(`${subject} ${version.version}`, (signal) => referrersOf(version, signal));
	const context = /^:\.[^:]*:/.exec(subject)?.[0] ?? "";
	const references = (version.references ?? []).map((it) => ({
		...it,
		subject: it.subject.startsWith(":.") ? it.subject : context + it.subject,
	}));
	const json = (/** @type {unknown} */ value) => html`<${JsonView} inline max=${5000} text=${stringifyJson(value)} />`;
	const facts = [
		["Format", FORMATS[schemaType]],
		["Id", version.id],
		["GUID", html`<${Text} mono value=${version.guid} />`],
		["Registered", html`<${Time} value=${version.ts} />`],
		!!metadata && ["Metadata", json(metadata)],
		!!ruleSet && ["Rules", json(ruleSet)],
	];
	const actions =
		of.may("delete") &&
		html`
		<${Button} kind="quiet" icon="trash" onClick=${() => remove(of, deleted, version.version)}>Delete this version${deleted && " permanently"}<//>`;
	return html`
		${deleted && html`<${Notice} tone="warn">This version is deleted. Records with its id can still be read.<//>`}
		<div class="split">
			<${Card} title="Version ${version.version}" actions=${actions} flush>
				<${schemaType === "PROTOBUF" ? Code : JsonView} text=${schema} />
			<//>
			<div class="stack">
				<${Card} title="Details"><${KeyValues} entries=${facts} /><//>
				<${References} title="Refers to" references=${references} />
				<${References} title="Used by" references=${referrers.data ?? []} />
				<${ErrorNotice} title="The schemas that use it are not known" error=${referrers.error} />
			</div>
		</div>`;
}

/** @param {Subject} of */
function Versions(of) {
	const number = chosen(of.numbers, useParams().version);
	const query = useQuery(`${of.subject} ${number}`, (signal) => versionOf(of.subject, number, signal), { keep: true });
	return html`
		<div class="row">
			<${SelectField} inline label="Show" value=${String(number)} options=${optionsOf(of.numbers)} onChange=${(version) => setParams({ version })} />
		</div>
		<${Loaded} query=${query}>${(version) => html`<${VersionView} of=${of} version=${version} />`}<//>`;
}

/** Returns a version as text, with the other parts that can differ. @param {Version} version */
function described(version) {
	const { references = [], metadata, ruleSet } = version;
	const rest = Object.entries({ metadata, rules: ruleSet }).flatMap(([name, it]) =>
		it ? [`${name}: ${stringifyJson(it)}`] : [],
	);
	const uses = references.map((it) => `reference ${it.name}: ${it.subject}, version ${it.version}`);
	return [textOf(version).trimEnd(), ...uses, ...rest].join("\n");
}

/** @param {Subject} of */
function Differences({ subject, numbers }) {
	const params = useParams();
	const to = chosen(numbers, params.to);
	const from = Number(params.from) || (numbers.map(Math.abs).findLast((it) => it < to) ?? to);
	const load = (/** @type {AbortSignal} */ signal) =>
		Promise.all([from, to].map((it) => versionOf(subject, it, signal).then(described)));
	const texts = useQuery(`${subject} ${from} ${to}`, load, { keep: true });
	const select = (/** @type {string} */ label, /** @type {string} */ key, /** @type {number} */ value) => html`
		<${SelectField} inline label=${label} value=${String(value)} options=${optionsOf(numbers)} onChange=${(it) => setParams({ from, to, [key]: it })} />`;
	if (numbers.length < 2) {
		return html`<${Empty} icon="schema" title="There is only one version">Register another one to see what changes.<//>`;
	}
	return html`
		<div class="row">${select("From", "from", from)}${select("To", "to", to)}</div>
		<${Loaded} query=${texts}>${([before, after]) => html`<${Diff} before=${before} after=${after} />`}<//>`;
}

/** @param {Subject & {level: string}} props */
function Compatibility({ subject, level, status, may }) {
	// The page is loaded again from time to time, and a choice belongs to the revision at which it was made.
	const [choice, setChoice] = useState(/** @type {{level: string, expect: string} | null} */ (null));
	const wanted = choice?.level ?? level;
	const setWanted = (/** @type {string} */ level) => setChoice({ level, expect: status.revision });
	async function save() {
		const url = withQuery(`/config/${segment(subject)}`, { expect: choice?.expect });
		await send("PUT", url, { compatibility: wanted }).finally(() => setChoice(null));
		done(`The level is ${wanted}.`);
	}
	const field = html`
		<div class="fields">
			<${SelectField} label="Level" value=${wanted} options=${Object.keys(LEVELS)} hint=${LEVELS[wanted]} disabled=${!may("alter-configs")} onChange=${setWanted} />
		</div>`;
	return html`
		<${Card} title="Compatibility" about="The registry refuses a new version that breaks this rule. A subject without a level has that of its context.">
			${may("alter-configs") ? html`<${Form} submit="Save" disabled=${wanted === level} onSubmit=${save}>${field}<//>` : field}
		<//>`;
}

/** @param {string} subject @param {May} may @param {AbortSignal} signal */
async function loadSubject(subject, may, signal) {
	// The revision comes first, so that it is not newer than what the page shows.
	/** @type {SubjectStatus} */
	const status = await get(statusUrl(subject), { signal });
	/** @type {number[]} */
	const numbers = await get(`/subjects/${segment(subject)}/versions?deletedAsNegative=true`, { signal });
	/** @type {{compatibilityLevel?: string}} */
	const config = may("describe-configs")
		? await get(`/config/${segment(subject)}?defaultToGlobal=true`, { signal })
		: {};
	return { status, numbers: numbers.toSorted((a, b) => Math.abs(a) - Math.abs(b)), level: config.compatibilityLevel };
}

/** @param {{subject: string}} props */
export function SubjectPage({ subject }) {
	const may = useRights("subject", subject);
	const query = useQuery(may("describe") ? subject : null, (signal) => loadSubject(subject, may, signal), {
		every: 10_000,
	});
	const { status, level, numbers = [] } = query.data ?? {};
	const of = status && { subject, numbers, status, may };
	const isDeleted = numbers.every((it) => it < 0);
	const readable = (/** @type {typeof Versions} */ view) => () =>
		html`<${Allowed} may=${may} needs="read"><${view} ...${of} /><//>`;
	const tabs = [
		{ id: "versions", title: "Versions", count: numbers.length, view: readable(Versions) },
		{ id: "differences", title: "Differences", view: readable(Differences) },
		!!level && {
			id: "compatibility",
			title: "Compatibility",
			view: () => html`<${Compatibility} level=${level} ...${of} />`,
		},
	];
	const badges =
		of && (isDeleted ? html`<${Badge} tone="warn">Deleted<//>` : level && html`<${Badge} tone="accent">${level}<//>`);
	const actions =
		of &&
		html`
		${may("delete") && html`<${Button} icon="trash" onClick=${() => remove(of, isDeleted)}>${isDeleted ? "Delete permanently" : "Delete"}<//>`}
		${may("write") && html`<${Button} kind="primary" icon="plus" href=${link`/schemas/${subject}/new`}>New version<//>`}`;
	return html`
		<${Page} title=${subject} trail=${TRAIL} badges=${badges} actions=${actions}>
			${!isDeleted && html`<${UntypedTopics} subject=${subject} topics=${status?.topics} />`}
			<${Allowed} may=${may} needs="describe"><${Loaded} query=${query}>${() => html`<${Tabs} tabs=${tabs} />`}<//><//>
		<//>`;
}
