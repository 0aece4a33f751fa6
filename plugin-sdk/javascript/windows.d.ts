// The types of windows.js, which only aggregates can import.

import type { Content, Record, Results } from "./millrace.js";

/** How records are grouped by time: the table `window` of the config. A period is a text such as `500ms`, `10s`, `5m`, `1h` or `7d`. */
export type WindowTable = (
  | { tumbling: string }
  | { hopping: string; every: string }
  | { sliding: string }
  | { session: string }
  | { calendar: "day" | "week" | "month" | "year"; zone?: string }
) & {
  grace?: string;
  late?: "drop" | "reject";
};

/** A window of one key. */
export interface Window<T> {
  key: Uint8Array;
  /** Its first millisecond. */
  start: number;
  /** The millisecond after its last one. */
  end: number;
  /** The merged values of its records. */
  value: T;
}

/** What a plugin does with the values of its windows. */
export interface WindowFunctions<T> {
  /** Combines two values. Their order must not matter. */
  merge(a: T, b: T): T;
  /**
   * Gets each window that closes, after `aggregate`, and yields the records for the output. The record has the window's last millisecond as its
   * timestamp. If the time has advanced without a record, it has nothing else. An exception rejects the record.
   */
  close?(window: Window<T>, record: Record): Results | void;
}

/** Windows by record time. Their values are stored as JSON in the state, with keys that begin with `window/`, `sessions/` and `times/`. */
export class Windows<T = any> {
  /** A plugin creates its windows once, in `configure`. A wrong table throws. */
  constructor(table: WindowTable, functions: WindowFunctions<T>);
  /**
   * Adds a value to the open windows of a key at this time, and returns them. Null is the empty key. Throws a `Reject` if the time is negative,
   * if the key has more than 8,000 KiB, or if the record is late and the config has `late = "reject"`.
   */
  add(key: Content, time: number, value: T): Window<T>[];
}
