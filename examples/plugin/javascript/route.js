// Writes the records whose value contains the text `contains` of the config to the topic `then`, and the others to `otherwise`.

import { Output, plugin } from "./millrace.js";

export const { lifecycle, route } = plugin({
  // Runs when a topic file is applied. An exception refuses the file.
  configure({ contains, then, otherwise }) {
    if (typeof contains !== "string") throw new Error("`contains`: expected a text");
    return { contains, then: Output.named(then), otherwise: Output.named(otherwise) };
  },

  // Runs for each record.
  route(record, { contains, then, otherwise }) {
    // A record without a value is a tombstone. It deletes its key, which either topic may have.
    if (record.value === null) return [then, otherwise];
    return record.text?.includes(contains) ? then : otherwise;
  },
});
