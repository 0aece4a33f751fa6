// What the pages of the schemas share.

import { get, indentJson, link, path, withQuery } from "../../ui.js";

/** @import { Version } from "./types.js" */

export const FORMATS = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
export const TRAIL = [["Schemas", link`/schemas`]];

/** Returns a subject as a segment of a path. With its context, a browser can also ask for "." and "..". @param {string} subject */
export const segment = (subject) => path`${/^\.\.?$/.test(subject) ? `:.:${subject}` : subject}`;

/** @param {string} subject */
export const statusUrl = (subject) => `/v1/subjects/${segment(subject)}`;

/** @param {string} subject @param {number} version */
export const versionLink = (subject, version) => withQuery(link`/schemas/${subject}`, { version });

/** @param {string} subject @param {number} number @param {AbortSignal} signal @returns {Promise<Version>} */
export const versionOf = (subject, number, signal) =>
	get(`/subjects/${segment(subject)}/versions/${number}?deleted=true`, { signal });

/** Returns the latest version, unless there is none that the user may read. @param {string} subject @param {AbortSignal} [signal] */
export async function latestOf(subject, signal) {
	/** @type {Version[]} */
	const found = await get(withQuery("/schemas", { subjectPrefix: subject, latestOnly: true, limit: 1 }), { signal });
	return found.find((version) => version.subject === subject);
}

/** The registry stores Avro and JSON Schema on one line. @param {Version} version */
export const textOf = (version) => (version.schemaType === "PROTOBUF" ? version.schema : indentJson(version.schema));
