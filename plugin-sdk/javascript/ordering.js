// What the results of an aggregate have to do with the order of its records. ordering.d.ts documents it.

import host from "millrace:plugin/ordering@0.1.1";

/** @type {() => void} */
export const declareAnyOrder = () => void host.declareAnyOrder();

/** @type {(milliseconds: number) => void} */
export function declareDelay(milliseconds) {
  if (!Number.isSafeInteger(milliseconds) || milliseconds < 0) throw new Error("a delay must be an integer from 0 on");
  host.declareDelay(BigInt(milliseconds));
}
