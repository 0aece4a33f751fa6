"""`synced`: produce at full speed, with a sync before each answer. That is the default of a single node of Millrace."""

from functools import partial
from typing import NamedTuple

from ..broker import Broker
from ..programs import Report
from ..run import Run
from .streams import STREAMS, USUAL, Stream, limit_values, produce_values


class Load(NamedTuple):
    workload: str
    stream: Stream
    partitions: int


# The loads of `produce`, and the usual one with few and with many files to sync.
LOADS = [Load(f"synced-{stream.name}", stream, 8) for stream in STREAMS]
LOADS += [Load(f"synced-{partitions}", USUAL, partitions) for partitions in (1, 100)]
# The requests that `loadgen produce` has in flight on a connection.
IN_FLIGHT = 5


def measure(run: Run, brokers: list[Broker]) -> None:
    sent: list[Report] = []

    def produce(load: Load, broker: Broker) -> None:
        topic, level = f"compare-{load.workload}-{run.round}", broker.disk()
        broker.create(topic, load.partitions, is_synced=True)
        # The first write to a partition creates or maps its files.
        broker.load("fill", "--topic", topic, "--records", load.partitions)
        args = load.stream.produce(topic, run.scaled(load.stream.total_bytes))
        sent.append(broker.measure(load.workload, *args, "--seconds", 60))
        run.record(load.workload, broker.name, sent[-1], **produce_values(sent[-1]))
        broker.delete(topic, level)

    for load in run.in_turn(LOADS):
        run.each(brokers, load.workload, partial(produce, load))
        if sent:
            # One sync can cover all requests that a connection has in flight, whatever their partitions.
            frames = ["--frames", IN_FLIGHT * load.stream.batch_bytes, "--in-flight", 1]
            args = ["--only", "produce", "--sync", "true", *frames, "--bytes", sent[-1]["wire_bytes"]]
            run.limit(load.workload, args, partial(limit_values, sent[-1]))
