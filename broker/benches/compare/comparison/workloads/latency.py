"""`latency` and `latency-load`: 5,000 batches of one record a second, with two consumers."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from ..broker import Broker
from ..metrics import MILLION
from ..programs import Report, background, finish
from ..run import Run

PARTITIONS = 10
LOADED = "latency-load-50MB"
NAP_SECONDS, STOP_SECONDS = 0.002, 0.005


@contextmanager
def stops() -> Iterator[list[float]]:
    """Collects the seconds for which a thread that only sleeps has overslept: the machine has stopped, not the broker."""
    stopped: list[float] = []
    done = threading.Event()

    def watch() -> None:
        last = time.monotonic()
        while not done.wait(NAP_SECONDS):
            now = time.monotonic()
            if now - last > NAP_SECONDS + STOP_SECONDS:
                stopped.append(now - last - NAP_SECONDS)
            last = now

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield stopped
    finally:
        done.set()
        thread.join()


def seconds(run: Run) -> float:
    return max(10 * run.scale, 3)


def quantiles(report: Report) -> dict[str, float]:
    return {key: report[key] for key in ("p50_ms", "p99_ms", "p999_ms")}


def small_load(run: Run, broker: Broker, workload: str, topic: str, *args: object) -> None:
    """Measures and records the load on a broker that does nothing else."""
    report = broker.measure(workload, "latency", "--topic", topic, "--rate", 5000, *args)
    run.record(workload, broker.name, report, **quantiles(report), cpu_mrec=report["cpu_s"] / report["sent"] * MILLION)


def warm(run: Run, broker: Broker) -> None:
    if run.warm_passes:
        level = broker.disk()
        broker.create("compare-warm", PARTITIONS)
        broker.load("latency", "--topic", "compare-warm", "--seconds", 4, "--warmup", 1)
        broker.delete("compare-warm", level)


def alone(run: Run, broker: Broker) -> None:
    topic, level = f"compare-latency-{run.round}", broker.disk()
    broker.create(topic, PARTITIONS)
    small_load(run, broker, "latency", topic, "--seconds", seconds(run))
    broker.delete(topic, level)


def floor(run: Run) -> None:
    """Measures a server that makes only the system calls which a record needs."""
    args = ["--only", "relay", "--seconds", seconds(run)]
    run.limit("latency", args, lambda report: {"cpu_mrec": report["cpu_s"] / report["sent"] * MILLION})


def beside_load(run: Run, broker: Broker) -> None:
    topic, other, level = f"compare-{LOADED}-{run.round}", f"compare-{LOADED}-bg-{run.round}", broker.disk()
    broker.create(topic, PARTITIONS)
    broker.create(other, 8)
    with background(
        *broker.loadgen("produce", "--topic", other, "--seconds", seconds(run) + 3, "--rate-mb", 50)
    ) as busy:
        time.sleep(0.5)
        with stops() as stopped:
            report = broker.measure(LOADED, "latency", "--topic", topic, "--rate", 5000, "--seconds", seconds(run))
        report["background"] = finish(busy, "the background load")
    run.record(LOADED, broker.name, report, **quantiles(report), stopped_ms=sum(stopped) * 1000)
    broker.delete(topic, level)
    broker.delete(other, level)


def control(run: Run) -> None:
    """Measures a process that only answers, beside one that only writes."""
    args = ["--only", "stall", "--seconds", seconds(run)]
    run.limit(LOADED, args, lambda report: quantiles(report) | {"write_ms": report["write_ms"]})
