"""Keeps the records whose value contains the text `contains` of the config, and tombstones."""

import millrace


def configure(config: dict) -> bytes:
    """Runs when a topic file is applied. An exception refuses the file."""
    return config["contains"].encode()


def keep(record: millrace.Record, contains: bytes) -> bool:
    """Runs for each record."""
    # A record without a value is a tombstone. Without it, a compacted topic would have its key for ever.
    return record.value is None or contains in record.value


Lifecycle, Filter = millrace.filter_plugin(keep, configure)
