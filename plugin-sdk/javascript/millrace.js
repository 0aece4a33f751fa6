// The SDK for Millrace plugins in JavaScript. It translates between records and the interface in wit/. millrace.d.ts documents it.
//
// A call or a new object takes QuickJS 50 to 300 ns, so the code for each record avoids both.

import logging from "millrace:plugin/logging@0.1.1";
import packed from "millrace:plugin/packed@0.1.1";
import random from "millrace:plugin/random@0.1.1";
import { parse } from "./json.js";

// The numbers of types.wit, transform.wit and route.wit.
const WORDS = 8;
const NULL = 0xffffffff;
const UNCHANGED = 0xfffffffe;
const KEEP = 0;
const DROP = 1;
const REJECT = 2;
const VALUE = 3;
const CHANGE = 4;
const SEVERAL = 5;
const BY_KEY = 0xffffffff;
const SAME_PARTITION = 0xfffffffe;

const RETURNED = "the plugin must yield its results or return a list of them, and must not be async";
const TWICE = "the list has the record twice; use record.copy() for each result";

/** The topics in the `outputs` of the attachment. */
let topics = [];
/** @type {import("./millrace.js").Identity | null | undefined} The caller. It is undefined until the broker has named it. */
let client;
/** True on the author's machine, where the text of an exception may be shown. */
let showsExceptions = false;
/** The `context` of `configure`. */
let context = new Map();

// The batch of the current call, and the position in its index of the record that the plugin is processing.
let buffer, start, index, at;
// What the plugin has done with that record: its changed parts, the last thing that it has assigned, and the parts of each copy.
let changes, assigned, emitted, isDropped;

/** For the optional modules. state.js replaces `process`, windows.js sets `close`, timers.js `fire`, and outputs.js `choose`. */
export const internal = {
  bytes,
  text,
  collect,
  callHost,
  position: () => at / WORDS,
  batch: () => index,
  context: (name) => context.get(name),
  // The record has these parts instead of its own, or its own again.
  standFor: (parts) => void ((changes = parts), (assigned = undefined)),
  withOutput: (result, output) => new Copy({ ...Copy.partsOf(result), output }),
  process: (record, call) => call(record),
  isFiring: false,
  close: undefined,
  fire: undefined,
  choose: undefined,
};

/** Calls a function of the broker, whose error is the reason for a rejection. */
function callHost(hostFunction) {
  try {
    return hostFunction();
  } catch (error) {
    throw typeof error?.payload === "string" ? new Reject(error.payload) : error;
  }
}

// For http.js, in which the records of a batch take turns.
Object.assign(internal, {
  open,
  rejection,
  leave: () => [changes, assigned, emitted, isDropped],
  enter(position, saved = []) {
    at = position * WORDS;
    [changes, assigned, emitted, isDropped] = saved;
    return record;
  },
});

// For connector.js.
Object.assign(internal, {
  readHeaders,
  writeHeaders,
  describe,
  useBrokerRandom: () => void (nextRandom = () => Number(random.next() >> 11n) / 2 ** 53),
});

export class Reject extends Error {
  name = "Reject";
}

// The build stores the generator of QuickJS in the component, so every instance would repeat its numbers. The build cannot call the broker.
let nextRandom = Math.random;
Math.random = () => nextRandom();

export function plugin({ configure = (config) => config, usesCaller = false, filter, transform, route, aggregate }) {
  let config;
  return {
    lifecycle: {
      configure(setup) {
        packed.declare();
        internal.useBrokerRandom();
        context = new Map(setup.context);
        topics = context.get("outputs")?.split(",") ?? [];
        showsExceptions = context.has("exceptions");
        try {
          config = configure(parse(setup.config, { roundsDecimals: true }));
        } catch (error) {
          if (error instanceof Reject || error?.name === "Error") throw String(error.message);
          throw showsExceptions ? describe(error) : String(error);
        }
        if (config instanceof Promise) throw "configure must not be async";
        if (usesCaller && !context.has("caller")) {
          throw "the caller needs `export millrace:plugin/caller@0.1.1;` in wit/world.wit, and a broker that knows this interface";
        }
      },
    },
    caller: { wanted: () => Boolean(usesCaller), introduce: (named) => void (client = named ?? null) },
    filter: { filter: (batch) => filterBatch(open(batch), filter, config) },
    transform: { transform: (batch) => transformBatch(open(batch), transform, config) },
    route: { route: (batch) => routeBatch(open(batch), route, config) },
    aggregate: { aggregate: (batch) => aggregateBatch(open(batch), aggregate, config) },
  };
}

