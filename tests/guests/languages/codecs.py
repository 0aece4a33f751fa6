"""Encodes the JSON of a value with the schema that is its config, and decodes it again.

tests/clients/codecs.rs has its results.
"""

import millrace
from millrace_codecs import Codec


def convert(record: millrace.Record, codec: Codec) -> millrace.Results:
    content = codec.encode(record.value or b"")
    codec.validate(content)
    yield record.copy(key=content, value=codec.decode(content))


Lifecycle, Transform = millrace.transform_plugin(convert, Codec)
