// JSON with all the digits of its numbers. json.d.ts documents it.
//
// JSON.parse rounds long numbers, and JSON.stringify writes NaN as null. So this file converts numbers itself.

import { Reject } from "./millrace.js";

const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$/;
/** A float keeps every number that has at most 15 digits and no exponent. */
const MAY_ROUND = /[\d.]{16}|\d[eE]/;
/** In JSON: an escape, a quote, or something that is a number unless it is in a string. */
const TOKENS = /\\.|"|-?\d[\d.eE+-]*/g;

export class Decimal {
  #digits;

  /** @param {string} digits */
  constructor(digits) {
    if (typeof digits !== "string" || !NUMBER.test(digits)) throw new Reject('a Decimal needs a text such as "12.50"');
    this.#digits = digits;
  }

  /** @returns {string} */
  toString() {
    return this.#digits;
  }

  /** @returns {string} */
  toJSON() {
    return this.#digits;
  }

  /** @returns {never} */
  valueOf() {
    throw new Reject("arithmetic would round a Decimal; use String(value), or Number(String(value)) to round it");
  }
}

/** @type {typeof import("./json.js").parse} */
export function parse(text, { roundsDecimals = false } = {}) {
  const rounded = JSON.parse(text);
  if (!MAY_ROUND.test(text)) return rounded;
  /** @type {unknown[]} */
  const numbers = [];
  let isInString = false;
  const withPositions = text.replace(TOKENS, (token) => {
    if (token === '"') isInString = !isInString;
    return token === '"' || isInString ? token : String(numbers.push(readNumber(token, roundsDecimals)) - 1);
  });
  return JSON.parse(withPositions, (_, value) => (typeof value === "number" ? numbers[value] : value));
}

/** @type {(text: string, roundsDecimals: boolean) => number | bigint | Decimal} */
function readNumber(text, roundsDecimals) {
  const number = Number(text);
  if (!/[.eE]/.test(text)) return Number.isSafeInteger(number) ? number : BigInt(text);
  return roundsDecimals || significantDigits(String(number)) === significantDigits(text) ? number : new Decimal(text);
}

/** @type {(text: string) => string} */
function significantDigits(text) {
  return text.replace(/[eE].*|[-.]/g, "").match(/[^0](.*[^0])?/)?.[0] ?? "";
}

/** @type {typeof import("./json.js").stringify} */
export function stringify(value) {
  if (typeof value === "string") return JSON.stringify(value.toWellFormed());
  if (typeof value === "number") return Number.isFinite(value) ? String(value) : `"${value}"`;
  if (value === null || typeof value === "boolean" || typeof value === "bigint") return String(value);
  if (value instanceof Decimal) return String(value);
  if (value instanceof Date) return `"${value.toISOString()}"`;
  if (value instanceof Uint8Array) return `"${/** @type {any} */ (value).toBase64()}"`;
  if (Array.isArray(value)) return `[${Array.from(value, (element) => stringify(element)).join(",")}]`;
  // A Map, a Set or a Promise has no fields, so it would become an empty object.
  if (typeof value !== "object" || Symbol.toStringTag in value) {
    throw new Reject("a value has no form in JSON; a function must return a value or null, and must not be async");
  }
  if ("toJSON" in value && typeof value.toJSON === "function") return stringify(value.toJSON());
  const fields = Object.entries(value).filter(([, field]) => field !== undefined);
  return `{${fields.map(([name, field]) => `${stringify(name)}:${stringify(field)}`).join(",")}}`;
}