export class Output {
  #topic;
  #partition;

  constructor(topic, partition) {
    this.#topic = topic;
    this.#partition = partition;
  }

  static named(topic) {
    if (!topics.includes(topic)) throw new Error(`\`outputs\` does not contain the topic ${topic}`);
    return new Output(topics.indexOf(topic), BY_KEY);
  }

  partition(number) {
    return new Output(this.#topic, number & 0x7fffffff);
  }

  samePartition() {
    return new Output(this.#topic, SAME_PARTITION);
  }

  /** Appends the words for a copy of the record with this index. */
  static write(output, index, copies) {
    if (!(output instanceof Output)) throw new Reject("the router returned neither an Output nor an array of them");
    copies.push(index, output.#topic, output.#partition);
  }
}

export class Record {
  get caller() {
    if (client === undefined) throw new Reject("the caller is known only with `usesCaller: true`");
    return client;
  }

  get key() {
    return part("key", 0);
  }

  set key(key) {
    (changes ??= {}).key = bytes((assigned = key));
  }

  get value() {
    if (changes !== undefined) return part("value", 2);
    const length = index[at + 3];
    return length === -1 ? null : new Uint8Array(buffer, start + index[at + 2], length);
  }

  set value(value) {
    (changes ??= {}).value = bytes((assigned = value));
  }

  get text() {
    return text(this.value);
  }

  get headers() {
    return readHeaders(part("headers", 4));
  }

  set headers(headers) {
    (changes ??= {}).headers = writeHeaders((assigned = headers));
  }

  get timestamp() {
    return changes?.timestamp ?? index[at + 7] * 2 ** 32 + (index[at + 6] >>> 0);
  }

  set timestamp(timestamp) {
    (changes ??= {}).timestamp = assigned = checkTimestamp(timestamp);
  }

  drop() {
    isDropped = true;
  }

  emit() {
    (emitted ??= []).push(snapshot());
  }

  copy(parts = {}) {
    if (parts?.constructor !== Object) throw new Reject("copy needs an object, such as { value }");
    const copy = snapshot();
    for (const name in parts) {
      const part = parts[name];
      if (name === "key" || name === "value") copy[name] = part instanceof Uint8Array ? part.slice() : bytes(part);
      else if (name === "headers") copy.headers = writeHeaders(part);
      else if (name === "timestamp") copy.timestamp = checkTimestamp(part);
      else throw new Reject("the parts of a copy are key, value, headers and timestamp");
    }
    return new Copy(copy);
  }
}

/** A result of `Record.copy`. A plain object is no result, because one without a value would store the original value. */
class Copy {
  #parts;

  constructor(parts) {
    this.#parts = parts;
  }

  /** Returns the changed parts of something that a plugin has yielded, or returned in an array. */
  static partsOf(result) {
    if (result instanceof Copy) return result.#parts;
    if (result === record) return snapshot();
    throw new Reject("each result must be the record or a record.copy()");
  }
}

/** Returns the changes so far. The plugin may reuse its arrays afterwards. */
function snapshot() {
  if (changes === undefined) return {};
  const { key, value, headers, timestamp } = changes;
  return { key: key && key.slice(), value: value && value.slice(), headers, timestamp };
}

function checkTimestamp(timestamp) {
  if (!Number.isInteger(timestamp)) throw new Reject("a timestamp must be an integer");
  return timestamp;
}

/** One object stands for each record in turn. */
const record = Object.freeze(new Record());

function part(name, word) {
  if (changes?.[name] !== undefined) return changes[name];
  const length = index[at + word + 1];
  return length === -1 ? null : new Uint8Array(buffer, start + index[at + word], length);
}

/** Begins a call. Returns the number of its records. */
function open(batch) {
  ({ buffer, byteOffset: start } = batch.data);
  const offset = batch.index[0];
  index = new Int32Array(batch.data.slice(offset).buffer);
  return index.length / WORDS;
}

function filterBatch(count, filter, config) {
  const [keep, rejected] = [new Uint8Array((count + 7) >> 3).fill(0xff), []];
  for (let i = 0; i < count; i++) {
    at = i * WORDS;
    changes = emitted = undefined;
    try {
      const isKept = filter(record, config);
      if (isKept === true) continue;
      if (isKept !== false) throw new Reject("the filter returned neither true nor false");
      keep[i >> 3] ^= 1 << (i & 7);
    } catch (error) {
      rejected.push(rejection(i, error));
    }
  }
  return { keep, rejected };
}

function transformBatch(count, transform, config) {
  const [verdicts, changed, spans, rejected] = [new Uint8Array(count), new Writer(), [], []];
  for (let i = 0; i < count; i++) {
    at = i * WORDS;
    changes = assigned = emitted = isDropped = undefined;
    try {
      const result = transform(record, config);
      if (result !== undefined) collect(result);
      verdicts[i] = verdict(changed, spans);
    } catch (error) {
      verdicts[i] = REJECT;
      rejected.push(rejection(i, error));
    }
  }
  return { verdicts, data: changed.bytes(), spans: new Uint32Array(spans), rejected };
}

function routeBatch(count, route, config) {
  const [copies, rejected] = [[], []];
  for (let i = 0; i < count; i++) {
    at = i * WORDS;
    changes = emitted = undefined;
    const before = copies.length;
    try {
      const chosen = route(record, config);
      if (!Array.isArray(chosen)) Output.write(chosen, i, copies);
      else for (const output of chosen) Output.write(output, i, copies);
    } catch (error) {
      copies.length = before;
      rejected.push(rejection(i, error));
    }
  }
  return { copies: new Uint32Array(copies), rejected };
}

function aggregateBatch(count, aggregate, config) {
  const [changed, spans, outputs, rejected] = [new Writer(), [], [], []];
  // A call without records fires timers and closes windows. Its record has no key, no value and no headers.
  const isWoken = count === 0;
  if (isWoken) index = Int32Array.of(0, -1, 0, -1, 0, 0, 0, 0);
  const call = (record) => {
    internal.fire?.(record);
    if (!isWoken) collect(aggregate(record, config));
    internal.close?.(record);
  };
  for (let i = 0; i < index.length / WORDS; i++) {
    at = i * WORDS;
    changes = assigned = emitted = undefined;
    try {
      internal.process(record, call);
      for (const copy of emitted ?? []) {
        spans.push(i);
        if (internal.choose) outputs.push(copy.output ?? 0);
        writeChanges(copy, changed, spans);
      }
    } catch (error) {
      rejected.push(rejection(i, error));
    }
  }
  internal.choose?.(outputs);
  return { data: changed.bytes(), spans: new Uint32Array(spans), rejected };
}

/** Adds what a generator yields, or an array has, to `emitted`. Then only these are stored, also if there are none. */
function collect(results) {
  // An arrow function returns what it has assigned.
  if (results === undefined || results === assigned || results === record) return;
  emitted ??= [];
  if (Array.isArray(results)) {
    // Both would have the changes that were made last.
    if (results.indexOf(record) !== results.lastIndexOf(record)) throw new Reject(TWICE);
    for (const result of results) emitted.push(Copy.partsOf(result));
    return;
  }
  if (typeof results?.next !== "function" || !(Symbol.iterator in results)) throw new Reject(RETURNED);
  let step;
  while (!(step = results.next()).done) emitted.push(Copy.partsOf(step.value));
  if (step.value !== undefined) throw new Reject("a generator must yield its results, not return them");
}

/** Returns the verdict for the current record, and appends its changes to the answer for the batch. */
function verdict(data, spans) {
  if (emitted?.length === 0) return DROP;
  if (emitted?.length > 1) {
    spans.push(emitted.length);
    for (const copy of emitted) writeChanges(copy, data, spans);
    return SEVERAL;
  }
  if (emitted) changes = emitted[0];
  else if (isDropped) return DROP;
  if (changes === undefined) return KEEP;
  const { key, value, headers, timestamp } = changes;
  if (key === undefined && headers === undefined && timestamp === undefined && value !== null) {
    if (value === undefined) return KEEP;
    spans.push(data.append(value), value.length);
    return VALUE;
  }
  writeChanges(changes, data, spans);
  return CHANGE;
}

function writeChanges({ key, value, headers, timestamp = -(2 ** 63) }, data, spans) {
  for (const part of [key, value, headers]) {
    if (part === undefined) spans.push(0, UNCHANGED);
    else if (part === null) spans.push(0, NULL);
    else spans.push(data.append(part), part.length);
  }
  spans.push(timestamp, Math.floor(timestamp / 2 ** 32));
}

/** Bytes that are written one after the other. */
class Writer {
  #bytes = new Uint8Array(256);
  #length = 0;

  /** Appends bytes and returns their offset. They are copied at once, because a plugin may reuse its array. */
  append(chunk) {
    const offset = this.#length;
    this.#length += chunk.length;
    if (this.#length > this.#bytes.length) {
      this.#bytes = new Uint8Array(this.#bytes.buffer.transfer(Math.max(this.#length, 2 * offset)));
    }
    this.#bytes.set(chunk, offset);
    return offset;
  }

  bytes() {
    return this.#bytes.subarray(0, this.#length);
  }
}

/** The reason is logged, and the message of any exception but a Reject may quote the record. So it only says where that was thrown. */
function rejection(index, error) {
  if (error instanceof Reject) return { index, reason: error.message };
  if (showsExceptions) logging.log("trace", `exception ${index} ${describe(error)}`);
  if (!(error instanceof Error)) return { index, reason: "an exception that is not an Error" };
  const places = frames(error).filter((frame) => PLACE.test(frame));
  const place = (places.find((frame) => !frame.includes("node_modules/")) ?? places[0])?.match(PLACE)[1];
  return { index, reason: place ? `${error.name} at ${place}` : error.name };
}

const PLACE = /([\w.-]+\.[cm]?[jt]s:\d+)[:\d]*\)?$/;

/**
 * Returns the frames of an exception's stack, without those of the SDK.
 * @param {{ stack?: string }} error
 * @returns {string[]}
 */
function frames(error) {
  const lines = String(error.stack).split("\n");
  return lines.filter((line) => line.startsWith("    at ") && !/[ (](millrace|connector|function|http|socket|state|timers|windows)\.js:/.test(line));
}

/**
 * Returns the text and the stack of an exception, and those of its first causes.
 * @param {unknown} error
 * @returns {string}
 */
function describe(error, causes = 3) {
  try {
    if (!(error instanceof Error)) return `thrown: ${JSON.stringify(error) ?? String(error)}`.toWellFormed();
    // The host cuts a long report, and the stack is at its end.
    const lines = [`${error.name}: ${error.message}`.slice(0, 2000), ...frames(error)];
    if (error.cause !== undefined && causes > 0) lines.push(`caused by ${describe(error.cause, causes - 1)}`);
    return lines.join("\n").toWellFormed();
  } catch {
    return "an exception that cannot be converted to a text";
  }
}

const NOT_ASCII = /[^\0-\x7f]/;

// QuickJS has no native TextEncoder or TextDecoder, and a loop over the bytes is slow. Its conversions from and to Base64 are native, so these two
// functions go through Base64 and a string with one character for each byte. For ASCII, that string is the text.
function bytes(content) {
  if (content === null || content instanceof Uint8Array) return content;
  if (typeof content !== "string") throw new Reject("a key, value or header must be a Uint8Array, a text or null; for an object, use JSON.stringify, or stringify from ./json.js");
  return Uint8Array.fromBase64(btoa(NOT_ASCII.test(content) ? unescape(encodeURIComponent(content.toWellFormed())) : content));
}

function text(content) {
  if (content === null) return null;
  const characters = atob(content.toBase64());
  if (!NOT_ASCII.test(characters)) return characters;
  try {
    return decodeURIComponent(escape(characters));
  } catch {
    return null;
  }
}

/** Each header has the length of its name, the name, the length of its value (-1 for null), and the value. */
function readHeaders(data) {
  const headers = [];
  let end = 0;
  const next = () => {
    let [number, shift, byte] = [0, 0, 0x80];
    for (; byte & 0x80; shift += 7) {
      byte = data[end++];
      number |= (byte & 0x7f) << shift;
    }
    if (number & 1) return null;
    const start = end;
    end += number >>> 1;
    return data.subarray(start, end);
  };
  while (end < data.length) headers.push(Object.freeze({ name: text(next()) ?? "", value: next() }));
  // A change of the array would be lost, so it throws.
  return Object.freeze(headers);
}

function writeHeaders(headers) {
  const data = new Writer();
  for (const part of headers.flatMap(({ name, value }) => [bytes(name), bytes(value)])) {
    const varint = [];
    let number = part === null ? 1 : part.length * 2;
    for (; number >= 0x80; number >>>= 7) varint.push((number & 0x7f) | 0x80);
    data.append(Uint8Array.from([...varint, number]));
    if (part !== null) data.append(part);
  }
  return data.bytes();
}
