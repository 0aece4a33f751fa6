"""Measures what tiering and restore points add to the CPU time and the latency of producing, and counts the PUTs.

One node takes the same load with and without a bucket, in alternating order. MinIO runs with a low priority, because a
real store does not take the broker's processors.
"""

import argparse
import shutil
import time
from collections import Counter
from dataclasses import dataclass, field
from statistics import median

import servers
from clients import TIERED
from harness.processes import Processes, end
from nodes import Cluster
from programs import fill_page_cache, loadgen

TOPIC = "load"


@dataclass
class Figures:
    cpu_per_gb: float
    p99_ms: float
    mb_per_second: float
    puts_per_gib: dict[str, float] = field(default_factory=dict)
    idle: Counter[tuple[str, str]] = field(default_factory=Counter)


def options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--partitions", type=int, nargs="+", default=[8, 10_000])
    parser.add_argument("--seconds", type=int, default=20, help="of measured load")
    parser.add_argument("--warm-up", type=int, default=10, help="seconds of load before that")
    parser.add_argument("--idle", type=int, default=15, help="seconds without load")
    parser.add_argument("--rate-mb", type=float, default=50)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--part-age", default="1h", help="a run must be longer to count the parts of slow partitions")


def measure(processes: Processes, partitions: int, store: servers.Store | None, given: argparse.Namespace) -> Figures:
    fill_page_cache(processes.directory)
    cluster = Cluster(processes, "node", 1, store.table("cost", {"part-age": given.part_age}) if store else None)
    cluster.found()
    cluster.clients.create(TOPIC, partitions, 1, TIERED if store else {})
    requests = store.proxy.requests if store else Counter[tuple[str, str]]
    address, load = cluster.node(1).kafka, f"produce --topic {TOPIC} --rate-mb {given.rate_mb} --seconds"
    # The first write to a partition creates its files.
    written = loadgen(processes, address, f"fill --topic {TOPIC} --records {partitions}")["records"]
    written += loadgen(processes, address, f"{load} {given.warm_up}", given.warm_up)["records"]
    cpu, before = cluster.cpu_seconds(), requests()
    report = loadgen(processes, address, f"{load} {given.seconds}", given.seconds)
    cpu, made, size = cluster.cpu_seconds() - cpu, requests() - before, report["payload_bytes"]
    figures = Figures(cpu / size * 1e9, report["p99_ms"], report["mb_s"])
    loadgen(processes, address, f"wait --topic {TOPIC} --records {written + report['records']}")
    if store:
        figures.puts_per_gib = {folder: n / size * 2**30 for (method, folder), n in made.items() if method == "PUT"}
        ended = time.monotonic()
        cluster.await_point()
        # A long wait means that the uploads have fallen behind, and that the figures lack a part of their cost.
        print(f"  a restore point had all records {time.monotonic() - ended:.1f} s after the load")
        before = requests()
        time.sleep(given.idle)
        figures.idle = requests() - before
    cluster.erase()
    return figures


def show(plain: list[Figures], tiered: list[Figures], idle_seconds: int) -> None:
    cpu = [median(it.cpu_per_gb for it in side) for side in (plain, tiered)]
    p99 = [median(it.p99_ms for it in side) for side in (plain, tiered)]
    rate = [median(it.mb_per_second for it in side) for side in (plain, tiered)]
    print(f"  MB/s:     {rate[0]:.1f} without a bucket, {rate[1]:.1f} with one")
    print(f"  CPU-s/GB: {cpu[0]:.2f} without, {cpu[1]:.2f} with: {cpu[1] - cpu[0]:+.2f} (goal: at most +1.5)")
    print(f"  p99, ms:  {p99[0]:.2f} without, {p99[1]:.2f} with: {p99[1] / p99[0] - 1:+.0%} (goal: at most +10%)")
    most = max((it.puts_per_gib for it in tiered), key=lambda puts: sum(puts.values()))
    folders = ", ".join(f"{folder} {count:.0f}" for folder, count in sorted(most.items()))
    print(f"  PUTs/GiB: {sum(most.values()):.0f} (goal: at most 200 at 50 MB/s): {folders}")
    idle = sum((it.idle for it in tiered), Counter[tuple[str, str]]())
    puts = sum(count for (method, _), count in idle.items() if method == "PUT")
    print(f"  idle:     {puts} PUTs in {idle_seconds * len(tiered)} s (goal: none); all requests: {dict(idle)}")


def run(processes: Processes, arguments: argparse.Namespace) -> None:
    for partitions in arguments.partitions:
        print(f"{partitions} partitions")
        plain, tiered = [], []
        for number in range(arguments.rounds):
            for has_bucket in (False, True) if number % 2 == 0 else (True, False):
                if has_bucket:
                    store = servers.minio(processes, niceness=10)
                    tiered.append(measure(processes, partitions, store, arguments))
                    end(store.process)
                    shutil.rmtree(processes.directory / "minio")
                else:
                    plain.append(measure(processes, partitions, None, arguments))
        show(plain, tiered, arguments.idle)
