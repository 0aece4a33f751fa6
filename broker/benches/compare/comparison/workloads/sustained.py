"""`sustained` and its variants: a fixed rate into a topic whose segments reach the disk, and are deleted there."""

import os
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import NamedTuple

from .. import linux
from ..broker import Broker
from ..metrics import GB, MB
from ..programs import LIMIT, Failure, Report, background, check_count, finish
from ..run import Run
from . import latency
from .streams import USUAL

# By default, retention is applied every five minutes, and the cleaner looks for work every 15 s.
SETTINGS = {"log.retention.check.interval.ms": 1000, "log.cleaner.backoff.ms": 1000}
# `loadgen latency` and `limit` do not count the records of their first seconds.
WARMUP_SECONDS = 2
BACKLOG_BYTES, BACKLOG_SECONDS = 2 * GB, 20
COMPACTED_BYTES, COMPACTED_SECONDS = 200 * MB, 10
BLOCK_BYTES = 1 << 20


class Load(NamedTuple):
    rate_mb: float
    partitions: int
    replicas: int
    # These two hold for a partition at scale 1.
    segment_bytes: int
    retention_bytes: int

    def sizes(self, run: Run) -> tuple[int, int]:
        return max(run.scaled(self.segment_bytes), 8 * MB), max(run.scaled(self.retention_bytes), 8 * MB)

    def create(self, run: Run, broker: Broker, topic: str) -> None:
        segment, retention = self.sizes(run)
        config = f"segment.bytes={segment},retention.bytes={retention},min.insync.replicas={min(self.replicas, 2)}"
        broker.create(topic, self.partitions, "--replicas", self.replicas, config=config)

    def produce(self, run: Run, broker: Broker, topic: str) -> list[object]:
        return broker.loadgen("produce", "--topic", topic, "--seconds", seconds(run), "--rate-mb", self.rate_mb)

    def floor(self, run: Run) -> list[object]:
        """Returns the command of `limit`, which has a log for each connection."""
        segment, retention = self.sizes(run)
        return [
            *(LIMIT, "--only", "produce" if self.replicas == 1 else "replicate", "--scratch", run.scratch),
            *("--frames", USUAL.batch_bytes, "--bytes", int(self.rate_mb * MB * seconds(run))),
            *("--rate-mb", self.rate_mb, "--connections", self.partitions),
            *("--segment-bytes", segment, "--retention-bytes", retention),
        ]


SINGLE = Load(200, 8, 1, 256 * MB, 400 * MB)
CLUSTER = Load(200 / 3, 6, 3, 128 * MB, 200 * MB)


def seconds(run: Run) -> float:
    return max(180 * run.scale, 6)


@contextmanager
def repeated(step: Callable[[], object], period: float) -> Iterator[None]:
    """Starts a step once in each period during the block, or at once if the step before it took longer."""
    done = threading.Event()

    def repeat() -> None:
        due = time.monotonic()
        while not done.wait(max(due - time.monotonic(), 0)):
            due = time.monotonic() + period
            step()

    with ThreadPoolExecutor(1) as pool:
        outcome = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
        outcome.result()


def period(run: Run, at_scale_1: float) -> float:
    return max(at_scale_1 * run.scale, 1)


@contextmanager
def deleting(broker: Broker, topic: str) -> Iterator[None]:
    """Deletes a topic after the block. Unlike `Broker.delete`, it does not wait for the disk."""
    try:
        yield
    finally:
        broker.load("admin", "delete", "--topic", topic)


@contextmanager
def cold_reader(run: Run, broker: Broker) -> Iterator[None]:
    topic, others = f"compare-backlog-{run.round}", linux.files(broker.dir)
    broker.create(topic, 8)
    sent = broker.load(*USUAL.produce(topic, run.scaled(BACKLOG_BYTES)))
    backlog = linux.files(broker.dir) - others

    def read() -> None:
        linux.evict(backlog)
        before = linux.read_bytes(broker.pids())
        check_count(broker.load("consume", "--topic", topic, "--connections", 1), sent["records"])
        if linux.read_bytes(broker.pids()) - before < sent["wire_bytes"] / 2:
            raise Failure("the backlog was not read from a disk; name a directory on a disk with --scratch")

    # The first eviction has to write the backlog, which is no part of the measurement.
    linux.evict(backlog)
    with deleting(broker, topic), repeated(read, period(run, BACKLOG_SECONDS)):
        yield


