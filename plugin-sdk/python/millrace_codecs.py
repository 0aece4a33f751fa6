"""The broker's codecs for Avro and Protobuf, for plugins of every kind."""

import json
from collections.abc import Callable
from typing import Any

import millrace
from componentize_py_types import Err

try:
    from wit_world.imports import codecs as _host
except ImportError:
    raise RuntimeError("a codec needs `import millrace:plugin/codecs@0.1.1;` in wit/world.wit") from None


class Codec:
    """Checks and converts keys and values. The methods raise a `Reject` that names the field.

    Create it once, in `configure`, because it counts towards the memory of the instance until that ends. `schema` has
    `avro` or `protobuf` with the text, and optionally `message`, `references` and `id`, as wit/codecs.wit describes.
    """

    def __init__(self, schema: dict[str, Any]) -> None:
        self._number: int = _call(_host.parse, json.dumps(schema))

    def validate(self, content: bytes) -> None:
        """Checks a key or a value. A field of Protobuf that the schema lacks is an error."""
        _call(_host.validate, self._number, millrace._bytes(content))

    def decode(self, content: bytes) -> bytes:
        """Returns the JSON of a key or a value. A field of Protobuf that the schema lacks is left out."""
        return bytes(_call(_host.decode, self._number, millrace._bytes(content)))

    def encode(self, content: bytes) -> bytes:
        """Returns the key or the value for JSON. A field that the schema lacks is an error."""
        return bytes(_call(_host.encode, self._number, millrace._bytes(content)))


def _call(function: Callable[..., Any], *arguments: object) -> Any:
    try:
        return function(*arguments)
    except Err as error:
        raise millrace.Reject(error.value) from None
