// The types of timers.js, which only aggregates can import.

import type { Content, Record, Results } from "./millrace.js";

/** A timer that fires. It is no longer set. */
export interface Timer {
  readonly key: Uint8Array;
  /** The time for which it was set. */
  readonly time: number;
  /** The value with which it was set. */
  readonly value: Uint8Array;
  /** The value as text, or null if it is not UTF-8. */
  readonly text: string | null;
}

/**
 * Gets each timer that fires, and yields the records for the output. It can use the state and set timers. The record has the timer's key and
 * time, a null value and no headers. An exception stops the plugin under every fault policy.
 */
export type Fire = (timer: Timer, record: Record) => Results | void;

/**
 * Timers by record time. They fire in the order of time and key, before the record that advances the stream time to them. They are stored in
 * the state, with keys that begin with `timer/` and `timers/`.
 */
export class Timers {
  /** A plugin creates its timers once, in `configure`. */
  constructor(fire: Fire);
  /**
   * Sets the timer of a key, and replaces the one that it has. Null is the empty key or value. Throws a `Reject` if the time is negative, if
   * key and value together have more than 64 KiB, or if a timer fires and the time is not after its own.
   */
  set(key: Content, time: number, value?: Content): void;
  /** Removes the timer of a key, if it has one. */
  cancel(key: Content): void;
}
