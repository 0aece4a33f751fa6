"""Swaps key and value, reverses the headers and adds one, and increments the timestamp. The timestamps 1 to 5 ask for other answers."""

import json, random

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
    12: lambda record: iter_later(),
    13: lambda record: int(record.value),
    14: reuse,
    15: lambda record: record.headers.append(("to a copy", None)),
    16: lambda record: (record.copy(value=it.encode()) for it in json.loads(record.value)),
    17: lambda record: [record.copy(value=it.encode(), key=b"k", headers=[], timestamp=1) for it in json.loads(record.value)],
    18: lambda record: generate(record),
    19: lambda record: [record, record],
    20: lambda record: setattr(record, "value", str(random.random()).encode()),
}


async def iter_later():
    yield


def generate(record):
    yield record
    if record.value == b"returns":
        return record
    if record.value == b"object":
        yield {}
    if record.value == b"twice":
        record.value = None
        yield record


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
