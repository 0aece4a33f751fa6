"""Counts the CPU time of some processes, and the bytes that a broker appends to its logs."""

import os
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from . import linux
from .broker import Broker


class Reading(NamedTuple):
    """Counters, of which only the differences have a meaning."""

    wall_s: float
    broker_s: float
    application_s: float
    # The part of the two CPU times that the JIT compilers of JVMs have taken.
    compiler_s: float
    client_s: float
    # The CPU time of the whole machine.
    busy_s: float
    log_bytes: float

    def since(self, earlier: Reading) -> Reading:
        return Reading(*(now - then for now, then in zip(self, earlier, strict=True)))


class Meter:
    """Logs also shrink, and threads end. So the caller must call `read` about once a second."""

    def __init__(self, broker: Broker, application: Sequence[int], client: int) -> None:
        self.broker = broker
        self.application = list(application)
        self.client = client
        self.compilers: dict[int, float] = {}
        self.segments: dict[str, int] = {}
        self.log_bytes = 0

    def read(self) -> Reading:
        nodes = self.broker.pids()
        self.compilers |= linux.compiler_seconds(nodes + self.application)
        return Reading(
            wall_s=time.monotonic(),
            broker_s=linux.cpu_seconds(nodes),
            application_s=linux.cpu_seconds(self.application),
            compiler_s=sum(self.compilers.values()),
            client_s=linux.cpu_seconds([self.client]),
            busy_s=linux.busy_seconds(),
            log_bytes=self.count_appended(),
        )

    def count_appended(self) -> int:
        for directory in self.broker.partition_dirs():
            # A partition or a segment can be deleted meanwhile.
            with suppress(FileNotFoundError):
                for name in os.listdir(directory):
                    # A segment keeps the second name for a second before it is deleted.
                    if name.endswith((".log", ".log.deleted")):
                        path = f"{directory}/{name}"
                        self.observe(path.removesuffix(".deleted"), os.path.getsize(path))
        return self.log_bytes

    def observe(self, segment: str, size: int) -> None:
        # Compaction replaces a segment with one of the same name, which appends nothing.
        known = self.segments.get(segment, 0)
        self.log_bytes += max(size - known, 0)
        self.segments[segment] = max(size, known)
