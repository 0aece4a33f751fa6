"""How long the drivers wait, and their tools for measurements."""

import functools
import json
import os
from pathlib import Path
from typing import Any

from harness import waiting
from harness.processes import Processes, program

PATIENCE = int(os.environ.get("BUCKET_PATIENCE", waiting.PATIENCE))
until = functools.partial(waiting.until, patience=PATIENCE)


def fill_page_cache(directory: Path) -> None:
    """Uses up the free memory by reading an empty file, as the logs of a broker do after a while.

    A virtual machine can get a free page from its host only at its first use, which takes longer than any write. Which
    of two runs pays for that is a matter of chance.
    """
    with (directory / "filler").open("ab+") as filler, open(os.devnull, "wb") as nowhere:
        start, count = filler.tell(), os.sysconf("SC_AVPHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
        filler.truncate(start + count)
        while count and (sent := os.sendfile(nowhere.fileno(), filler.fileno(), start, count)):
            start, count = start + sent, count - sent


def loadgen(processes: Processes, address: str, arguments: str, seconds: float = 0) -> dict[str, Any]:
    """Runs the load generator of broker/benches/compare, which fails on any error code, and returns its report."""
    command = [program("MILLRACE_LOADGEN", "loadgen"), *arguments.split(), "--bootstrap", address]
    return dict(json.loads(processes.run("loadgen", command, seconds).splitlines()[-1]))
