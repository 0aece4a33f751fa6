// The types of state.js, which only aggregates can import.

/** Bytes, or a text that is stored as UTF-8. */
export type Bytes = Uint8Array | string;

/** The keys and values for the partition of the current record. They are committed together with the emitted records. */
export const state: {
  /** The stream time: the largest timestamp of the partition's records so far, or after a repartition the time of the slowest upstream partition. */
  readonly time: number;
  /** Returns the value of a key, or null. */
  get(key: Bytes): Uint8Array | null;
  /** Returns the value as text, or null if there is none or it is not UTF-8. */
  text(key: Bytes): string | null;
  /**
   * Sets the value of a key. It is deleted when the stream time reaches `expires`, and never if that is `Infinity` or missing. Throws a `Reject`
   * if it is no time, such as `NaN`. Compute it from the record's timestamp or from `time`. A plugin that reads `time` must use that.
   */
  put(key: Bytes, value: Bytes, expires?: number): void;
  /** Deletes a key. */
  delete(key: Bytes): void;
  /** Yields the keys from `start` on and before `end` in their order, with their values. */
  scan(start?: Bytes, end?: Bytes): Iterable<[Uint8Array, Uint8Array]>;
};
