"""`growth`: time and memory at a usual size and at ten times that, each on a fresh broker."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial

from ..products import Millrace
from ..programs import background, check_count
from ..run import Run
from .capacity import await_connections
from .starts import create_partitions

FACTOR = 10

DEDUPE = """
[topic]
name = "keys"
partitions = 1
[[plugin]]
use = "dedupe"
stage = "follow"
outputs = ["unique"]
state = "1GiB"
config = { within = "1h" }
"""

# A load prepares the broker, and then does its work within this block.
Measured = AbstractContextManager[None]


def records(broker: Millrace, size: int, measured: Measured) -> None:
    broker.create("records", 8)
    with measured:
        batches = ["--record-size", 100, "--batch-bytes", "16k"]
        sent = broker.load("produce", "--topic", "records", *batches, "--total-bytes", 100 * size)
        check_count(broker.load("consume", "--topic", "records", "--connections", 2), sent["records"])


def partitions(broker: Millrace, size: int, measured: Measured) -> None:
    with measured:
        read = [broker.load("consume", "--topic", topic) for topic in create_partitions(broker, size)]
        check_count({"records": sum(report["records"] for report in read)}, size)


def groups(broker: Millrace, size: int, measured: Measured) -> None:
    broker.create("groups", 8)
    # The first group creates the topic of offsets.
    broker.load("groups", "--topic", "groups", "--count", 1)
    with measured:
        broker.load("groups", "--topic", "groups", "--count", size)


def keys(broker: Millrace, size: int, measured: Measured) -> None:
    broker.create("unique", 1)
    broker.apply(DEDUPE)
    with measured:
        broker.load("fill", "--topic", "keys", "--records", size, "--batch-records", 100)
        # The markers of transactions have offsets, too, but there are too few of them to matter.
        broker.load("wait", "--topic", "unique", "--records", size, "--every-ms", 20, "--timeout", 280)
    broker.settle()
    check_count(broker.load("consume", "--topic", "unique"), size)


def connections(broker: Millrace, size: int, measured: Measured) -> None:
    # The client must outlive the measurement, which reads the memory at its end.
    with ExitStack() as clients, measured:
        client = clients.enter_context(background(*broker.loadgen("connections", "--count", size, "--hold", 300)))
        await_connections(client)


# The load and the usual size of each dimension.
DIMENSIONS: dict[str, tuple[Callable[[Millrace, int, Measured], None], int]] = {
    "records": (records, 1_000_000),
    "partitions": (partitions, 1000),
    "groups": (groups, 2000),
    "keys": (keys, 100_000),
    "connections": (connections, 500),
}


def names(dimension: str) -> tuple[str, str]:
    """Returns the names of the results for the usual size and for the larger one."""
    return f"growth-{dimension}", f"growth-{dimension}-{FACTOR}x"


@contextmanager
def recorded(run: Run, broker: Millrace, workload: str, size: int) -> Iterator[None]:
    with broker.metered(workload) as usage:
        yield
    run.record(workload, broker.name, {"size": size}, cpu_s=usage.cpu_s, wall_s=usage.wall_s, rss_mb=broker.memory())


def both_sizes(run: Run, dimension: str, broker: Millrace) -> None:
    (load, usual), (small, large) = DIMENSIONS[dimension], names(dimension)
    for workload, size in run.in_turn([(small, run.scaled(usual)), (large, FACTOR * run.scaled(usual))]):
        with broker.fresh():
            broker.start()
            load(broker, size, recorded(run, broker, workload, size))


def measure(run: Run, brokers: list[Millrace]) -> None:
    for _ in run.rounds("growth"):
        for dimension in DIMENSIONS:
            run.each(brokers, f"growth-{dimension}", partial(both_sizes, run, dimension))
