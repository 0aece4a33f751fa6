// The SDK for Millrace plugins in JavaScript. It translates between records and the interface in wit/. millrace.d.ts documents it.
//
// A plugin can also write to the broker's log:
//
//     import logging from "millrace:plugin/logging@0.1.0";
//     logging.log("info", "a text");

// The numbers of types.wit, transform.wit and route.wit.
const WORDS = 8;
const NULL = 0xffffffff;
const UNCHANGED = 0xfffffffe;
const KEEP = 0;
const DROP = 1;
const REJECT = 2;
const CHANGE = 4;
const SEVERAL = 5;
const BY_KEY = 0xffffffff;
const SAME_PARTITION = 0xfffffffe;

/** The topics in the `outputs` of the attachment. */
let topics = [];

/** For state.js, which only aggregates can import. It replaces `process`. */
export const internal = { bytes, text, process: (record, call) => call(record) };

export function plugin({ configure = (config) => config, filter, transform, route, aggregate }) {
  let config;
  return {
    lifecycle: {
      configure(setup) {
        topics = new Map(setup.context).get("outputs")?.split(",") ?? [];
        try {
          config = configure(JSON.parse(setup.config));
        } catch (error) {
          throw reason(error);
        }
      },
    },
    filter: { filter: (batch) => filterBatch(batch, (record) => filter(record, config)) },
    transform: { transform: (batch) => transformBatch(batch, (record) => transform(record, config)) },
    route: { route: (batch) => routeBatch(batch, (record) => route(record, config)) },
    aggregate: { aggregate: (batch) => aggregateBatch(batch, (record) => aggregate(record, config)) },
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

  /** Returns the words for a copy of the record with this index. */
  static answer(output, index) {
    if (!(output instanceof Output)) throw new TypeError("the router returned neither an Output nor an array of them");
    return [index, output.#topic, output.#partition | 0];
  }
}

export class Record {
  #data;
  #words;
  #changes = {};
  #isDropped = false;
  #emitted;

  constructor(data, words) {
    this.#data = data;
    this.#words = words;
  }

  get key() {
    return this.#part("key", 0);
  }

  set key(key) {
    this.#changes.key = bytes(key);
  }

  get value() {
    return this.#part("value", 2);
  }

  set value(value) {
    this.#changes.value = bytes(value);
  }

  get text() {
    return text(this.value);
  }

  get headers() {
    return readHeaders(this.#part("headers", 4));
  }

  set headers(headers) {
    this.#changes.headers = writeHeaders(headers);
  }

  get timestamp() {
    return this.#changes.timestamp ?? (this.#words[7] | 0) * 2 ** 32 + (this.#words[6] >>> 0);
  }

  set timestamp(timestamp) {
    if (!Number.isInteger(timestamp)) throw new TypeError("a timestamp must be an integer");
    this.#changes.timestamp = timestamp;
  }

  drop() {
    this.#isDropped = true;
  }

  emit() {
    const copy = { ...this.#changes };
    for (const part of ["key", "value"]) copy[part] &&= copy[part].slice();
    (this.#emitted ??= []).push(copy);
  }

  #part(name, word) {
    if (name in this.#changes) return this.#changes[name];
    // QuickJS receives the words as signed integers.
    const offset = this.#words[word] >>> 0;
    const length = this.#words[word + 1] >>> 0;
    return length === NULL ? null : this.#data.subarray(offset, offset + length);
  }

  /** Returns the verdict for a record, and appends its changes to the answer for the batch. */
  static answer(record, data, spans) {
    if (record.#emitted) {
      spans.push(record.#emitted.length);
      for (const changes of record.#emitted) writeChanges(changes, data, spans);
      return SEVERAL;
    }
    if (record.#isDropped) return DROP;
    if (Object.keys(record.#changes).length === 0) return KEEP;
    writeChanges(record.#changes, data, spans);
    return CHANGE;
  }

  /** Returns the changes of each copy that a record has emitted. */
  static emitted(record) {
    return record.#emitted ?? [];
  }
}

function writeChanges(changes, data, spans) {
  for (const part of ["key", "value", "headers"]) {
    if (!(part in changes)) spans.push(0, UNCHANGED);
    else if (changes[part] === null) spans.push(0, NULL);
    else spans.push(data.append(changes[part]), changes[part].length);
  }
  const { timestamp = -(2 ** 63) } = changes;
  spans.push(timestamp, Math.floor(timestamp / 2 ** 32));
}

function filterBatch({ data, index }, filter) {
  const keep = new Uint8Array(Math.ceil(index.length / WORDS / 8));
  const rejected = forEachRecord(data, index, (record, i) => {
    const isKept = filter(record);
    if (typeof isKept !== "boolean") throw new TypeError("the filter returned neither true nor false");
    if (isKept) keep[i >> 3] |= 1 << (i & 7);
  });
  return { keep, rejected };
}

function transformBatch({ data, index }, transform) {
  const [changed, spans] = [new Writer(), []];
  const verdicts = new Uint8Array(index.length / WORDS).fill(REJECT);
  const rejected = forEachRecord(data, index, (record, i) => {
    transform(record);
    verdicts[i] = Record.answer(record, changed, spans);
  });
  // QuickJS passes the words as signed integers.
  return { verdicts, data: changed.bytes(), spans: spans.map((word) => word | 0), rejected };
}

function routeBatch({ data, index }, route) {
  const copies = [];
  const rejected = forEachRecord(data, index, (record, i) => {
    copies.push(...[route(record)].flat().flatMap((output) => Output.answer(output, i)));
  });
  return { copies, rejected };
}

function aggregateBatch({ data, index }, aggregate) {
  const [changed, spans] = [new Writer(), []];
  const rejected = forEachRecord(data, index, (record, i) => {
    internal.process(record, aggregate);
    for (const changes of Record.emitted(record)) {
      spans.push(i);
      writeChanges(changes, changed, spans);
    }
  });
  return { data: changed.bytes(), spans: spans.map((word) => word | 0), rejected };
}

/** Calls a function for each record. Returns the records for which it threw an exception, with the reasons. */
function forEachRecord(data, index, call) {
  const rejected = [];
  for (let i = 0; i * WORDS < index.length; i++) {
    try {
      call(new Record(data, index.slice(i * WORDS, (i + 1) * WORDS)), i);
    } catch (error) {
      rejected.push({ index: i, reason: reason(error) });
    }
  }
  return rejected;
}

/** Bytes that are written one after the other. */
class Writer {
  #chunks = [];
  #length = 0;

  /** Appends bytes and returns their offset. */
  append(chunk) {
    this.#chunks.push(chunk);
    this.#length += chunk.length;
    return this.#length - chunk.length;
  }

  bytes() {
    const all = new Uint8Array(this.#length);
    let end = 0;
    for (const chunk of this.#chunks) {
      all.set(chunk, end);
      end += chunk.length;
    }
    return all;
  }
}

function reason(error) {
  return error instanceof Error && error.name === "Error" ? error.message : String(error);
}

const NOT_ASCII = /[^\0-\x7f]/;

// QuickJS has neither TextEncoder nor TextDecoder, and a loop over the bytes is slow. Its conversions from and to Base64 are native, so these two
// functions go through Base64 and a string with one character for each byte. For ASCII, that string is the text.
function bytes(content) {
  if (content === null || content instanceof Uint8Array) return content;
  if (typeof content !== "string") throw new TypeError("expected a Uint8Array, a text or null");
  return Uint8Array.fromBase64(btoa(NOT_ASCII.test(content) ? unescape(encodeURIComponent(content)) : content));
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
  let at = 0;
  const next = () => {
    let [number, shift, byte] = [0, 0, 0x80];
    for (; byte & 0x80; shift += 7) {
      byte = data[at++];
      number |= (byte & 0x7f) << shift;
    }
    if (number & 1) return null;
    const start = at;
    at += number >>> 1;
    return data.subarray(start, at);
  };
  while (at < data.length) headers.push({ name: text(next()) ?? "", value: next() });
  return headers;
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
