// The types of function.js, with which a plugin is a function that queries can call.

import type { Value } from "./json.js";

export { Decimal, type Value } from "./json.js";

/**
 * Makes the exports `lifecycle` and `evaluate` of a plugin. An exception of the function rejects the record that has made the call: see `Reject`.
 *
 * `configure` checks the `config` of the topic file. The function gets its result after the arguments. An exception refuses the topic file.
 */
export function functionPlugin(
  compute: (...values: any[]) => Value | Date | Uint8Array,
  configure?: (config: { [key: string]: any }) => unknown,
): { lifecycle: object; evaluate: object };
