// The table of a plugin. table.d.ts documents it.

import host from "millrace:plugin/table@0.1.1";
import { internal } from "./millrace.js";

/** @type {typeof import("./table.js").table} */
export const table = {
  get: (key) => (key === null ? null : (host.get(internal.bytes(key)) ?? null)),
  text: (key) => internal.text(table.get(key)),
};
