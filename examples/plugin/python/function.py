"""A function for queries: `slug('Hello, wide world', 2)` is `hello-wide`."""

import re

from millrace import Reject
from millrace_function import function_plugin

WORD = re.compile("[A-Za-z0-9]+")


def slug(title: str | None, words: int | None) -> str | None:
    """Runs for each call. An exception rejects the record."""
    if title is None or words is None:
        return None
    if words < 1:
        raise Reject("a slug needs at least one word")
    return "-".join(WORD.findall(title)[:words]).lower()


Lifecycle, Evaluate = function_plugin(slug)
