// Writes a numbered record at each interval. Replace the counter with a position in the other system.

import { defineSource } from "./connector.js";

// Names what is read, such as a table or a file. Each source partition has its own offset.
const PARTITION = { counter: "main" };

export const { connector, source } = defineSource({
  settings: {
    topic: { type: "text", required: true, doc: "The topic." },
    "interval.ms": { type: "integer", default: 1000, doc: "The time between two records." },
  },

  // Runs for each task. It may connect to the other system, with socket.js.
  open(config, saved) {
    let next = saved.get(PARTITION)?.next ?? 0;
    console.log(`continuing at ${next}`);
    return {
      poll(polled) {
        polled.add(config.topic, { value: `record ${next}` });
        next++;
        // The broker stores the records and the offset in one transaction.
        polled.setOffset(PARTITION, { next });
        polled.idle(config["interval.ms"]);
      },
    };
  },
});
