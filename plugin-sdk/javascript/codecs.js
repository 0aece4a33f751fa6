// The broker's codecs for Avro and Protobuf. codecs.d.ts documents them.

import host from "millrace:plugin/codecs@0.1.1";
import { internal } from "./millrace.js";

export class Codec {
  #number;

  /** @param {import("./codecs.js").Schema} schema */
  constructor(schema) {
    this.#number = internal.callHost(() => host.parse(JSON.stringify(schema)));
  }

  /** @param {Uint8Array} bytes */
  validate(bytes) {
    internal.callHost(() => host.validate(this.#number, internal.bytes(bytes)));
  }

  /** @param {Uint8Array} bytes */
  decode(bytes) {
    return internal.text(internal.callHost(() => host.decode(this.#number, internal.bytes(bytes))));
  }

  /** @param {Uint8Array | string} json */
  encode(json) {
    return internal.callHost(() => host.encode(this.#number, internal.bytes(json)));
  }
}
