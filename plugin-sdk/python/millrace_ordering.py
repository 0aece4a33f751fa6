"""What the results of an aggregate have to do with the order of its records. Call these functions in `configure`."""

try:
    from wit_world.imports import ordering as _host
except ImportError:
    raise RuntimeError("this needs `import millrace:plugin/ordering@0.1.1;` in wit/world.wit") from None


def declare_any_order() -> None:
    """Declares that the set of results is the same in any order of the records, which then wait for no quiet input."""
    _host.declare_any_order()


def declare_delay(milliseconds: int) -> None:
    """Declares that a result's timestamp can be this far behind the stream time. Later aggregates wait that long."""
    if not isinstance(milliseconds, int) or not 0 <= milliseconds < 1 << 63:
        raise ValueError("a delay must be an integer from 0 on")
    _host.declare_delay(milliseconds)
