"""Runs `perf record` on the processes of a broker."""

import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .programs import Failure, background, note

# The time that perf gets to attach before a load begins.
ATTACH_SECONDS = 0.5


@contextmanager
def recording(pids: list[int], file: Path, wait: bool) -> Iterator[None]:
    """Records during the block. With `wait`, the block begins only when perf has had time to attach."""
    file.unlink(missing_ok=True)
    with background("perf", "record", "-g", "-o", file, "-p", ",".join(map(str, pids))) as perf:
        time.sleep(ATTACH_SECONDS if wait else 0)
        began = time.monotonic()
        yield
        # A signal would end a perf that is still starting, without a file.
        time.sleep(max(began + ATTACH_SECONDS - time.monotonic(), 0))
        perf.send_signal(signal.SIGINT)
        _, errors = perf.communicate(timeout=120)
    if perf.returncode not in (0, -signal.SIGINT) or not file.exists():
        raise Failure(f"perf record failed: {errors.strip()[-300:]}")
    note(f"  perf report -i {file}")
