// The choice among the outputs of an aggregate. outputs.d.ts documents it.

import host from "millrace:plugin/outputs@0.1.1";
import { internal, Reject } from "./millrace.js";
// With this module, the build refuses other kinds of plugins, which would ignore the choice.
import "./state.js";

/** @import { Copy, Record } from "./millrace.js" */

/** @type {string[] | undefined} */
let topics;

/** @type {(topic: string, result: Record | Copy) => Copy} */
export function to(topic, result) {
  topics ??= internal.context("outputs")?.split(",") ?? [];
  // The topic may come from the record, so the reason does not quote it.
  if (!topics.includes(topic)) throw new Reject(`the topic of a result is none of \`outputs\`: ${topics.join(", ")}`);
  return internal.withOutput(result, topics.indexOf(topic));
}

internal.choose = (outputs) => {
  if (outputs.some(Boolean)) host.choose(new Uint32Array(outputs));
};
