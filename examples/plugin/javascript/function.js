// A function for queries: `slug('Hello, wide world', 2)` is `hello-wide`.

import { functionPlugin } from "./function.js";
import { Reject } from "./millrace.js";

/**
 * Runs for each call. An exception rejects the record.
 * @param {string | null} title
 * @param {number | null} words
 */
function slug(title, words) {
  if (title === null || words === null) return null;
  if (words < 1) throw new Reject("a slug needs at least one word");
  return (title.match(/[A-Za-z0-9]+/g) ?? []).slice(0, words).join("-").toLowerCase();
}

export const { lifecycle, evaluate } = functionPlugin(slug);
