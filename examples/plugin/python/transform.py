"""Appends the text `suffix` of the config to every value, and rejects values that already have it."""

import millrace


def configure(config: dict) -> bytes:
    """Runs when a topic file is applied. An exception refuses the file."""
    return config["suffix"].encode()


def append(record: millrace.Record, suffix: bytes) -> millrace.Results:
    """Runs for each record. Only what it yields is stored: one record, several, or none."""
    # A record without a value is a tombstone: on a compacted topic it deletes the key.
    if record.value is None:
        yield record
    elif record.value.endswith(suffix):
        # The producer gets the reason.
        raise millrace.Reject("the value already has the suffix")
    else:
        yield record.copy(value=record.value + suffix)


Lifecycle, Transform = millrace.transform_plugin(append, configure)
