"""Swaps key and value, reverses the headers and adds one, and increments the timestamp. The timestamps 1 to 5 ask for other answers."""

import millrace


def swap(record: millrace.Record, config: dict) -> None:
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
        raise ValueError(config["suffix"])
    record.timestamp += 1
    if record.timestamp == 6:
        record.emit()


Lifecycle, Transform = millrace.transform_plugin(swap)
