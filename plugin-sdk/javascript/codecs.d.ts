// The types of codecs.js, which plugins of every kind can import.

/** A schema has the text of `avro` or of `protobuf`. */
export interface Schema {
  avro?: string;
  protobuf?: string;
  /** The full name of the message. The default is the first one. With an `id`, `*` accepts each message of the file. */
  message?: string;
  /** The schemas that it uses, each after those that it uses itself. */
  references?: { name: string; text: string }[];
  /** The id with which values begin, in Confluent's wire format. Without it, a value is only the payload. */
  id?: number;
}

/** Checks and converts keys and values with the broker's codecs. The methods throw a `Reject` that names the field. */
export class Codec {
  /** Create it once, in `configure`, because it counts towards the memory of the instance until that ends. */
  constructor(schema: Schema);
  /** Checks a key or a value. A field of Protobuf that the schema lacks is an error. */
  validate(bytes: Uint8Array): void;
  /** Returns the text of its JSON. A field of Protobuf that the schema lacks is left out. */
  decode(bytes: Uint8Array): string;
  /** Returns the key or the value for the text of JSON. A field that the schema lacks is an error. */
  encode(json: Uint8Array | string): Uint8Array;
}
