// Masks each run of 13 or more digits, except for the last `keep` digits.

import { Reject, plugin } from "./millrace.js";

export const { lifecycle, transform } = plugin({
  configure({ keep }) {
    if (!Number.isInteger(keep) || keep < 0) throw new Error("`keep`: expected a number of digits");
    return keep;
  },

  // Only what this generator yields is stored.
  *transform(record, keep) {
    // A record without a value is a tombstone: on a compacted topic it deletes the key.
    if (record.value === null) {
      yield record;
      return;
    }
    const { text } = record;
    // Regular expressions need a text. A value that cannot be searched must not be stored.
    if (text === null) throw new Reject("the value is not UTF-8");
    const masked = text.replace(/\d{13,}/g, (digits) => digits.substring(digits.length - keep).padStart(digits.length, "*"));
    yield masked === text ? record : record.copy({ value: masked });
  },
});
