// For routes whose bodies have no field for the version of what they show.

import { open } from "./api.js";

/**
 * Returns the text of a response with its version. A change that gets this as `expect` acts on no other.
 * @param {"GET" | "DELETE"} method @param {string} url @param {AbortSignal} signal
 */
export async function withVersion(method, url, signal) {
	const response = await open(method, url, undefined, { signal });
	return { text: await response.text(), version: response.headers.get("X-Version") };
}
