// What a subject means for the topics that have it.

import { html, Notice, useGet, useRights } from "../../ui.js";
import { statusUrl } from "./registry.js";

/** @import { SubjectStatus, SubjectTopic } from "./types.js" */

/** Shows a notice for each topic that has only the name of a subject. @param {{subject: string, topics?: SubjectTopic[]}} props */
export function UntypedTopics({ subject, topics = [] }) {
	const notice = (/** @type {SubjectTopic} */ { topic, part }) => html`
		<${Notice} tone="warn" title="The topic ${topic} does not use the schema ${subject}">
			${`The broker stores its ${part}s as they arrive, so consumers that expect the schema fail on plain JSON. To have JSON encoded, set the topic's config \`millrace.${part}.format\` to \`registry\`.`}
		<//>`;
	return topics.filter(({ typed }) => !typed).map(notice);
}

/** Shows that notice for one topic, if the subject has a schema. @param {{topic: string, subject: string}} props */
export function UnusedSchema({ topic, subject }) {
	const may = useRights("subject", subject);
	/** @type {SubjectStatus | undefined} */
	const status = useGet(may("describe") ? statusUrl(subject) : null).data;
	const topics = status?.versions.length ? status.topics.filter((user) => user.topic === topic) : [];
	return html`<${UntypedTopics} subject=${subject} topics=${topics} />`;
}

/** @typedef {{status: SubjectStatus, version?: number, permanent: boolean}} Deletion Without a version, all are deleted. */

/** @param {Deletion} deletion */
function effectOf({ status, version, permanent }) {
	if (permanent) return "Their plugins and consumers fail on stored records whose schemas are gone.";
	if (status.versions.every((number) => number === (version ?? number)))
		return "Without a schema, the broker refuses JSON for them, and the records of their producers that it validates.";
	return "The broker encodes their JSON with the latest version that is left. Producers of this version can be refused.";
}

/** Names the typed topics that a deletion affects. @param {Deletion} deletion */
export function TypedTopics(deletion) {
	const topics = new Set(deletion.status.topics.filter(({ typed }) => typed).map(({ topic }) => topic));
	if (topics.size === 0) return null;
	return html`<${Notice} tone="warn" title="Topics use this subject: ${[...topics].join(", ")}">${effectOf(deletion)}<//>`;
}
