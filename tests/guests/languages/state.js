// Stores each record with a value. One without emits and deletes the entries from its key on and before "z".

import { plugin } from "./millrace.js";
import { state } from "./state.js";

export const { lifecycle, aggregate } = plugin({
  aggregate(record) {
    if (record.value !== null) return state.put(record.key, record.value);
    for ([record.key, record.value] of state.scan(record.key, "z")) {
      record.emit();
      state.delete(record.key);
    }
  },
});
