import {
	Badge,
	Button,
	CheckField,
	Empty,
	get,
	html,
	List,
	link,
	NameLink,
	Page,
	ROOT,
	rightsOn,
	setParams,
	Time,
	useList,
	useParams,
	useQuery,
	withQuery,
} from "../../ui.js";
import { RegisterPage } from "./register.js";
import { FORMATS, latestOf } from "./registry.js";
import { SubjectPage } from "./subject.js";

/** @param {string[]} subjects */
async function mayWriteOneOf(subjects) {
	for (const subject of subjects) if ((await rightsOn("subject", subject)).includes("write")) return true;
	return false;
}

function SubjectsPage() {
	const { deleted, search } = useParams();
	const isDeleted = deleted === "true";
	/** @type {Query<ListPage<string>>} */
	const list = useList(withQuery("/subjects", { deletedOnly: isDeleted || null }), { every: 10_000 });
	const names = isDeleted ? [] : (list.data?.rows ?? []);
	// The rights on "*" are those on a new name. Who may write only some names finds the button by a search for one.
	const candidates = ["*", ...(search ? [search] : []), ...names];
	const mayRegister = useQuery(JSON.stringify(candidates), () => mayWriteOneOf(candidates), { keep: true }).data;
	const loadLatest = async (/** @type {AbortSignal} */ signal) =>
		new Map(await Promise.all(names.map(async (name) => /** @type {const} */ ([name, await latestOf(name, signal)]))));
	const latest = useQuery(JSON.stringify(names), loadLatest, { keep: true }).data;
	/** @type {(title: string, cell: Column<import("./types.js").Version>["cell"], kind?: "number") => Column<string>} */
	const ofLatest = (title, cell, kind) => ({
		title,
		kind,
		cell(name) {
			const version = latest?.get(name);
			return version ? cell(version) : "–";
		},
	});
	/** @type {Column<string>[]} */
	const columns = [
		{ title: "Subject", cell: (name) => html`<${NameLink} href=${link`/schemas/${name}`} name=${name} />` },
		ofLatest("Format", (it) => html`<${Badge}>${FORMATS[it.schemaType]}<//>`),
		ofLatest("Latest version", (it) => it.version, "number"),
		ofLatest("Id", (it) => it.id, "number"),
		ofLatest("Registered", (it) => html`<${Time} value=${it.ts} />`, "number"),
	];
	const tools = html`<${CheckField} label="Only deleted subjects" value=${isDeleted} onChange=${(isOn) => setParams({ deleted: isOn || null, page: null })} />`;
	const empty = isDeleted
		? html`<${Empty} icon="trash" title="No deleted subjects" />`
		: html`
		<${Empty} icon="schema" title="No schemas yet" command="millrace schema register orders-value order.avsc">
			Serializers register theirs if ${location.origin + ROOT} is their schema.registry.url. You can also register a file.
		<//>`;
	return html`
		<${Page} title="Schemas" about="The subjects of the registry, in Avro, Protobuf and JSON Schema."
			actions=${mayRegister && html`<${Button} kind="primary" icon="plus" href=${link`/schemas/~new`}>Register a schema<//>`}>
			<${List} label="subjects" list=${list} columns=${columns} rowKey=${(name) => name} tools=${tools} empty=${empty} />
		<//>`;
}

export const routes = {
	"/schemas": SubjectsPage,
	"/schemas/~new": RegisterPage,
	"/schemas/:subject": SubjectPage,
	"/schemas/:subject/new": RegisterPage,
};

/** @type {Find} */
export async function find(search, signal) {
	/** @type {string[]} */
	const names = await get(withQuery("/subjects", { search, limit: 10 }), { signal });
	return names.map((name) => ({ name, href: link`/schemas/${name}` }));
}
