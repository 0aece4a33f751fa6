// Writes each record as a line to the log of the connector. Replace the log with the other system.

import { defineSink } from "./connector.js";

export const { connector, sink } = defineSink({
  settings: {
    prefix: { type: "text", default: "received", doc: "The beginning of each line." },
  },

  // Runs for each task. It may connect to the other system, with socket.js.
  open({ prefix }) {
    /** @type {string[]} */
    const lines = [];
    return {
      put(batch) {
        for (const record of batch.records) {
          const { offset, text } = record;
          // The setting `errors.tolerance` decides whether the task fails or skips the record.
          if (text === null) batch.reject(record, "the value is not text");
          else lines.push(`${prefix} ${offset}: ${text}`);
        }
      },

      // The broker saves the offset only after this call, so no record is lost in the buffer.
      flush() {
        for (const line of lines.splice(0)) console.log(line);
      },
    };
  },
});
