"""Masks each run of 13 or more digits, except for the last `keep` digits."""

import re

import millrace

NUMBER = re.compile(rb"\d{13,}")


def configure(config: dict) -> int:
    if not isinstance(config.get("keep"), int) or config["keep"] < 0:
        raise ValueError("`keep`: expected a number of digits")
    return config["keep"]


def mask(record: millrace.Record, keep: int) -> millrace.Results:
    """Only what this generator yields is stored."""

    def hide(match: re.Match) -> bytes:
        hidden = max(len(match[0]) - keep, 0)
        return b"*" * hidden + match[0][hidden:]

    # A record without a value is a tombstone: on a compacted topic it deletes the key.
    yield record if record.value is None else record.copy(value=NUMBER.sub(hide, record.value))


Lifecycle, Transform = millrace.transform_plugin(mask, configure)
