"""Where the records of a plugin come from. This is for plugins of every kind."""

from dataclasses import dataclass
from struct import Struct

import millrace

try:
    from wit_world.imports import inputs as _host
except ImportError:
    raise RuntimeError("inputs need `import millrace:plugin/inputs@0.1.1;` in wit/world.wit") from None

_ENTRY = Struct("<IIQ")

#: The data of the last batch, and the topics and the index that the broker has returned for it.
_known: tuple[bytes | None, list[str], bytes] = (None, [], b"")


@dataclass(frozen=True, slots=True)
class Origin:
    """The place of a record."""

    topic: str
    partition: int
    offset: int


def origin(record: millrace.Record) -> Origin | None:
    """Returns the place of a record. It is None for a timer, in a call without records, and outside the stage follow."""
    global _known
    if _known[0] is not record._data:
        origins = _host.get()
        _known = (record._data, origins.topics, origins.index)
    (_, topics, index), at = _known, _ENTRY.size * record._at
    if at >= len(index) or (millrace._timers and millrace._timers._is_firing):
        return None
    topic, partition, offset = _ENTRY.unpack_from(index, at)
    return Origin(topics[topic], partition, offset)


def inputs() -> list[str]:
    """Returns the topic of the plugin's file, followed by its other inputs. It is known from `configure` on."""
    return _topics("inputs") or _topics("topic")


def broadcast() -> list[str]:
    """Returns the topics in the attachment's `broadcast`. They are known from `configure` on."""
    return _topics("broadcast")


def _topics(name: str) -> list[str]:
    return millrace._context.get(name, "").replace(",", " ").split()
