"""Does the same as function.rs."""

from decimal import Decimal

from millrace import Reject
from millrace_function import function_plugin


def choose(choice: int, integers: list[int], decimal: Decimal, real: float, text: str | None, suffix: str) -> object:
    while choice == 5:
        pass
    if choice == 0:
        raise Reject("no such choice")
    return [sum(integers), decimal, -real, None if text is None else text + suffix][choice - 1]


Lifecycle, Evaluate = function_plugin(choose, lambda config: config["suffix"])
