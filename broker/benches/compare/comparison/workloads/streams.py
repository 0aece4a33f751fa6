"""`produce`, `consume` and `fanout`: large amounts of records at full speed."""

from functools import partial
from typing import NamedTuple

from ..broker import Broker
from ..metrics import GB, MB, MILLION
from ..programs import Report, check_count
from ..run import Run


class Stream(NamedTuple):
    name: str
    record_bytes: int
    batch_bytes: int
    compression: str
    # The bytes of all values.
    total_bytes: int

    def produce(self, topic: str, total_bytes: int) -> list[object]:
        """Returns the arguments of loadgen."""
        batches = ["--record-size", self.record_bytes, "--batch-bytes", self.batch_bytes]
        return ["produce", "--topic", topic, *batches, "--compression", self.compression, "--total-bytes", total_bytes]


USUAL = Stream("1k-64k", 1000, 64 << 10, "none", GB)
STREAMS = [USUAL, Stream("100b-16k", 100, 16 << 10, "none", GB // 3), Stream("lz4-1m", 1000, 1 << 20, "lz4", GB)]
FETCH_BYTES = 1 << 20


def warm(run: Run, broker: Broker) -> None:
    """Runs the loads unmeasured, and the first time verifies the checksums.

    The JVM compiles code only as it is used, so Kafka's first GB costs more than twice the CPU of its third.
    """
    for n in range(run.warm_passes):
        for stream in STREAMS:
            topic, level = f"compare-warm-{stream.name}-{n}", broker.disk()
            broker.create(topic, 8)
            sent = broker.load(*stream.produce(topic, stream.total_bytes))
            verify = ["--verify"] if n == 0 else []
            read = broker.load("consume", "--topic", topic, "--connections", 2, "--passes", 3, *verify)
            check_count(read, 3 * sent["records"])
            broker.delete(topic, level)


def produce_values(report: Report) -> dict[str, float]:
    return {
        "mb_s": report["mb_s"],
        "cpu_gb": report["cpu_s"] / report["payload_bytes"] * GB,
        "cpu_mrec": report["cpu_s"] / report["records"] * MILLION,
        "p50_ms": report["p50_ms"],
        "p99_ms": report["p99_ms"],
    }


def limit_values(sent: Report, limit: Report) -> dict[str, float]:
    """Converts a report of `limit`, which counts bytes on the wire, to the values and records that were sent."""
    wire = sent["wire_bytes"] / sent["payload_bytes"]
    cpu_gb = limit["cpu_s_per_gb"] * wire
    cpu_mrec = cpu_gb / GB * sent["payload_bytes"] / sent["records"] * MILLION
    return {"mb_s": limit["mb_s"] / wire, "cpu_gb": cpu_gb, "cpu_mrec": cpu_mrec}


def measure(run: Run, brokers: list[Broker], stream: Stream) -> None:
    topic, producing, consuming = f"compare-{stream.name}-{run.round}", *names(stream)
    levels = {broker.name: broker.disk() for broker in brokers}
    sent: dict[str, Report] = {}

    def produce(broker: Broker) -> None:
        broker.create(topic, 8)
        report = sent[broker.name] = broker.measure(producing, *stream.produce(topic, run.scaled(stream.total_bytes)))
        disk = (broker.disk() - levels[broker.name]) / report["wire_bytes"]
        run.record(producing, broker.name, report, **produce_values(report), disk=disk)

    def consume(workload: str, args: list[object], copies: int, broker: Broker) -> None:
        report = broker.measure(workload, "consume", "--topic", topic, *args)
        check_count(report, copies * sent[broker.name]["records"])
        payload, cpu = copies * sent[broker.name]["payload_bytes"], report["cpu_s"]
        cost = {"cpu_gb": cpu / payload * GB, "cpu_mrec": cpu / report["records"] * MILLION}
        run.record(workload, broker.name, report, mb_s=payload / report["elapsed_s"] / MB, **cost)

    run.each(brokers, producing, produce)
    filled = [broker for broker in brokers if broker.name in sent]
    if run.wanted("consume"):
        # One pass is too short to measure.
        run.each(filled, consuming, partial(consume, consuming, ["--connections", 2, "--passes", 5], 5))
    if run.wanted("fanout") and stream == USUAL:
        run.each(filled, "fanout-8", partial(consume, "fanout-8", ["--connections", 1, "--fan-out", 8], 8))
    run.each(brokers, "clean-up", lambda broker: broker.delete(topic, levels[broker.name]))
    if sent:
        limits(run, stream, next(iter(sent.values())))


def names(stream: Stream) -> tuple[str, str]:
    return f"produce-{stream.name}", f"consume-{stream.name}"


def limits(run: Run, stream: Stream, sent: Report) -> None:
    (producing, consuming), values = names(stream), partial(limit_values, sent)
    if run.wanted("produce"):
        run.limit(producing, ["--only", "produce", "--frames", stream.batch_bytes, "--bytes", GB], values)
    if run.wanted("consume"):
        run.limit(consuming, ["--only", "fetch", "--frames", FETCH_BYTES, "--bytes", 4 * GB], values)
        floor = run.results[-1]
        if run.wanted("fanout") and stream == USUAL and not floor.failed:
            run.record("fanout-8", "limit", floor.raw, **floor.values)