@contextmanager
def cleaner(run: Run, broker: Broker) -> Iterator[None]:
    topic, size = f"compare-compacted-{run.round}", max(run.scaled(COMPACTED_BYTES), 8 * MB)
    config = f"cleanup.policy=compact,min.cleanable.dirty.ratio=0.1,segment.bytes={size // 4}"
    broker.create(topic, 1, config=config)
    # Each pass writes the same keys.
    fill = ["fill", "--topic", topic, "--records", size // 1000, "--record-size", 1000, "--batch-records", 60]
    passes: list[Report] = []
    with deleting(broker, topic):
        with repeated(lambda: passes.append(broker.load(*fill)), period(run, COMPACTED_SECONDS)):
            yield
        if broker.load("consume", "--topic", topic)["records"] >= sum(report["records"] for report in passes):
            raise Failure("the cleaner has removed no record")


@contextmanager
def cold_file(run: Run, size: int) -> Iterator[Path]:
    file, block = run.scratch / "cold", b"." * BLOCK_BYTES
    try:
        with file.open("wb") as out:
            out.writelines(block for _ in range(0, size, BLOCK_BYTES))
        linux.evict([file])
        yield file
    finally:
        file.unlink(missing_ok=True)


@contextmanager
def cold_reader_floor(run: Run) -> Iterator[None]:
    def read(file: Path) -> None:
        linux.evict([file])
        with file.open("rb", buffering=0) as source:
            while source.read(BLOCK_BYTES):
                pass

    with (
        cold_file(run, run.scaled(BACKLOG_BYTES)) as file,
        repeated(partial(read, file), period(run, BACKLOG_SECONDS)),
    ):
        yield


@contextmanager
def cleaner_floor(run: Run) -> Iterator[None]:
    def rewrite(file: Path) -> None:
        # One copy stands for the producer's writes, and one for the cleaner's.
        for _ in range(2):
            with file.open("rb") as source, file.with_suffix(".new").open("wb") as copy:
                shutil.copyfileobj(source, copy, BLOCK_BYTES)
                copy.flush()
                os.fdatasync(copy.fileno())
            file.with_suffix(".new").replace(file)

    with (
        cold_file(run, run.scaled(COMPACTED_BYTES)) as file,
        repeated(partial(rewrite, file), period(run, COMPACTED_SECONDS)),
    ):
        yield


class Variant(NamedTuple):
    """A third load during a block, on a broker and as plain I/O."""

    on_broker: Callable[[Run, Broker], AbstractContextManager[None]]
    floor: Callable[[Run], AbstractContextManager[None]]


VARIANTS = {
    "sustained": Variant(lambda _run, _broker: nullcontext(), lambda _run: nullcontext()),
    "sustained-cold": Variant(cold_reader, cold_reader_floor),
    "sustained-cleaner": Variant(cleaner, cleaner_floor),
}


def check_retention(load: Load, sent: Report, disk_bytes: int) -> None:
    if disk_bytes >= load.replicas * sent["wire_bytes"]:
        raise Failure(f"retention has deleted nothing: {disk_bytes // MB} MB are on the disk")


def on_node(run: Run, workload: str, broker: Broker) -> None:
    large, small, level = f"compare-{workload}-{run.round}", f"compare-{workload}-small-{run.round}", broker.disk()
    SINGLE.create(run, broker, large)
    broker.create(small, latency.PARTITIONS)
    try:
        with (
            deleting(broker, small),
            VARIANTS[workload].on_broker(run, broker),
            broker.metered(workload) as usage,
            background(*SINGLE.produce(run, broker, large)) as producer,
            background(
                *broker.loadgen("latency", "--topic", small, "--seconds", seconds(run) - WARMUP_SECONDS)
            ) as client,
        ):
            with latency.stops() as stopped:
                time.sleep(seconds(run))
            sent, report = finish(producer, "the large load"), finish(client, "the small load")
        check_retention(SINGLE, sent, broker.disk() - level)
    finally:
        broker.delete(large, level)
    values = latency.quantiles(report) | {"mb_s": sent["mb_s"], "cpu_gb": usage.cpu_s / sent["payload_bytes"] * GB}
    run.record(workload, broker.name, report | {"background": sent}, **values, stopped_ms=sum(stopped) * 1000)


def node_floor(run: Run, workload: str) -> None:
    small = [LIMIT, "--only", "append", "--seconds", seconds(run) - WARMUP_SECONDS, "--scratch", run.scratch]
    with VARIANTS[workload].floor(run), background(*SINGLE.floor(run)) as writer, background(*small) as appender:
        sent, report = finish(writer, "the large load", patience(run)), finish(appender, "the small load")
    values = latency.quantiles(report) | {"mb_s": sent["mb_s"]}
    # The third load of a variant runs in this process, whose CPU time is no floor.
    if workload == "sustained":
        values["cpu_gb"] = sent["cpu_s_per_gb"] + report["cpu_s"] / sent["bytes"] * GB
    run.record(workload, "limit", report | {"background": sent}, **values)


def patience(run: Run) -> float:
    """Returns the seconds to wait for `limit`, which writes all its bytes even if the disk is slower than the rate."""
    return 60 + 5 * seconds(run)


def on_cluster(run: Run, cluster: Broker) -> None:
    topic, level = f"compare-sustained-{run.round}", cluster.disk()
    CLUSTER.create(run, cluster, topic)
    try:
        with (
            cluster.metered("sustained-cluster") as usage,
            background(*cluster.loadgen("watch", "--topic", topic, "--seconds", seconds(run))) as watcher,
            background(*CLUSTER.produce(run, cluster, topic)) as producer,
        ):
            time.sleep(seconds(run))
            # A node refuses the batches of a partition that it no longer leads, and that change must be reported.
            sent, seen = finish(producer, "the load", accepted=(0, 1)), finish(watcher, "watching the topic")
        changes = {key: seen[key] for key in ("leader_changes", "shrinks")}
        if not sent["records"] or (sent["errors"] and not any(changes.values())):
            raise Failure(f"the cluster has refused batches with the error codes {sent['errors']}")
        check_retention(CLUSTER, sent, cluster.disk() - level)
    finally:
        cluster.delete(topic, level)
    values = {"mb_s": sent["mb_s"], "cpu_gb": usage.cpu_s / sent["payload_bytes"] * GB, "p99_ms": sent["p99_ms"]}
    run.record("sustained-cluster", cluster.name, sent, **values, **changes)


def cluster_floor(run: Run, workload: str) -> None:
    with background(*CLUSTER.floor(run)) as writer:
        sent = finish(writer, "the load", patience(run))
    run.record(workload, "limit", sent, mb_s=sent["mb_s"], cpu_gb=sent["cpu_s_per_gb"])
