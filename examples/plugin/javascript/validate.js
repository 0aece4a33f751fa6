// Rejects the records whose value is longer than `limit` of the config.

import { Reject, plugin } from "./millrace.js";

export const { lifecycle, filter } = plugin({
  // Runs when a topic file is applied. An exception refuses the file.
  configure({ limit }) {
    if (typeof limit !== "number") throw new Error("`limit`: expected a number");
    return limit;
  },

  // Runs for each record.
  filter(record, limit) {
    const length = record.value?.length ?? 0;
    // The producer gets the reason. It is also logged, so it should not contain the value.
    if (length > limit) throw new Reject(`the value has ${length} bytes, and the limit is ${limit}`);
    return true;
  },
});
