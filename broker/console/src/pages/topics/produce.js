import {
	Button,
	CheckField,
	done,
	Editor,
	FormDialog,
	html,
	path,
	Segments,
	SelectField,
	send,
	TextField,
	useFields,
} from "../../ui.js";
import { UnusedSchema } from "../schemas/topics.js";

/** @import { TopicSummary } from "./types.js" */
/** @typedef {{name: string, value: string}} Header */

const FORMS = [
	["json", "JSON"],
	["text", "Text"],
	["base64", "Base64"],
];

/** @param {{value: Header[], onChange: (headers: Header[]) => void}} props */
function Headers({ value: headers, onChange }) {
	const rows = headers.map((header, at) => {
		const bind = (/** @type {keyof Header} */ key) => ({
			value: header[key],
			onChange: (/** @type {string} */ text) => onChange(headers.with(at, { ...header, [key]: text })),
		});
		return html`
			<div class="row bottom">
				<div class="grow"><${TextField} label="Name of header ${at + 1}" mono required ...${bind("name")} /></div>
				<div class="grow"><${TextField} label="Value of header ${at + 1}" mono ...${bind("value")} /></div>
				<${Button} kind="quiet" icon="close" label="Remove header ${at + 1}" onClick=${() => onChange(headers.toSpliced(at, 1))} />
			</div>`;
	});
	return html`${rows}<div><${Button} icon="plus" onClick=${() => onChange([...headers, { name: "", value: "" }])}>Add a header<//></div>`;
}

/** @param {{topic: TopicSummary}} props */
export function Produce({ topic: { name, partitions } }) {
	const headers = /** @type {Header[]} */ ([]);
	const [values, bind] = useFields({
		key: "",
		keyForm: "text",
		value: "",
		form: "json",
		tombstone: false,
		partition: "",
		headers,
	});
	async function produce() {
		const { key, keyForm, value, form, tombstone, partition } = values;
		const record = {
			key: key === "" ? undefined : { [keyForm]: key },
			value: tombstone ? undefined : { [form]: value },
			tombstone,
			headers: values.headers.map((it) => ({ name: it.name, value: { text: it.value } })),
			partition: partition === "" ? undefined : Number(partition),
		};
		const stored = /** @type {{partition: number, offset: unknown}} */ (
			await send("POST", path`/v1/topics/${name}/produce`, record)
		);
		done(`Partition ${stored.partition} has taken the record at offset ${stored.offset}.`);
	}
	return html`
		<${FormDialog} title="Produce a record" wide submit="Produce" onSubmit=${produce}>
			${["key", "value"].map((part) => html`<${UnusedSchema} topic=${name} subject="${name}-${part}" />`)}
			<div class="fields">
				<${TextField} label="Key" mono placeholder="None" ...${bind("key")} />
				<${SelectField} label="Form of the key" options=${FORMS} ...${bind("keyForm")} />
				<${TextField} label="Partition" type="number" min="0" max=${partitions - 1} placeholder="The key decides" ...${bind("partition")} />
			</div>
			${!values.tombstone && html`<${Editor} label="Value" maxRows=${16} hint="A typed topic encodes JSON with its schema." ...${bind("value")} />`}
			<div class="row">
				${!values.tombstone && html`<${Segments} label="Form of the value" options=${FORMS} ...${bind("form")} />`}
				<${CheckField} label="A tombstone, without a value" ...${bind("tombstone")} />
			</div>
			<${Headers} ...${bind("headers")} />
		<//>`;
}
