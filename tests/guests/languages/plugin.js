// Swaps key and value, reverses the headers and adds one, and increments the timestamp. The timestamps 1 to 5 ask for other answers.

import { plugin } from "./millrace.js";

export const { lifecycle, transform } = plugin({
  transform(record, { suffix }) {
    const { key, value, headers, timestamp } = record;
    if (timestamp === 1) return;
    if (timestamp === 5) record.emit();
    record.headers = [];
    if (timestamp === 2) return;
    [record.key, record.value] = [record.text ?? value, key];
    record.headers = [{ name: "suffix", value: suffix }, ...headers].reverse();
    if (timestamp === 3) record.drop();
    if (timestamp === 4) throw new Error(suffix);
    record.timestamp += 1;
    if (timestamp === 5) record.emit();
  },
});
