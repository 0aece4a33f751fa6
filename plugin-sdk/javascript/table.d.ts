// The types of table.js, which plugins of every kind can import.

import type { Content } from "./millrace.js";

/** The compacted topic that the attachment names as its `table`. It is not available in `configure`. */
export const table: {
  /** Returns the last value of a key, or null. A null key has no value. */
  get(key: Content): Uint8Array | null;
  /** Returns the value as text, or null if there is none or it is not UTF-8. */
  text(key: Content): string | null;
};
