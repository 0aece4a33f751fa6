"""The compacted topic that the attachment names as its `table`, for plugins of every kind."""

import millrace

try:
    from wit_world.imports import table as _host
except ImportError:
    raise RuntimeError("a table needs `import millrace:plugin/table@0.1.1;` in wit/world.wit") from None


def look_up(key: bytes | None) -> bytes | None:
    """Returns the last value of a key. The key None has no value. The table is not available in `configure`."""
    value: bytes | None = None if key is None else _host.get(millrace._bytes(key))
    return value
