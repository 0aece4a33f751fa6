// Where the records of a plugin come from. inputs.d.ts documents it.

import host from "millrace:plugin/inputs@0.1.1";
import { internal } from "./millrace.js";

/** The bytes of a record in the index of inputs.wit. */
const ENTRY = 16;

/** @type {{ batch: object, topics: string[], index: DataView } | undefined} The answer of the broker for the last batch. */
let known;

/** @type {() => import("./inputs.js").Origin | null} */
export function origin() {
  if (known?.batch !== internal.batch()) {
    const { topics, index } = host.get();
    known = { batch: internal.batch(), topics, index: new DataView(index.buffer, index.byteOffset, index.length) };
  }
  const [{ topics, index }, at] = [known, ENTRY * internal.position()];
  if (internal.isFiring || at >= index.byteLength) return null;
  const offset = index.getUint32(at + 12, true) * 2 ** 32 + index.getUint32(at + 8, true);
  return { topic: topics[index.getUint32(at, true)] ?? "", partition: index.getUint32(at + 4, true), offset };
}

/** @type {() => string[]} */
export const inputs = () => (internal.context("inputs") ?? internal.context("topic"))?.split(",") ?? [];

/** @type {() => string[]} */
export const broadcast = () => internal.context("broadcast")?.split(",") ?? [];
