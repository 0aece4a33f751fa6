"""`replication`: three nodes with three replicas, beside three processes that only check, write and forward."""

from functools import partial

from ..broker import Broker
from ..metrics import MB
from ..programs import Report, note
from ..run import Run
from .streams import USUAL, limit_values, produce_values


def produce(run: Run, cluster: Broker, topic: str) -> Report:
    level = cluster.disk()
    cluster.create(topic, 6, "--replicas", 3, config="min.insync.replicas=2")
    report = cluster.measure("replication", *USUAL.produce(topic, run.scaled(500 * MB)))
    cluster.delete(topic, level)
    return report


def measure(run: Run, clusters: list[Broker]) -> None:
    sent: list[Report] = []

    def prepare(cluster: Broker) -> None:
        cluster.format()
        cluster.start()
        for n in range(run.warm_passes):
            produce(run, cluster, f"compare-warm-{n}")

    def step(cluster: Broker) -> None:
        sent.append(produce(run, cluster, f"compare-replication-{run.round}"))
        run.record("replication", cluster.name, sent[-1], **produce_values(sent[-1]))

    note("starting and warming up the clusters")
    run.each(clusters, "replication", prepare)
    for _ in run.rounds("replication"):
        run.each([cluster for cluster in clusters if cluster.is_running()], "replication", step)
        if sent:
            args = ["--only", "replicate", "--frames", USUAL.batch_bytes, "--bytes", sent[-1]["wire_bytes"]]
            run.limit("replication", args, partial(limit_values, sent[-1]))
    for cluster in clusters:
        cluster.discard()
