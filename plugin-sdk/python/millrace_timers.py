"""Timers by record time, for aggregates.

They fire in the order of time and key, before the record that advances the stream time to them. They are stored in the
state, with keys that begin with `timer/` and `timers/`.
"""

from collections.abc import Callable
from dataclasses import dataclass

import millrace
from componentize_py_types import Err

try:
    from wit_world.imports import timers as _host
except ImportError:
    raise RuntimeError("timers need `import millrace:plugin/timers@0.1.1;` in wit/world.wit") from None


@dataclass(frozen=True, slots=True)
class Timer:
    """A timer that fires. It is no longer set."""

    key: bytes
    #: The time for which it was set.
    time: int
    #: The value with which it was set.
    value: bytes


class Timers:
    """The timers of a plugin, which creates them once, in `configure`.

    `fire` gets each timer that fires, and yields the records for the output. It can use the state and set timers. Its
    record has the timer's key and time, no value and no headers. An exception stops the plugin under every fault policy.
    """

    def __init__(self, fire: Callable[[Timer, millrace.Record, millrace.State], millrace.Results | None]) -> None:
        if millrace._timers:
            raise ValueError("a plugin can set up its timers only once")
        _host.declare()
        self._fire, self._is_firing = fire, False
        millrace._timers = self

    def set(self, key: bytes | None, time: int, value: bytes = b"") -> None:
        """Sets the timer of a key, and replaces the one that it has. None is the empty key.

        Raises `Reject` if the time is negative, if key and value together have more than 64 KiB, or if a timer fires
        and the time is not after its own.
        """
        # The bindings would trap on other arguments.
        if not isinstance(time, int) or not -(1 << 63) <= time < 1 << 63:
            raise millrace.Reject("the time of a timer must be an integer of 64 bits")
        try:
            _host.set(_key(key), time, millrace._bytes(value))
        except Err as error:
            raise millrace.Reject(error.value) from None

    def cancel(self, key: bytes | None) -> None:
        """Removes the timer of a key, if it has one."""
        _host.cancel(_key(key))

    def _fire_all(self, record: millrace.Record, state: millrace.State) -> None:
        if not (timer := _host.next()):
            return
        own, changes, self._is_firing = (record.key, record.value, state._time), record._change(), True
        try:
            while timer:
                record.key, record.value, state._time = timer.key, None, timer.stream_time
                changes.headers, changes.timestamp = b"", timer.time
                results = self._fire(Timer(timer.key, timer.time, timer.value), record, state)
                if results is not None:
                    record._collect(results)
                timer = _host.next()
        finally:
            record.key, record.value, state._time = own
            changes.headers, changes.timestamp, self._is_firing = None, None, False


def _key(key: bytes | None) -> bytes:
    return b"" if key is None else millrace._bytes(key)
