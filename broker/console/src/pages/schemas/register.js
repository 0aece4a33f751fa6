// Registers a schema. The registry checks it first, and the user sees what changes.

import {
	Allowed,
	Button,
	Card,
	confirmChange,
	Diff,
	done,
	Editor,
	Form,
	get,
	html,
	indentJson,
	Loaded,
	link,
	Notice,
	navigate,
	Page,
	rightsOn,
	SelectField,
	send,
	TextField,
	useFields,
	useQuery,
	useRights,
	useState,
	withQuery,
} from "../../ui.js";
import { FORMATS, latestOf, segment, statusUrl, TRAIL, textOf, versionLink } from "./registry.js";
import { UntypedTopics } from "./topics.js";

/** @import { Reference, RegistrationPlan, SubjectStatus, Version } from "./types.js" */
/** @typedef {{schemaType: string, schema: string, references: Reference[]}} Registration */

/** @type {Record<string, string>} */
const EXAMPLES = {
	AVRO: '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}',
	PROTOBUF: 'syntax = "proto3";\nmessage Order { int64 id = 1; }',
	JSON: '{"type": "object", "properties": {"id": {"type": "integer"}}}',
};

/** @param {{value: Reference[], onChange: (value: Reference[]) => void}} props */
function ReferenceFields({ value, onChange }) {
	const rows = value.map((reference, at) => {
		const field = (/** @type {keyof Reference} */ key) => ({
			required: true,
			value: String(reference[key]),
			onChange: (/** @type {string} */ text) => onChange(value.with(at, { ...reference, [key]: text })),
		});
		return html`
			<div class="row bottom">
				<div class="grow"><${TextField} mono label="Name of reference ${at + 1}" ...${field("name")} /></div>
				<div class="grow"><${TextField} mono label="Its subject" ...${field("subject")} /></div>
				<div class="grow"><${TextField} mono label="Its version" type="number" min="1" ...${field("version")} /></div>
				<${Button} kind="quiet" icon="trash" label="Remove reference ${at + 1}" onClick=${() => onChange(value.toSpliced(at, 1))} />
			</div>`;
	});
	const add = () => onChange([...value, { name: "", subject: "", version: 1 }]);
	return html`${rows}<div class="row"><${Button} icon="plus" onClick=${add}>Add a reference<//></div>`;
}

/** @param {string} subject @param {Registration} body @param {SubjectStatus} status @param {Version} [latest] */
function review(subject, body, status, latest) {
	const [verdict, text] = [
		latest ? `is compatible, and follows version ${latest.version} of` : "is valid, and begins",
		body.schema,
	];
	confirmChange({
		title: "Register the schema",
		danger: false,
		effect: html`
			<${Notice} tone="good">${`The schema ${verdict} the subject ${subject}.`}<//>
			<${UntypedTopics} subject=${subject} topics=${status.topics} />
			${latest && html`<${Diff} before=${textOf(latest)} after=${body.schemaType === "PROTOBUF" ? text : indentJson(text)} />`}`,
		submit: "Register",
		async run() {
			const url = withQuery(`/subjects/${segment(subject)}/versions`, { expect: status.revision });
			/** @type {Version} */
			const { version, id } = await send("POST", url, body);
			navigate(versionLink(subject, version));
			done(`The schema is version ${version}, with the id ${id}.`);
		},
	});
}

/** @param {{fixed?: string, latest?: Version}} props */
function SchemaForm({ fixed, latest }) {
	const [{ subject, ...body }, bind] = useFields({
		subject: fixed ?? "",
		schemaType: latest?.schemaType ?? "AVRO",
		schema: latest ? textOf(latest) : "",
		references: latest?.references ?? [],
	});
	const [marks, setMarks] = useState(/** @type {{reason: string, line: number}[]} */ ([]));
	async function check() {
		if (!(await rightsOn("subject", subject)).includes("write"))
			throw new Error(`you lack WRITE on the subject ${subject}`);
		const registration = { ...body, references: body.references.map((it) => ({ ...it, version: Number(it.version) })) };
		// The revision comes first, so that it is not newer than what the review shows.
		/** @type {SubjectStatus} */
		const status = await get(statusUrl(subject));
		/** @type {RegistrationPlan} */
		const plan = await send("POST", `${statusUrl(subject)}/plan`, registration);
		setMarks(plan.objections.map((reason) => ({ reason, line: plan.line ?? 0 })));
		if (plan.objections.length > 0)
			throw new Error("the registry would refuse this schema; the reason is below the editor");
		if (plan.existing !== null)
			throw new Error(`this is already version ${plan.existing} of ${subject}, so registering it would change nothing`);
		review(subject, registration, status, await latestOf(subject));
	}
	return html`
		<${Form} submit="Check" onSubmit=${check} actions=${html`<${Button} kind="quiet" href=${fixed ? link`/schemas/${fixed}` : link`/schemas`}>Cancel<//>`}>
			<${Card}>
				<div class="fields">
					<${TextField} mono required label="Subject" readonly=${!!fixed} hint="The values of the topic orders have the subject orders-value." ...${bind("subject")} />
					<${SelectField} label="Format" options=${Object.entries(FORMATS)} ...${bind("schemaType")} />
				</div>
				<${Editor} required label="Schema" rows=${14} maxRows=${22} marks=${marks} placeholder=${EXAMPLES[body.schemaType]} ...${bind("schema")} />
				<${ReferenceFields} ...${bind("references")} />
			<//>
		<//>`;
}

/** With a subject, the form begins with its latest version. @param {{subject?: string}} props */
export function RegisterPage({ subject }) {
	const may = useRights("subject", subject ?? null);
	const query = useQuery(subject ?? null, async (signal) => ({ latest: await latestOf(subject ?? "", signal) }));
	const about = "Nothing is registered before you have seen the result of the check.";
	if (subject === undefined)
		return html`<${Page} title="Register a schema" trail=${TRAIL} about=${about}><${SchemaForm} /><//>`;
	return html`
		<${Page} title="New version" trail=${[...TRAIL, [subject, link`/schemas/${subject}`]]} about=${about}>
			<${Allowed} may=${may} needs="write">
				<${Loaded} query=${query}>${({ latest }) => html`<${SchemaForm} fixed=${subject} latest=${latest} />`}<//>
			<//>
		<//>`;
}
