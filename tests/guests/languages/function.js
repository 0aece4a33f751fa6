// Does the same as function.rs.

import { functionPlugin } from "./function.js";
import { Reject } from "./millrace.js";

function choose(choice, integers, decimal, float, text, suffix) {
  if (choice === 1) return integers.reduce((sum, integer) => sum + BigInt(integer), 0n);
  if (choice === 2) return decimal;
  if (choice === 3) return -float;
  if (choice === 4) return text === null ? null : text + suffix;
  while (choice === 5);
  throw new Reject("no such choice");
}

export const { lifecycle, evaluate } = functionPlugin(choose, (config) => config.suffix);
