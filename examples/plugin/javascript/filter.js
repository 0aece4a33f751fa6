// Keeps the records whose value contains the text `contains` of the config, and tombstones.

import { plugin } from "./millrace.js";

export const { lifecycle, filter } = plugin({
  // Runs when a topic file is applied. An exception refuses the file.
  configure({ contains }) {
    if (typeof contains !== "string") throw new Error("`contains`: expected a text");
    return contains;
  },

  // Runs for each record.
  filter(record, contains) {
    // A record without a value is a tombstone. Without it, a compacted topic would have its key for ever.
    return record.text?.includes(contains) ?? record.value === null;
  },
});
