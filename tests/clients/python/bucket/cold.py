"""Measures reads of a partition whose history is only in MinIO, and the time until a new replica of it is in sync."""

import argparse
import time
from statistics import median

import servers
from clients import TIERED
from harness.processes import Processes
from nodes import Cluster
from programs import PATIENCE, fill_page_cache, loadgen, until
from wire import EARLIEST_LOCAL, Connection

TOPIC, SEGMENT_BYTES, RECORD_BYTES = "history", 32 << 20, 1000


def options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--gigabytes", type=float, default=1, help="of history")
    parser.add_argument("--rate-mb", type=float, default=100, help="MB/s at which it is written")


def move(cluster: Cluster, replicas: list[int]) -> None:
    cluster.command("cluster", "reassign", TOPIC, "--partition", "0", "--replicas", ",".join(map(str, replicas)))

    def has_moved() -> bool:
        partition = cluster.clients.partitions(TOPIC)[0]
        return sorted(partition.isrs) == sorted(partition.replicas) == replicas and partition.leader in replicas

    until(f"the replicas {replicas}", has_moved, pause=0.02)


def await_local_start(cluster: Cluster, least: int) -> None:
    until("local retention", lambda: cluster.clients.offsets(TOPIC, EARLIEST_LOCAL)[0] >= least)


def write(cluster: Cluster, size: int, rate_mb: float) -> int:
    """Writes a gigabyte at a time, so that the disk never has to hold more. Returns the number of records."""
    count = 0
    for done in range(0, size, 10**9):
        load = f"produce --topic {TOPIC} --total-bytes {min(10**9, size - done)} --batch-bytes 256k --rate-mb {rate_mb}"
        report = loadgen(cluster.processes, cluster.node(1).kafka, f"{load} --record-size {RECORD_BYTES}")
        count += report["records"]
        await_local_start(cluster, max(count - 3 * SEGMENT_BYTES // RECORD_BYTES, 1))
    return count


def first_record_ms(address: str, offset: int) -> float:
    with Connection(address) as connection:
        began = time.monotonic()
        while (fetched := connection.fetch(TOPIC, 0, offset)).first is None:
            assert not fetched.error and time.monotonic() < began + PATIENCE, f"a fetch at {offset} got {fetched}"
        assert offset - 1000 < fetched.first <= offset, f"a fetch at {offset} got {fetched}"
        return (time.monotonic() - began) * 1000


def run(processes: Processes, arguments: argparse.Namespace) -> None:
    fill_page_cache(processes.directory)
    store = servers.minio(processes)
    print(f"MinIO and the proxy alone: {servers.read_limit(store):.0f} MB/s")
    # The packs have a second copy of all records until their restore points expire.
    cluster = Cluster(processes, "node", 3, store.table("cold", {"keep": "10s"}))
    cluster.found()
    local = {"segment.bytes": str(SEGMENT_BYTES), "local.retention.bytes": str(SEGMENT_BYTES)}
    cluster.clients.create(TOPIC, 1, 1, TIERED | local | {"min.insync.replicas": "1"})
    move(cluster, [1])
    count = write(cluster, int(arguments.gigabytes * 1e9), arguments.rate_mb)
    cluster.await_point()

    # A new process knows no manifest. The offsets descend, so that no read profits from reading ahead.
    cluster.kill(1)
    cluster.start(1)
    until("the leader", lambda: cluster.clients.offsets(TOPIC) == [count])
    [remote] = cluster.clients.offsets(TOPIC, EARLIEST_LOCAL)
    times = [first_record_ms(cluster.node(1).kafka, remote * fifth // 5) for fifth in (4, 3, 2, 1, 0)]
    each = ", ".join(f"{it:.0f}" for it in times)
    print(f"first record: median {median(times):.0f} ms (goal: at most 200); each, the first after a start: {each}")

    began = time.monotonic()
    move(cluster, [1, 2])
    seconds = time.monotonic() - began
    print(f"new replica of {arguments.gigabytes:g} GB: in sync after {seconds:.2f} s (goal: at most 5 with 20 GB)")

    # The new replica has nothing in its cache.
    move(cluster, [2])
    until("the new leader", lambda: cluster.clients.offsets(TOPIC) == [count])
    fill_page_cache(processes.directory)
    [remote], cpu = cluster.clients.offsets(TOPIC, EARLIEST_LOCAL), cluster.cpu_seconds()
    report = loadgen(processes, cluster.node(2).kafka, f"consume --topic {TOPIC} --verify", 50 * arguments.gigabytes)
    assert report["records"] == count, f"{count} records were written, and {report['records']} were read"
    cost = (cluster.cpu_seconds() - cpu) / report["wire_bytes"] * 1e9
    rate = f"{report['wire_mb_s']:.0f} MB/s (goal: at least 200)"
    print(f"one partition: {rate}, {cost:.2f} CPU-s/GB, {remote / count:.0%} of the records from the bucket")
