// Counts the records of each key in windows of `seconds`, and emits each new count. Records of earlier windows are left out.

import { Reject, plugin } from "./millrace.js";
import { state } from "./state.js";

export const { lifecycle, aggregate } = plugin({
  // Runs when a topic file is applied. An exception refuses the file.
  configure({ seconds }) {
    if (!(seconds >= 1)) throw new Error("`seconds`: expected at least 1");
    return Math.floor(seconds) * 1000;
  },

  // Runs for each record. What it yields is written to the output.
  *aggregate(record, size) {
    if (record.key === null) throw new Reject("the record has no key");
    const start = state.time - (state.time % size);
    if (record.timestamp < start) return;
    const count = String(Number(state.text(record.key)) + 1);
    // The count is deleted when a record of a later window arrives.
    state.put(record.key, count, start + size);
    yield record.copy({ value: count });
  },
});
