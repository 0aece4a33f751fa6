"""Swaps key and value, reverses the headers and adds one, and increments the timestamp. The timestamps 1 to 4 ask for other answers."""

import millrace


def swap(record: millrace.Record, config: dict) -> None:
    if record.timestamp == 1:
        return
    headers, record.headers = record.headers, []
    if record.timestamp == 2:
        return
    record.key, record.value = record.value, record.key
    record.headers = [*reversed(headers), ("suffix", config["suffix"].encode())]
    if record.timestamp == 3:
        record.drop()
    if record.timestamp == 4:
        raise ValueError(config["suffix"])
    record.timestamp += 1


Lifecycle, Transform = millrace.transform_plugin(swap)
