import {
	Badge,
	Button,
	Empty,
	get,
	html,
	List,
	link,
	loadStyles,
	NameLink,
	Page,
	useGet,
	useList,
	useProblems,
	withQuery,
} from "../../ui.js";
import { ConnectorPage, State } from "./connector.js";
import { DeployPage, EditPage } from "./form.js";

/** @import { Connector, ConnectorPlugin } from "./types.js" */

await loadStyles(import.meta.resolve("./connectors.css"));

/** @param {ReturnType<typeof useProblems>} problemsOf @returns {Column<Connector>[]} */
const columnsWith = (problemsOf) => [
	{
		title: "Name",
		cell: ({ status }) => html`<${NameLink} href=${link`/connectors/${status.name}`} name=${status.name} />`,
	},
	{
		title: "State",
		by: (it) => it.status.connector.state,
		cell: ({ status }) => html`<${State} status=${status} problems=${problemsOf("connector", status.name)} />`,
	},
	{ title: "Direction", by: (it) => it.status.type, cell: ({ status }) => html`<${Badge}>${status.type}<//>` },
	{ title: "Plugin", cell: ({ info }) => info.config["connector.class"] },
	{
		title: "Topics",
		cell: ({ info: { config } }) =>
			config.topic ?? config.topics ?? config["topics.regex"] ?? config["topic.prefix"] ?? "–",
	},
	{
		title: "Running tasks",
		kind: "number",
		cell: ({ status: { tasks } }) => `${tasks.filter((task) => task.state === "RUNNING").length} of ${tasks.length}`,
	},
];

function ConnectorsPage() {
	/** @type {Query<ListPage<Connector>>} */
	const list = useList("/connectors?expand=info&expand=status", { every: 3000 });
	/** @type {Query<ConnectorPlugin[]>} */
	const plugins = useGet("/connector-plugins");
	const columns = columnsWith(useProblems(!!list.data?.total));
	const deploy =
		!!plugins.data?.length &&
		html`<${Button} kind="primary" icon="plus" href=${link`/connectors/~new`}>Deploy a connector<//>`;
	const empty = html`
		<${Empty} icon="connector" title="No connectors yet" command="millrace connector plugins">
			A connector copies records from or to PostgreSQL, files, HTTP, MQTT or another Kafka cluster. It runs inside the broker.
		<//>`;
	return html`
		<${Page} title="Connectors" about="Sources write to topics, and sinks read from them." actions=${deploy}>
			<${List} label="connectors" list=${list} columns=${columns} rowKey=${(it) => it.status.name} empty=${empty} />
		<//>`;
}

export const routes = {
	"/connectors": ConnectorsPage,
	"/connectors/~new": DeployPage,
	"/connectors/:name": ConnectorPage,
	"/connectors/:name/edit": EditPage,
};

/** @type {Find} */
export async function find(search, signal) {
	/** @type {string[]} */
	const names = await get(withQuery("/connectors", { search, limit: 10 }), { signal });
	return names.map((name) => ({ name, href: link`/connectors/${name}` }));
}
