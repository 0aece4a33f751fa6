// The types of table-history.js, which plugins of every kind can import.

import type { Content } from "./millrace.js";

/** The earlier rows of the attachment's `table`, which needs a `history`. They are not available in `configure`. */
export const history: {
  /** Returns the value that a key had at a time, or null. Throws a `Reject` if the table's history does not reach back that far. */
  get(key: Content, time: number): Uint8Array | null;
  /** Returns the value as text, or null if there is none or it is not UTF-8. */
  text(key: Content, time: number): string | null;
};
