"""Windows by record time, for aggregates.

They are stored in the state, with keys that begin with `window/`, `sessions/` and `times/`.
"""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import millrace
from componentize_py_types import Err

try:
    from wit_world.imports import windows as _host
except ImportError:
    raise RuntimeError("windows need `import millrace:plugin/windows@0.1.1;` in wit/world.wit") from None

_ENCODER = json.JSONEncoder(allow_nan=False, separators=(",", ":"))


@dataclass(slots=True)
class Window[T]:
    """A window of one key."""

    key: bytes
    #: Its first millisecond.
    start: int
    #: The millisecond after its last one.
    end: int
    #: The merged values of its records.
    value: T


class Windows[T]:
    """The windows of a plugin, which creates them once, in `configure`. Their values are stored as JSON.

    `table` is the table `window` of the config. `merge` combines two values; their order must not matter.

    `close` gets each window that closes, after the plugin's function, and yields the records for the output. Its
    record has the window's last millisecond as its timestamp. If the time has advanced without a record, it has nothing
    else. An exception rejects the record.
    """

    def __init__(
        self,
        table: dict[str, str] | None,
        merge: Callable[[T, T], T],
        close: Callable[[Window[T], millrace.Record], millrace.Results | None] | None = None,
    ) -> None:
        _call(_host.declare, json.dumps({} if table is None else {"window": table}))
        self._merge, self._close = merge, close
        millrace._windows = self

    def add(self, key: bytes | None, time: int, value: T) -> list[Window[T]]:
        """Adds a value to the open windows of a key at this time, and returns them. None is the empty key.

        Raises `Reject` if the time is negative, if the key has more than 8,000 KiB, or if the record is late and the
        config has `late = "reject"`.
        """
        # The bindings would trap on other arguments.
        if not isinstance(time, int) or not -(1 << 63) <= time < 1 << 63:
            raise millrace.Reject("the time of a window must be an integer of 64 bits")
        key, added = b"" if key is None else millrace._bytes(key), _encode(value)
        changed, values = [], []
        for merge in _call(_host.begin_add, key, time, millrace._position):
            # Each merge gets a value of its own, because it may change its arguments.
            value = _decode(added)
            for stored in merge.stored:
                value = self._merge(_decode(stored), value)
            values.append(_encode(value))
            if merge.bounds:
                changed.append(Window(key, merge.bounds[0], merge.bounds[1], value))
        _host.finish_add(values)
        return changed

    def _take_closed(self) -> list[Window[T]]:
        closed = _call(_host.take_closed)
        return [Window(it.key, it.start, it.end, _decode(it.value)) for it in closed] if self._close else []


def _call(function: Callable[..., Any], *arguments: object) -> Any:
    try:
        return function(*arguments)
    except Err as error:
        raise millrace.Reject(error.value) from None


def _encode(value: object) -> bytes:
    try:
        return b"%d" % value if type(value) is int else _ENCODER.encode(value).encode()
    except (TypeError, ValueError) as error:
        raise millrace.Reject(f"the value of a window cannot be stored: {error}") from None


def _decode(text: bytes) -> Any:
    try:
        return int(text) if text.isdigit() else json.loads(text)
    except ValueError:
        reason = "the state has an entry that is not of these windows; the plugin must begin anew"
        raise millrace.Reject(reason) from None
