"""count-by-window with the windows of the broker. A record with the value "refused" is added and then rejected."""

import operator

import millrace
from millrace_windows import Window, Windows


def result(window: Window[int], record: millrace.Record) -> millrace.Results:
    value = b'{"start":%d,"end":%d,"count":%d}' % (window.start, window.end, window.value)
    yield record.copy(key=window.key, value=value)


def configure(config: dict) -> tuple[Windows[int], bool]:
    updates = config.get("updates", False)
    return Windows(config.get("window"), operator.add, None if updates else result), updates


def count(record: millrace.Record, state: millrace.State, config: tuple[Windows[int], bool]) -> millrace.Results:
    windows, updates = config
    changed = windows.add(record.key, record.timestamp, 1)
    if record.value == b"refused":
        windows.add(record.key, -1, 1)
    for window in changed if updates else []:
        yield from result(window, record)


Lifecycle, Aggregate = millrace.aggregate_plugin(count, configure)
