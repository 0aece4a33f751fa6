// The types of outputs.js, which only aggregates can import.

import type { Copy, Record } from "./millrace.js";

/**
 * Returns a result that is written to this topic instead of the first of `outputs`, as in `yield to("alerts", record.copy({ value }))`.
 * Throws a `Reject` if the attachment has no such output.
 */
export function to(topic: string, result: Record | Copy): Copy;
