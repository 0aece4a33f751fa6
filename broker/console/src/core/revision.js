// For routes whose bodies have no field for the revision of what they show.

import { open } from "./api.js";

/**
 * Returns the text of a response with its revision. A change that gets this as `expect` acts on no other.
 * @param {"GET" | "DELETE"} method @param {string} url @param {AbortSignal} signal
 */
export async function withRevision(method, url, signal) {
	const response = await open(method, url, undefined, { signal });
	return { text: await response.text(), revision: response.headers.get("X-Revision") };
}
