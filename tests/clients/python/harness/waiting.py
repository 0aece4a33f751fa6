"""Waits for conditions."""

import time
from collections.abc import Callable

# The seconds after which a wait fails. The first start of a build without optimizations compiles the plugins.
PATIENCE = 300


def until(what: str, is_reached: Callable[[], object], pause: float = 0.1, patience: float = PATIENCE) -> None:
    """Waits for a condition. A server that cannot answer yet counts as false.

    A condition can raise ConnectionError or `web.Refused` to say why it is false. The failure shows the last reason.
    """
    deadline = time.monotonic() + patience
    reason = ""
    while True:
        try:
            if is_reached():
                return
        except (ConnectionError, TimeoutError) as error:
            reason = f"; the last error was: {error}"
        assert time.monotonic() < deadline, f"waited in vain for {what}{reason}"
        time.sleep(pause)
