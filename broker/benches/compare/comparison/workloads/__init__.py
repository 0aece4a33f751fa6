"""The workloads, and the order in which a run takes them."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from ..broker import Broker
from ..products import Kafka, Millrace
from ..programs import note
from ..run import Run
from . import (
    capacity,
    connectors,
    day,
    growth,
    iceberg,
    idle_queries,
    latency,
    nexmark,
    pipelines,
    plugins,
    replication,
    sql,
    starts,
    states,
    steady,
    streams,
    sustained,
    synced,
)

ON_WARM_BROKERS = ["produce", "consume", "fanout", "latency", "latency-load", "partitions", "connections"]
ANY_BROKER = ["startup", "restart", *ON_WARM_BROKERS]
MILLRACE_ONLY = ["headers", "view", "replication", "large-start", "first-start", "growth"]
MILLRACE_ONLY += ["idle", "idle-connectors", "large-stop", "segments", "sql", "states", *states.NAMES]
MILLRACE_ONLY += ["idle-queries", "steady-day"]
ON_DISK = [*sustained.VARIANTS, "synced"]
PIPELINES = list(pipelines.PIPELINES)
NEXMARK = ["nexmark", *nexmark.QUERIES, "no-grace", *nexmark.WITHOUT_GRACE.values()]
ICEBERG = ["iceberg-append", "iceberg-upsert", "iceberg-day"]
BESIDE_KAFKA = [*ANY_BROKER, *ON_DISK, *PIPELINES, "steady", *NEXMARK, "iceberg-append"]
ON_CLUSTERS = ["replication", "sustained-cluster", "steady"]
FURTHER = [*ON_DISK, "sustained-cluster", *PIPELINES, "steady", *MILLRACE_ONLY, *NEXMARK, *ICEBERG]
GOALS = ["produce", "headers", "latency", "view", "latency-load", "replication", "large-start", "first-start"]
GOALS += [*ON_DISK, "sustained-cluster", *PIPELINES, "nexmark", "sql", "idle", "idle-connectors", "large-stop"]
GOALS += ["segments", "steady", "idle-queries", "steady-day", *ICEBERG]


def run_all(run: Run, singles: list[Broker], clusters: list[Broker], kafka_cluster: bool) -> None:
    """Runs the chosen workloads on single nodes, or on the clusters."""
    # Only `steady` has a cluster of Kafka by default.
    replicated = [cluster for cluster in clusters if kafka_cluster or not isinstance(cluster, Kafka)]
    if run.wanted("startup", "restart"):
        for _ in run.rounds("start and restart"):
            run.each(singles, "startup", partial(starts.start_and_restart, run))
    if run.wanted(*ON_WARM_BROKERS):
        on_warm_brokers(run, singles)
    millraces = [broker for broker in singles if isinstance(broker, Millrace)]
    for name, step in [("headers", plugins.headers), ("view", plugins.view), ("first-start", starts.first_start)]:
        if run.wanted(name):
            for _ in run.rounds(name):
                run.each(millraces, name, partial(step, run))
    for name, step in [("idle-connectors", connectors.idle), ("idle-queries", idle_queries.measure)]:
        if run.wanted(name):
            for _ in run.rounds(name):
                run.each(millraces, name, partial(step, run))
    if run.wanted("steady-day"):
        run.each(millraces, "steady-day", partial(day.measure, run))
    if run.wanted(*PIPELINES):
        pipelines.measure(run, singles)
    if run.wanted("steady"):
        steady.measure(run, singles, clusters)
    if run.wanted(*NEXMARK):
        nexmark.measure(run, singles)
    if run.wanted("sql"):
        run.each(millraces, "sql", partial(sql.measure, run))
    if run.wanted("states", *states.NAMES):
        states.measure_all(run, millraces)
    if run.wanted(*ICEBERG):
        iceberg.measure(run, singles)
    if run.wanted("replication"):
        replication.measure(run, replicated)
    if run.wanted("growth"):
        growth.measure(run, millraces)
    if run.wanted(*ON_DISK):
        on_disk(run, singles)
    if run.wanted("sustained-cluster"):
        with retaining(run, replicated) as running:
            for _ in run.rounds("sustained-cluster"):
                run.each(running, "sustained-cluster", partial(sustained.on_cluster, run))
                run.attempt("sustained-cluster", "limit", partial(sustained.cluster_floor, run), "sustained-cluster")
    # These come last, because the kernel is still busy with their many files afterwards.
    if run.wanted("segments"):
        run.each(millraces, "segments", partial(starts.segments, run))
    if run.wanted("large-start"):
        starts.large_start(run, millraces)
    for name, step in [("large-stop", starts.large_stop), ("idle", starts.idle)]:
        if run.wanted(name):
            for _ in run.rounds(name):
                run.each(millraces, name, partial(step, run))


@contextmanager
def retaining(run: Run, brokers: list[Broker]) -> Iterator[list[Broker]]:
    """Gives the block warm brokers that apply retention and compaction every second."""

    def prepare(broker: Broker) -> None:
        broker.format()
        broker.configure(sustained.SETTINGS)
        broker.start()
        streams.warm(run, broker)
        latency.warm(run, broker)

    note("starting and warming up")
    run.each(brokers, "warm-up", prepare)
    yield [broker for broker in brokers if broker.is_running()]
    for broker in brokers:
        broker.discard()


def on_disk(run: Run, brokers: list[Broker]) -> None:
    with retaining(run, brokers) as running:
        for _ in run.rounds("loads that reach the disk"):
            for name in filter(run.wanted, sustained.VARIANTS):
                run.each(running, name, partial(sustained.on_node, run, name))
                run.attempt(name, "limit", partial(sustained.node_floor, run), name)
            if run.wanted("synced"):
                synced.measure(run, running)


def on_warm_brokers(run: Run, brokers: list[Broker]) -> None:
    def prepare(broker: Broker) -> None:
        broker.format()
        broker.start()
        streams.warm(run, broker)
        latency.warm(run, broker)

    note("starting and warming up")
    run.each(brokers, "warm-up", prepare)
    running = [broker for broker in brokers if broker.is_running()]
    for _ in run.rounds("loads"):
        if run.wanted("produce", "consume", "fanout"):
            for stream in streams.STREAMS:
                streams.measure(run, running, stream)
        if run.wanted("latency"):
            run.each(running, "latency", partial(latency.alone, run))
            latency.floor(run)
        if run.wanted("latency-load"):
            run.each(running, latency.LOADED, partial(latency.beside_load, run))
            latency.control(run)
        if run.wanted("connections"):
            run.each(running, "connections-2000", partial(capacity.connections, run))
        if run.wanted("partitions"):
            run.each(running, "partitions-1000", partial(capacity.partitions, run))
        run.each(running, "after-round", partial(capacity.memory, run))
    for broker in brokers:
        broker.discard()
