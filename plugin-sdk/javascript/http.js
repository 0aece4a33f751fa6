// Requests to HTTP services. http.d.ts documents them.

import host from "millrace:plugin/http@0.1.1";
import { Decimal, parse, stringify } from "./json.js";
import { plugin as exportsOf, internal, Reject } from "./millrace.js";

/** @import { RequestOptions } from "./http.js" */
/** @import { Record } from "./millrace.js" */
/** @typedef {NonNullable<ReturnType<typeof host.next>>} Turn */
/** @typedef {(record: Record, config: unknown) => any} RecordFunction */
/** @typedef {{ saved?: unknown, running?: Generator<Waiting, unknown, Turn>, result?: unknown, reason?: string }} Run */

export class RequestError extends Reject {
  name = "RequestError";
}

class Waiting {
  /** @param {Parameters<typeof host.send>[0]} request */
  constructor(request) {
    this.request = request;
  }
}

class Response {
  /** @param {NonNullable<Turn["response"]>} response */
  constructor({ status, headers, body }) {
    this.status = status;
    this.headers = Object.fromEntries(headers);
    this.body = body;
  }

  get text() {
    return internal.text(this.body);
  }

  json() {
    return parse(this.text ?? "", { roundsDecimals: true });
  }
}

/**
 * @param {string} method
 * @param {string} url
 * @param {RequestOptions} options
 * @returns {Generator<Waiting, Response, Turn>}
 */
export function* request(method, url, { headers = {}, body, json } = {}) {
  /** @type {[string, string][]} */
  const pairs = Object.entries(headers).map(([name, value]) => [checked(name), checked(value)]);
  if (json !== undefined && !pairs.some(([name]) => name.toLowerCase() === "content-type")) {
    pairs.push(["content-type", "application/json"]);
  }
  const bytes = internal.bytes(json === undefined ? (body ?? "") : bodyOf(json));
  const turn = yield new Waiting({ method: checked(method), url: checked(url), headers: pairs, body: bytes });
  if (!turn.response) throw new RequestError(turn.failure ?? "");
  return new Response(turn.response);
}

/** @type {(url: string, options?: RequestOptions) => ReturnType<typeof request>} */
export const get = (url, options) => request("GET", url, options);

/** @type {(url: string, options?: RequestOptions) => ReturnType<typeof request>} */
export const post = (url, options) => request("POST", url, options);

/**
 * The bindings would trap on another type, and on a lone surrogate.
 * @type {(text: unknown) => string}
 */
function checked(text) {
  if (typeof text !== "string") throw new RequestError("the method, the URL and the headers must be texts");
  return text.toWellFormed();
}

/**
 * Runs a function for all records first. The usual export then gets the outcomes in the order of the records.
 * @param {{ configure?: (config: object) => unknown, filter?: RecordFunction, transform?: RecordFunction, route?: RecordFunction }} functions
 */
export function plugin(functions) {
  /** @type {unknown} */
  let config;
  /** @type {Run[]} */
  let runs = [];
  /** @type {RecordFunction} */
  const replay = () => {
    const { saved, result, reason } = runs[internal.position()] ?? {};
    if (reason !== undefined) throw new Reject(reason);
    internal.enter(internal.position(), saved);
    return result;
  };
  /** @param {object} given */
  const configure = (given) => {
    config = functions.configure ? functions.configure(given) : given;
    return config;
  };
  /** @type {any} */
  const usual = exportsOf({ configure, filter: replay, transform: replay, route: replay });
  /** @param {"filter" | "transform" | "route"} name */
  const exported = (name) => ({
    [name](/** @type {unknown} */ batch) {
      runs = runAll(batch, (record) => run(functions[name]?.(record, config), name === "transform"));
      const answer = usual[name][name](batch);
      runs = [];
      return answer;
    },
  });
  const { lifecycle } = usual;
  return { lifecycle, filter: exported("filter"), transform: exported("transform"), route: exported("route") };
}

/**
 * Passes on the requests of the plugin's generator, and collects the records that a transform yields.
 * @param {any} generator
 * @param {boolean} hasResults
 * @returns {Generator<Waiting, unknown, Turn>}
 */
function* run(generator, hasResults) {
  if (typeof generator?.next !== "function" || !(Symbol.iterator in generator)) {
    throw new Reject("a function that sends requests must be a generator, and must not be async");
  }
  if (hasResults) internal.collect([]);
  let step = generator.next();
  while (!step.done) {
    const { value } = step;
    if (value instanceof Waiting) {
      step = generator.next(yield value);
      continue;
    }
    if (typeof value?.next === "function") throw new Reject("a request needs `yield*`, not `yield`");
    if (!hasResults) throw new Reject("a filter or a router must return its result, not yield it");
    internal.collect([value]);
    step = generator.next();
  }
  if (hasResults && step.value !== undefined) throw new Reject("a generator must yield its results, not return them");
  return step.value;
}

/**
 * @param {unknown} batch
 * @param {(record: Record) => Generator<Waiting, unknown, Turn>} start
 * @returns {Run[]}
 */
function runAll(batch, start) {
  const runs = Array.from({ length: internal.open(batch) }, () => /** @type {Run} */ ({}));
  host.begin(runs.map((_, index) => internal.enter(index).key));
  for (let turn = host.next(); turn; turn = host.next()) {
    const own = /** @type {Run} */ (runs[turn.index]);
    const record = internal.enter(turn.index, own.saved);
    try {
      const running = own.running ?? start(record);
      const step = running.next(turn);
      own.saved = internal.leave();
      own.running = step.done ? undefined : running;
      if (step.done) own.result = step.value;
      else host.send(step.value.request);
    } catch (error) {
      own.reason = internal.rejection(turn.index, error).reason;
    }
  }
  return runs;
}

/** @type {(json: unknown) => string} */
function bodyOf(json) {
  let isExact = false;
  const text = JSON.stringify(json, function (name, value) {
    isExact ||= typeof value === "bigint" || this[name] instanceof Decimal;
    return typeof value === "bigint" ? 0 : value;
  });
  return isExact ? stringify(json) : text;
}
