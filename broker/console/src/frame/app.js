// The root: the login, or the frame with the page of the URL.

import { useErrorBoundary } from "../../vendor/hooks.js";
import { useStore } from "../core/html.js";
import { match, route } from "../core/router.js";
import { checkNode, logOut } from "../core/session.js";
import { SECTIONS } from "../sections.js";
import {
	Alerts,
	Allowed,
	ApiError,
	Button,
	Command,
	clearToasts,
	closeDialog,
	Dialogs,
	Empty,
	ErrorNotice,
	format,
	html,
	Loading,
	link,
	Notice,
	navigate,
	Page,
	Text,
	Toasts,
	useLayoutEffect,
	useNode,
	useQuery,
	useRights,
} from "../ui.js";
import { Gate, Login } from "./login.js";
import { Sidebar } from "./sidebar.js";

export function App() {
	const node = useNode();
	// The next user must not see what was meant for this one.
	useLayoutEffect(() => {
		closeDialog();
		clearToasts();
	}, [node.session?.principal]);
	return html`<${Content} node=${node} /><${Toasts} />`;
}

/** @param {{node: NodeState}} props */
function Content({ node }) {
	const { session, status, error } = node;
	if (session?.principal === null) return html`<${Login} methods=${session.login} failure=${session.login_failure} />`;
	if (status) return html`<${Frame} key=${session?.principal} node=${node} />`;
	if (!error) return html`<main class="starting"><${Loading} /></main>`;
	const user = format.shellWord(session?.principal?.replace(/^User:/, "") ?? "");
	const isRefused = error.status === 403 && session !== undefined;
	return html`
		<${Gate} title=${isRefused ? "You have no rights here" : "The console cannot start"}>
			<${ErrorNotice} error=${error} />
			<${Alerts} />
			${
				isRefused &&
				html`
				<p class="muted">An administrator can give you some, for example:</p>
				<${Command} text=${`millrace acl allow --user ${user} --operation read --topic orders`} />`
			}
			<div class="row end">
				${session?.can_log_out && html`<${Button} onClick=${logOut}>Log out<//>`}
				<${Button} kind="primary" onClick=${checkNode}>Try again<//>
			</div>
		<//>`;
}

/** @param {{node: NodeState}} props */
function Frame({ node }) {
	const { segments } = useStore(route);
	const sections = SECTIONS.filter(({ load, needs }) => load && (!needs || node.rights?.includes(needs)));
	const section = SECTIONS.find(({ load, path }) => load && path === (segments[0] ?? ""));
	const first = segments.length === 0 && !section ? sections[0] : undefined;
	useLayoutEffect(() => first && navigate(link`/${first.path}`, { replace: true }), [first]);
	function skip(/** @type {Event} */ event) {
		event.preventDefault();
		document.querySelector("h1")?.focus();
	}
	const content = !section
		? html`<${NotFound} />`
		: sections.includes(section)
			? html`<${View} section=${section} segments=${segments} />`
			: html`<${Forbidden} section=${section} />`;
	return html`
		<div class="frame">
			<${Sidebar} sections=${sections} current=${section}>
				<a class="skip button primary" href="#content" onClick=${skip}>Skip to the content</a>
			<//>
			<main id="content">
				<div class="pinned">${node.error && html`<${Banner} node=${node} />`}<${Alerts} /></div>
				<div class=${node.error ? "page stale" : "page"}>
					<${Boundary} key=${segments.join("/")}>${!first && content}<${Dialogs} /><//>
				</div>
			</main>
		</div>`;
}

/** @param {{section: Section, segments: string[]}} props */
function View({ section, segments }) {
	const { data, error } = useQuery(section.path, async () => section.load?.());
	if (error) return html`<${Failure} error=${error} />`;
	if (!data) return html`<${Loading} />`;
	for (const [pattern, component] of Object.entries(data.routes)) {
		const names = match(pattern, segments);
		if (names) return html`<${component} ...${names} />`;
	}
	return html`<${NotFound} />`;
}

/** @param {{children: Children}} props */
function Boundary({ children }) {
	const [error] = useErrorBoundary((thrown) => {
		if (!(thrown instanceof ApiError)) console.error(thrown);
	});
	return error ? html`<${Failure} error=${ApiError.from(error)} />` : children;
}

/** A browser remembers a module that it could not load, so only a new document helps. @param {{error: ApiError}} props */
const Failure = ({ error }) =>
	html`<${Page} title="This page cannot be shown"><${ErrorNotice} error=${error} retry=${() => location.reload()} /><//>`;

const NotFound = () => html`
	<${Page} title="Not found">
		<${Empty} icon="search" title="No page has this address" actions=${html`<${Button} href=${link`/`}>Go to the first page<//>`} />
	<//>`;

/** @param {{section: Section}} props */
const Forbidden = ({ section }) =>
	html`<${Page} title=${section.title}><${Allowed} may=${useRights("cluster")} needs=${section.needs} /><//>`;

/** @param {{node: NodeState}} props */
function Banner({ node: { status, seen, error } }) {
	const others = status?.brokers.filter((broker) => broker.id !== status.node_id && !broker.fenced) ?? [];
	const names = others.map(({ id, address }) => `node ${id} on ${address.replace(/:\d+$/, "")}`).join(", ");
	const title = `Node ${status?.node_id} ${error?.status ? `is not available: ${error.message}` : "does not answer"}`;
	return html`
		<div class="banner" role="alert">
			<${Notice} tone="warn" title=${title} actions=${html`<${Button} icon="restart" onClick=${checkNode}>Retry now<//>`}>
				The data below is stale: it is from ${format.clock(seen)}. The console keeps trying.
				${names && html` The other nodes serve it on their HTTP ports: <${Text} value=${names} />.`}
			<//>
		</div>`;
}
