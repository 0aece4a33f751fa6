// count-by-window with the windows of the broker. A record with the value "refused" is added and then rejected.

import { plugin } from "./millrace.js";
import { Windows } from "./windows.js";

/** @type {(window: import("./windows.js").Window<number>, record: import("./millrace.js").Record) => import("./millrace.js").Copy[]} */
const result = ({ key, start, end, value: count }, record) => [
  record.copy({ key, value: JSON.stringify({ start, end, count }) }),
];

export const { lifecycle, aggregate } = plugin({
  configure({ window, updates }) {
    /** @type {Windows<number>} */
    const windows = new Windows(window, { merge: (a, b) => a + b, close: updates ? undefined : result });
    return { windows, updates };
  },

  aggregate(record, { windows, updates }) {
    const changed = windows.add(record.key, record.timestamp, 1);
    if (record.text === "refused") windows.add(record.key, -1, 1);
    return updates ? changed.flatMap((window) => result(window, record)) : [];
  },
});
