"""Swaps key and value, reverses the headers and adds one, and increments the timestamp. The timestamps 1 to 5 ask for other answers."""

import random

import millrace

reused = bytearray(4)


async def later(record):
    record.value = b"masked"


def reuse(record):
    reused[:] = record.value.upper()
    record.value = reused


# The timestamps from 10 on call these instead. The test knows their lines.
OTHERS = {
    10: lambda record: b"masked",
    11: later,
    12: lambda record: (yield),
    13: lambda record: int(record.value),
    14: reuse,
    15: lambda record: record.headers.append(("to a copy", None)),
    20: lambda record: setattr(record, "value", str(random.random()).encode()),
}


def swap(record: millrace.Record, config: dict) -> None:
    if record.timestamp in OTHERS:
        return OTHERS[record.timestamp](record)
    if record.timestamp == 1:
        return
    if record.timestamp == 5:
        record.emit()
    headers, record.headers = record.headers, []
    if record.timestamp == 2:
        return
    record.key, record.value = record.value, record.key
    record.headers = [*reversed(headers), ("suffix", config["suffix"].encode())]
    if record.timestamp == 3:
        record.drop()
    if record.timestamp == 4:
        raise millrace.Reject(config["suffix"])
    record.timestamp += 1
    if record.timestamp == 6:
        record.emit()


Lifecycle, Transform = millrace.transform_plugin(swap)
