// Keeps the records whose value contains the text `contains` of the config.

import { plugin } from "./millrace.js";

export const { lifecycle, filter } = plugin({
  // Runs when a topic file is applied. An exception refuses the file.
  configure({ contains }) {
    if (typeof contains !== "string") throw new Error("`contains`: expected a text");
    return contains;
  },

  // Runs for each record.
  filter(record, contains) {
    return record.text?.includes(contains) ?? false;
  },
});
