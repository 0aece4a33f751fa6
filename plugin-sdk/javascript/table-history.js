// The earlier rows of a plugin's table. table-history.d.ts documents them.

import host from "millrace:plugin/table-history@0.1.1";
import { internal, Reject } from "./millrace.js";

/** @type {typeof import("./table-history.js").history} */
export const history = {
  get(key, time) {
    if (!Number.isSafeInteger(time)) throw new Reject("the time of a look-up must be an integer below 2 ** 53");
    return key === null ? null : (internal.callHost(() => host.getAt(internal.bytes(key), BigInt(time))) ?? null);
  },
  text: (key, time) => internal.text(history.get(key, time)),
};
