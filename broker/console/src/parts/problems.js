// The entries of the list of problems, each with a link to the page on which it is fixed.

import { useGet } from "../core/data.js";
import { ago, sentence } from "../core/format.js";
import { html } from "../core/html.js";
import { link } from "../core/router.js";
import { Button } from "./button.js";
import { Badge, Notice } from "./status.js";
import { Message, Text } from "./text.js";

/** @typedef {{kind: string, topic?: string, connector?: string, group?: string}} Subject */
/** @typedef {{code: string, subject: string, about?: Subject, since: number, cause: string, next_step: string, nodes?: number[]}} Problem */

/** The codes with which records stop, or a part of the cluster is lost. */
const GRAVE =
	/^(disk-|bucket-|history-damaged|node-unreachable|no-controller|partition-offline|under-min-isr|right-missing|dependent-stopped|plugin-halted|task-failed|writes-stalled|queue-stalled)/;

/** Returns the topic that a subject is, or of which it is a part. A reader is no part of its topic. @param {Subject} about */
const topicOf = (about) => (about.connector || about.group ? undefined : about.topic);

/** Returns the text and the target of the link for a problem. @param {Problem} problem @returns {[string, string] | undefined} */
function placeOf({ code, about }) {
	if (code === "transaction-open") return ["Open the transactions", link`/transactions`];
	if (!about) return undefined;
	const { kind, connector, group } = about;
	const topic = topicOf(about);
	if (topic && code === "redrive-pending") return ["Open the dead letters", link`/dead-letters/${topic}`];
	if (
		topic &&
		(kind === "plugin" || /^(plugin-halted|right-missing|dependent-stopped|field-not-found|rows-withheld)$/.test(code))
	)
		return ["Open the plugins", link`/plugins/~topic/${topic}`];
	if (topic) return ["Open the topic", `${link`/topics/${topic}`}?tab=partitions`];
	if (connector) return ["Open the connector", link`/connectors/${connector}`];
	if (group) return ["Open the group", link`/groups/${group}`];
	if (kind === "topics") return ["Open the topics", link`/topics`];
	if (code === "acls-not-enforced") return ["Open the ACLs", `${link`/access`}?tab=acls`];
	return ["node", "node-part", "bucket"].includes(kind) ? ["Open the cluster", link`/cluster`] : undefined;
}

/** @param {{problem: Problem}} props */
export function ProblemNotice({ problem }) {
	const [place, tone] = [placeOf(problem), GRAVE.test(problem.code) ? "bad" : "warn"];
	const isElsewhere = place && place[1].split("?")[0] !== location.pathname;
	const seen = problem.nodes?.length ? ` on node ${problem.nodes.join(", ")}` : "";
	// An alert would be read out again whenever a figure in its cause changes.
	return html`
		<${Notice} tone=${tone} silent actions=${isElsewhere && html`<${Button} href=${place[1]} icon="arrow">${place[0]}<//>`}>
			<div class="row">
				<strong><${Text} value=${problem.subject} /></strong>
				<${Badge} tone=${tone} dot>${problem.code}<//>
				<span class="muted">noticed ${ago(problem.since)}${seen}</span>
			</div>
			<p><${Message} value=${sentence(problem.cause)} /></p>
			<p><b>Next step: </b><${Message} value=${sentence(problem.next_step)} /></p>
		<//>`;
}

/** Polls the problems. Returns a function that gives those of a topic or a connector, and of its parts. */
export function useProblems(isNeeded = true) {
	/** @type {Query<{problems: Problem[]}>} */
	const { data } = useGet(isNeeded ? "/v1/problems" : null, { every: 5000 });
	return (/** @type {"topic" | "connector"} */ kind, /** @type {string} */ name) => {
		const nameOf = (/** @type {Subject} */ about) => (kind === "topic" ? topicOf(about) : about.connector);
		return data?.problems.filter(({ about }) => about && nameOf(about) === name) ?? [];
	};
}

/** The first problems of a page's subject. @param {{problems: Problem[]}} props */
export const ProblemNotices = ({ problems }) =>
	html`${problems.slice(0, 3).map((problem) => html`<${ProblemNotice} problem=${problem} />`)}`;
