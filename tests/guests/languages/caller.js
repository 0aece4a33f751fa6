// Appends the principal, the name and the groups of the caller to the value.

import { Reject, plugin } from "./millrace.js";

export const { lifecycle, transform, caller } = plugin({
  usesCaller: true,
  /** @param {import("./millrace.js").Record} record */
  transform(record) {
    if (record.caller === null) throw new Reject("nobody");
    const { principal, name, groups } = record.caller;
    record.value = [record.text, principal, name, ...groups].join(" ");
  },
});
