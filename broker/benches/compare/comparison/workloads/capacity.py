"""`partitions` and `connections`, and the memory after a round."""

import resource
import subprocess
import time

from ..broker import Broker
from ..metrics import MB, MILLION
from ..programs import Failure, background, finish
from ..run import Run


def partitions(run: Run, broker: Broker) -> None:
    topic, level = f"compare-partitions-{run.round}", broker.disk()
    made = broker.create(topic, 1000)
    # Batches of 10 records of 100 bytes.
    load = ["produce", "--topic", topic, "--record-size", 100, "--batch-bytes", 1200, "--partitions-per-request", 20]
    # Ten batches for each partition come first, because the first touch of its mapped indexes costs Kafka much.
    first = broker.load(*load, "--total-bytes", 10 * MB)
    report = broker.measure("partitions-1000", *load, "--total-bytes", run.scaled(50 * MB))
    run.record(
        "partitions-1000",
        broker.name,
        report,
        create_s=made["elapsed_s"],
        first_s=first["elapsed_s"],
        krec_s=report["records_s"] / 1e3,
        cpu_mrec=report["cpu_s"] / report["records"] * MILLION,
        p50_ms=report["p50_ms"],
        p99_ms=report["p99_ms"],
    )
    broker.delete(topic, level)


def await_connections(client: subprocess.Popen[str]) -> None:
    """Waits until `loadgen connections` has opened all of them."""
    if not (client.stdout and client.stdout.readline()):
        raise Failure(f"not all connections could be opened; check `ulimit -Hn`: {client.communicate()[1].strip()}")


def connections(run: Run, broker: Broker) -> None:
    count, before = min(2000, resource.getrlimit(resource.RLIMIT_NOFILE)[0] - 100), broker.memory()
    with background(*broker.loadgen("connections", "--count", count, "--hold", 4)) as client:
        await_connections(client)
        time.sleep(1)
        cpu = broker.cpu()
        time.sleep(2)
        idle, after = (broker.cpu() - cpu) / 2, broker.memory()
        report = finish(client, "holding the connections")
    kb_conn = (after - before) * MB / 1024 / count
    run.record("connections-2000", broker.name, report, kb_conn=kb_conn, rss_mb=after, idle_cores=idle)


def memory(run: Run, broker: Broker) -> None:
    run.record("after-round", broker.name, {}, rss_mb=broker.memory(), peak_mb=broker.memory("VmHWM"))
