// The types of function.js, with which a plugin is a function that queries can call.

/**
 * A number with all its digits. An argument is one if it is no integer and a `number` would round it. `String(decimal)` returns the digits.
 * Arithmetic with it fails the call: pass the digits to a library for decimals, or round them with `Number(String(decimal))`.
 */
export class Decimal {
  /** Takes a number as JSON writes it, such as "12.50". */
  constructor(digits: string);
  toString(): string;
  #private;
}

/** An argument or a result. An integer beyond `Number.MAX_SAFE_INTEGER` is a `bigint`. Times are texts in ISO 8601, and bytes in Base64. */
export type Value = null | boolean | number | bigint | Decimal | string | readonly Value[] | { readonly [name: string]: Value };

/**
 * Makes the exports `lifecycle` and `evaluate` of a plugin. An exception of the function rejects the record that has made the call: see `Reject`.
 *
 * `configure` checks the `config` of the topic file. The function gets its result after the arguments. An exception refuses the topic file.
 */
export function functionPlugin(
  compute: (...values: any[]) => Value | Date | Uint8Array,
  configure?: (config: { [key: string]: any }) => unknown,
): { lifecycle: object; evaluate: object };
