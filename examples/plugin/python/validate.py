"""Rejects the records whose value is longer than `limit` of the config."""

import millrace


def configure(config: dict) -> int:
    """Runs when a topic file is applied. An exception refuses the file."""
    return int(config["limit"])


def validate(record: millrace.Record, limit: int) -> bool:
    """Runs for each record."""
    length = len(record.value or b"")
    if length > limit:
        # The producer gets the reason. It is also logged, so it should not contain the value.
        raise millrace.Reject(f"the value has {length} bytes, and the limit is {limit}")
    return True


Lifecycle, Filter = millrace.filter_plugin(validate, configure)
