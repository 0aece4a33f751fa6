// The state of an aggregate. state.d.ts documents it.

import host from "millrace:plugin/state@0.1.1";
import { Reject, internal } from "./millrace.js";

function bytes(content) {
  if (content === null) throw new Reject("keys and values of the state cannot be null");
  return internal.bytes(content);
}

// An expiry that does not fit 64 bits means never.
function expiry(expires) {
  if (expires === null) return null;
  const time = Math.trunc(Number(expires));
  if (!(time > -Infinity)) throw new Reject("the expiry of an entry must be a time in milliseconds, or Infinity for never");
  return time >= 2 ** 63 ? null : Math.max(time, Number.MIN_SAFE_INTEGER);
}

const [LEAST, MOST] = [-(2n ** 63n), 2n ** 63n - 1n];

/** The largest timestamps are rounded up to 2 ** 63 as numbers. */
const toInt64 = (time) => (time >= 2 ** 63 ? MOST : time < -(2 ** 63) ? LEAST : BigInt(time));

let streamTime = 0;
/** The timestamp of the current record, until the plugin reads the stream time. */
let origin = null;

// The broker adds the lead of a record over the stream time, because it expects a time that is computed from the stream time.
// A plugin that has not read that means the time itself.
function withoutLead(time) {
  if (time === null || origin === null || origin <= streamTime || (streamTime === 0 && time > origin)) return time;
  return time - (origin - streamTime);
}

export const state = {
  get time() {
    origin = null;
    return streamTime;
  },
  set time(time) {
    streamTime = time;
  },
  get: (key) => host.get(bytes(key)) ?? null,
  text: (key) => internal.text(state.get(key)),
  put: (key, value, expires = null) => {
    const time = internal.isFiring ? expiry(expires) : withoutLead(expiry(expires));
    host.put(bytes(key), bytes(value), time === null ? null : toInt64(time));
  },
  delete: (key) => void host.delete(bytes(key)),
  *scan(start = "", end = null) {
    for (let entries; (entries = host.scan(bytes(start), internal.bytes(end), 100)).length; ) {
      start = Uint8Array.from([...entries.at(-1)[0], 0]);
      yield* entries;
    }
  },
};

// What the timers before a record read says nothing about that record.
internal.afterTimers = (record) => void (origin = record.timestamp);

internal.process = (record, call) => {
  origin = record.timestamp;
  streamTime = Number(host.beginRecord(toInt64(origin)));
  try {
    call(record);
  } catch (error) {
    host.undoRecord();
    throw error;
  }
};
