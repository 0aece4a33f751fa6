"""Appends the text `suffix` of the config to every value, and rejects values that already have it."""

import millrace


def configure(config: dict) -> bytes:
    """Runs when a topic file is applied. An exception refuses the file."""
    return config["suffix"].encode()


def append(record: millrace.Record, suffix: bytes) -> None:
    """Runs for each record."""
    # A record without a value is a tombstone: on a compacted topic it deletes the key.
    if record.value is None:
        return
    if record.value.endswith(suffix):
        # The producer gets the reason.
        raise millrace.Reject("the value already has the suffix")
    record.value += suffix


Lifecycle, Transform = millrace.transform_plugin(append, configure)
