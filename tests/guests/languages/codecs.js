// Encodes the JSON of a value with the schema that is its config, and decodes it again. tests/clients/codecs.rs has its results.

import { Codec } from "./codecs.js";
import { plugin } from "./millrace.js";

export const { lifecycle, transform } = plugin({
  configure: (config) => new Codec(config),

  *transform(record, codec) {
    const bytes = codec.encode(record.value);
    codec.validate(bytes);
    yield record.copy({ key: bytes, value: codec.decode(bytes) });
  },
});
