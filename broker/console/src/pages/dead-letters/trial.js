// The way from dead letters to the workbench of the topic whose plugins have written them.

import * as ui from "../../ui.js";
import { pageOf, topicOfFile } from "../plugins/status.js";

/** @import { LetterTopic, Letters } from "./types.js" */

const { html } = ui;

/** Shows a button for each topic that has dead letters waiting here. @param {{topic: LetterTopic}} props */
export function TrialButtons({ topic: { topic: name, sources, waiting } }) {
	const url = ui.path`/v1/topics/${name}/records?order=newest&waiting=true&limit=200&max_bytes=0`;
	/** @type {Query<Letters>} */
	const query = ui.useQuery(`${url} ${waiting}`, (signal) => ui.get(url, { signal }), { keep: true });
	const page = query.data;
	if (!page) return null;
	const letters = page.records.flatMap((record) => record.dead_letter ?? []);
	const ofTopics = sources.flatMap(({ topic, ...source }) => (topic ? [{ ...source, topic: topicOfFile(topic) }] : []));
	// Any source may have letters among the older ones.
	const topics = new Set([
		...letters.map((letter) => topicOfFile(letter.topic)),
		...(page.complete ? [] : ofTopics.map(({ topic }) => topic)),
	]);
	const found = [...topics].flatMap((topic) => {
		const own = ofTopics.filter((source) => source.topic === topic);
		const newest = letters.find((letter) => topicOfFile(letter.topic) === topic);
		return own.find((source) => source.kind === newest?.kind && source.name === newest.name) ?? own[0] ?? [];
	});
	return found.map((source) => {
		const pipeline = source.kind === "follow" ? source.name.split("@")[0] : null;
		const href = ui.withQuery(`${pageOf(source.topic)}/workbench`, { from: "letters", letters: name, pipeline });
		return html`<${ui.Button} icon="edit" href=${href}>Try ${found.length > 1 ? `those of ${source.topic}` : "them"} in the workbench<//>`;
	});
}
