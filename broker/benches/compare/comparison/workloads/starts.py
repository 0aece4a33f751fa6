"""`startup`, `restart`, `first-start` and `large-start`: the time from the start of a process until it serves.

`large-stop` and `idle` have as many partitions as `large-start`, or more. `segments` has many segments instead.
"""

import signal
import time
from functools import partial

from ..broker import Broker
from ..metrics import GB, MB
from ..products import Millrace
from ..programs import Failure, Report, call, note
from ..run import Run

PLAIN = """
[topic]
name = "first"
partitions = 1
"""

VALIDATED = f"""{PLAIN}
[[plugin]]
use = "validate-json"
stage = "produce"
config = {{ schema = {{ type = "object", required = ["id"], properties.id.type = "integer" }} }}
"""

PARTITIONS_OF_TOPIC = 1000
# The time after a start by which the background check has begun.
CHECK_BEGINS_S = 11
# The error code with which a plugin rejects a record.
INVALID_RECORD = "87"


def start_and_restart(run: Run, broker: Broker) -> None:
    def record(workload: str, report: Report, **more: float) -> None:
        values = {"start_s": report["ready_s"], "cpu_s": report["cpu_s"], "rss_mb": broker.memory()}
        run.record(workload, broker.name, report, **values, **more)

    with broker.fresh():
        report = broker.start(workload="startup")
        if run.wanted("startup"):
            record("startup", report)
        if run.wanted("restart"):
            level = broker.disk()
            broker.create("compare-restart", 8)
            sent = broker.load("produce", "--topic", "compare-restart", "--total-bytes", run.scaled(3 * GB))
            disk = (broker.disk() - level) / sent["wire_bytes"]
            broker.stop(signal.SIGKILL)
            report = broker.start("wait", "--topic", "compare-restart", workload="restart")
            if report["end_offsets"] != sent["records"]:
                raise Failure(f"{sent['records']} records before the crash, {report['end_offsets']} after")
            record("restart", report, disk=disk)


def probe(run: Run, broker: Broker, workload: str, topic: str) -> Report:
    """Starts the broker, and records when the last partition of a topic takes and returns a record."""
    report = broker.start("probe", "--topic", topic, workload=workload)
    values = {key: report[key] for key in ("acked_s", "fetched_s", "cpu_s")}
    run.record(workload, broker.name, report, start_s=report["ready_s"], **values, rss_mb=broker.memory())
    return report


def first_start(run: Run, broker: Millrace) -> None:
    for workload, topic_file in run.in_turn([("first-start-plain", PLAIN), ("first-start", VALIDATED)]):
        with broker.fresh():
            broker.start_with(topic_file)
            probe(run, broker, workload, "first")
            # The values of `produce` are not JSON.
            load = broker.loadgen("produce", "--topic", "first", "--total-bytes", 1, "--batch-bytes", 1)
            if topic_file == VALIDATED and INVALID_RECORD not in call(*load, accepted=(0, 1))["errors"]:
                raise Failure("validate-json has not rejected a record that is not JSON")


def create_partitions(broker: Broker, count: int) -> list[str]:
    """Creates topics with this many partitions in all, writes a record to each, and returns the names."""
    topics = []
    for first in range(0, count, PARTITIONS_OF_TOPIC):
        topic, partitions = f"topic-{first:09}", min(PARTITIONS_OF_TOPIC, count - first)
        broker.create(topic, partitions)
        broker.load("fill", "--topic", topic, "--records", partitions)
        topics.append(topic)
    return topics


def stop_cleanly(broker: Broker) -> None:
    if not broker.stop(timeout=600):
        raise Failure(f"{broker.name} did not stop cleanly")


def restart_twice(run: Run, last_topics: dict[str, str], broker: Millrace) -> None:
    """Starts the broker after a clean stop and after SIGKILL, and leaves it cleanly stopped."""
    try:
        clean = probe(run, broker, "large-start-clean", last_topics[broker.name])
        broker.stop(signal.SIGKILL)
        killed = probe(run, broker, "large-start-killed", last_topics[broker.name])
    finally:
        stop_cleanly(broker)
    if not 0 < clean["offset"] < killed["offset"]:
        raise Failure(f"records are lost: new ones got the offsets {clean['offset']} and {killed['offset']}")
    empty = Millrace(broker.name, broker.ports[0], broker.dir.with_name("empty"), 1, broker.binary)
    with empty.fresh():
        empty.start_with(PLAIN)
        probe(run, empty, "large-start-empty", "first")


def large_start(run: Run, brokers: list[Millrace]) -> None:
    count = run.scaled(100_000)
    last_topics: dict[str, str] = {}

    def prepare(broker: Millrace) -> None:
        broker.format()
        try:
            broker.start()
            topics = create_partitions(broker, count)
        finally:
            stop_cleanly(broker)
        last_topics[broker.name] = topics[-1]

    note(f"creating {count:,} partitions")
    run.each(brokers, "large-start", prepare)
    prepared = [broker for broker in brokers if broker.name in last_topics]
    for _ in run.rounds("large-start"):
        run.each(prepared, "large-start", partial(restart_twice, run, last_topics))
    for broker in brokers:
        broker.discard()


def segments(run: Run, broker: Millrace) -> None:
    """Starts a broker with 10 GB in 10,000 segments twice, and then measures its background check."""
    seconds = max(30 * run.scale, 2)
    with broker.fresh():
        broker.start()
        broker.create("segments", 8, config=f"segment.bytes={1 << 20}")
        broker.load("produce", "--topic", "segments", "--total-bytes", run.scaled(10_000 * MB))
        stop_cleanly(broker)
        for _ in run.rounds("segments"):
            probe(run, broker, "segments-clean", "segments")
            broker.stop(signal.SIGKILL)
            probe(run, broker, "segments-killed", "segments")
            time.sleep(CHECK_BEGINS_S)
            with broker.metered("segments-check") as usage:
                time.sleep(seconds)
            run.record("segments-check", broker.name, {}, idle_cores=usage.cpu_s / usage.wall_s)
            stop_cleanly(broker)


def large_stop(run: Run, broker: Millrace) -> None:
    with broker.fresh():
        broker.start()
        count = run.scaled(100_000)
        # The first records may be on the disk by the time the last topic exists, so all partitions get a new one.
        for n, topic in enumerate(create_partitions(broker, count)):
            broker.load(
                "fill", "--topic", topic, "--records", min(PARTITIONS_OF_TOPIC, count - n * PARTITIONS_OF_TOPIC)
            )
        began = time.monotonic()
        stop_cleanly(broker)
        run.record("large-stop", broker.name, {"partitions": count}, wall_s=time.monotonic() - began)


def idle(run: Run, broker: Millrace) -> None:
    count, seconds = run.scaled(200_000), max(60 * run.scale, 2)
    with broker.fresh():
        broker.start()
        create_partitions(broker, count)
        # `settle` would fail on a broker that is never idle, which is the one that this workload must report.
        time.sleep(seconds / 2)
        with broker.metered("idle") as usage:
            time.sleep(seconds)
        cores = usage.cpu_s / usage.wall_s
        run.record("idle", broker.name, {"partitions": count}, idle_cores=cores, rss_mb=broker.memory())
