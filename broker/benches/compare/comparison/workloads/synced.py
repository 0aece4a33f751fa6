"""`synced`: produce at full speed with `flush.messages=1`, to one partition and to a hundred."""

from functools import partial

from ..broker import Broker
from ..metrics import GB
from ..programs import Report
from ..run import Run
from .streams import USUAL, limit_values, produce_values

PARTITIONS = [1, 100]
# The requests that `loadgen produce` has in flight on a connection.
IN_FLIGHT = 5


def measure(run: Run, brokers: list[Broker]) -> None:
    sent: list[Report] = []

    def produce(partitions: int, broker: Broker) -> None:
        workload, topic, level = f"synced-{partitions}", f"compare-synced-{partitions}-{run.round}", broker.disk()
        broker.create(topic, partitions, "--config", "flush.messages=1")
        # The first write to a partition creates or maps its files.
        broker.load("fill", "--topic", topic, "--records", partitions)
        sent.append(broker.measure(workload, *USUAL.produce(topic, run.scaled(GB)), "--seconds", 60))
        run.record(workload, broker.name, sent[-1], **produce_values(sent[-1]))
        broker.delete(topic, level)

    for partitions in run.in_turn(PARTITIONS):
        run.each(brokers, f"synced-{partitions}", partial(produce, partitions))
        if sent:
            # One sync can cover all requests that a connection has in flight, whatever their partitions.
            frames = ["--frames", IN_FLIGHT * USUAL.batch_bytes, "--in-flight", 1, "--bytes", sent[-1]["wire_bytes"]]
            args = ["--only", "produce", "--sync", "true", *frames]
            run.limit(f"synced-{partitions}", args, partial(limit_values, sent[-1]))
