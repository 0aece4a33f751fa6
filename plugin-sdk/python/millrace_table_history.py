"""The earlier rows of the attachment's `table`, which needs a `history`. This is for plugins of every kind."""

import millrace
from componentize_py_types import Err

try:
    from wit_world.imports import table_history as _host
except ImportError:
    raise RuntimeError("this needs `import millrace:plugin/table-history@0.1.1;` in wit/world.wit") from None


def look_up_at(key: bytes | None, time: int) -> bytes | None:
    """Returns the value that a key had at a time. Raises `Reject` if the history does not reach back that far."""
    # The bindings would trap on other arguments.
    if not isinstance(time, int) or not -(1 << 63) <= time < 1 << 63:
        raise millrace.Reject("the time of a look-up must be an integer of 64 bits")
    try:
        value: bytes | None = None if key is None else _host.get_at(millrace._bytes(key), time)
    except Err as error:
        raise millrace.Reject(error.value) from None
    return value
