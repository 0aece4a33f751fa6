// Swaps key and value, reverses the headers and adds one, and increments the timestamp. The timestamps 1 to 5 ask for other answers.

import { Reject, plugin } from "./millrace.js";

// The timestamps from 10 on call these instead. The test knows their lines.
const reused = new Uint8Array(4);
const others = {
  10: (record) => record.text.replace(/\d/g, "*"),
  11: async (record) => (record.value = await "masked"),
  12: async function* () {},
  13: (record) => JSON.parse(record.text),
  14: (record) => (reused.set(record.value.map((byte) => byte - 32)), (record.value = reused)),
  15: (record) => void record.headers.push({ name: "lost", value: null }),
  16: function* (record) {
    for (const value of JSON.parse(record.text)) yield record.copy({ value });
  },
  17: (record) => JSON.parse(record.text).map((value) => record.copy({ value, key: "k", headers: [], timestamp: 1 })),
  18: function* (record) {
    yield record;
    if (record.text === "returns") return record;
    if (record.text === "object") yield {};
    if (record.text === "twice") yield ((record.value = null), record);
  },
  19: (record) => [record, record],
  20: (record) => (record.value = String(Math.random())),
};

export const { lifecycle, transform } = plugin({
  transform(record, { suffix }) {
    const { key, value, headers, timestamp } = record;
    if (timestamp in others) return others[timestamp](record);
    if (timestamp === 1) return;
    if (timestamp === 5) record.emit();
    record.headers = [];
    if (timestamp === 2) return;
    [record.key, record.value] = [record.text ?? value, key];
    record.headers = [{ name: "suffix", value: suffix }, ...headers].reverse();
    if (timestamp === 3) record.drop();
    if (timestamp === 4) throw new Reject(suffix);
    record.timestamp += 1;
    if (timestamp === 5) record.emit();
  },
});
