// Appends the text `suffix` of the config to every value, and rejects values that already have it.

import { Reject, plugin } from "./millrace.js";

export const { lifecycle, transform } = plugin({
  // Runs when a topic file is applied. An exception refuses the file.
  configure({ suffix }) {
    if (typeof suffix !== "string") throw new Error("`suffix`: expected a text");
    return suffix;
  },

  // Runs for each record. Only what it yields is stored: one record, several, or none.
  *transform(record, suffix) {
    // A record without a value is a tombstone: on a compacted topic it deletes the key.
    if (record.value === null) {
      yield record;
      return;
    }
    const { text } = record;
    // The producer gets the reason.
    if (text === null) throw new Reject("the value is not UTF-8");
    if (text.endsWith(suffix)) throw new Reject("the value already has the suffix");
    yield record.copy({ value: text + suffix });
  },
});
