"""`steady`: queries and a sink under a constant rate of records, beside Kafka with Streams or with Connect."""

import math
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from fnmatch import fnmatchcase
from functools import partial
from itertools import count, product
from typing import NamedTuple

from .. import connect
from ..broker import Broker
from ..meter import Meter, Reading
from ..metrics import MILLION
from ..products import Kafka, Millrace, deploy, request
from ..programs import Failure, Report, check_count, note
from ..queries import Service, serving
from ..run import Run
from .pipelines import class_path, compile_classes, java

# The end of each topic file. `streams/SteadyApplication.java` has the same queries.
QUERIES = {
    "filter": 'query = "SELECT * FROM {prefix}orders WHERE n % 2 = 0"',
    "group": 'query = "SELECT region, count(*) AS n FROM {prefix}orders GROUP BY region"',
    "window": '''query = """
SELECT _key AS region, window_start, count(*) AS n
FROM TUMBLE({prefix}orders, INTERVAL '2' SECOND)
GROUP BY _key, window_start
"""
[query]
grace = "500ms"''',
    "join": '''query = """
SELECT o.n, o.region, p.n AS payment
FROM {prefix}orders o JOIN {prefix}payments p ON p._key = o._key
  AND p._timestamp BETWEEN o._timestamp - INTERVAL '2' SECOND AND o._timestamp + INTERVAL '2' SECOND
"""''',
}
JOBS = ["load", *QUERIES, "sink"]
RATES = [10, 1000, 50_000]
PARTITIONS = [1, 12, 200]
NODES = [1, 3]

LEAD_IN_SECONDS = 1
# The first rows of the join are out of reach of new ones after this time.
JOIN_LEAD_IN_SECONDS = 4
# A system is overloaded if its last result comes this long after the end of the load.
MAX_BEHIND_SECONDS = 2
WINDOW_SECONDS = 2
WARM_RATE = 5000
WARM_PARTITIONS = 4
# For each node, because each JVM compiles the same code on the same cores.
WARM_SECONDS = 8
# With the default of ten commits a second, the JVMs would interpret the code of a commit for minutes. But Streams
# processes records only for this long between two commits, and a commit on three cold nodes takes far longer.
WARM_COMMIT_MS = {1: 5, 3: 25}
# While cold JVMs compete for the cores, Kafka's defaults would elect controllers and fence brokers.
KAFKA_TIMEOUTS = {"controller.quorum.fetch.timeout.ms": 30_000, "broker.session.timeout.ms": 60_000}
TOPIC_PREFIX = "steady_"
# A system that has been discarded this often gets no further cells.
MAX_STARTS = 4


class Cell(NamedTuple):
    job: str
    rate: int
    partitions: int
    nodes: int

    @property
    def name(self) -> str:
        return f"{self.job}-{self.rate}r-{self.partitions}p-{self.nodes}n"

    @property
    def inputs(self) -> list[str]:
        return ["orders", "payments"] if self.job == "join" else ["orders"]


CELLS = [Cell(job, rate, size, nodes) for nodes, size, rate, job in product(NODES, PARTITIONS, RATES, JOBS)]


def matching(patterns: Sequence[str]) -> list[Cell]:
    return [cell for cell in CELLS if any(fnmatchcase(cell.name, pattern) for pattern in patterns)]


class System:
    """Running brokers, and what executes the jobs on them. Each cell gets topics with a new prefix."""

    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.bootstrap = f"127.0.0.1:{broker.ports[0]}"
        self.file = broker.dir / "sink/lines"
        self.prefixes = (f"{TOPIC_PREFIX}{number}_" for number in count())
        self.prefix = ""
        # What the present cell has to remove.
        self.topics: list[str] = []
        self.has_connector = False
        # The address of Kafka Connect's REST API.
        self.http = ""

    def create(self, topic: str, cell: Cell) -> None:
        """Creates a topic without configs, so that it has the durability that the broker has by default."""
        shape = ["--partitions", cell.partitions, "--replicas", cell.nodes]
        self.broker.load("admin", "create", "--topic", self.prefix + topic, *shape)
        self.topics.append(self.prefix + topic)

    def set_up(self, cell: Cell, is_warm_up: bool) -> list[int]:
        """Starts the job of a cell. Returns the processes that work on it besides the brokers."""
        wait_for_deletions(self.broker)
        self.prefix = next(self.prefixes)
        for topic in cell.inputs:
            self.create(topic, cell)
        if cell.job == "load":
            return []
        if cell.job != "sink":
            return self.start_query(cell, is_warm_up)
        self.file.parent.mkdir(exist_ok=True)
        self.file.touch()
        processes = self.start_sink({"topics": f"{self.prefix}orders", "file": self.file})
        self.has_connector = True
        return processes

    def start_query(self, cell: Cell, is_warm_up: bool) -> list[int]:
        raise NotImplementedError

    def start_sink(self, settings: dict[str, object]) -> list[int]:
        raise NotImplementedError

    def check(self) -> None:
        """Fails if a part of the system has ended."""
        if not self.broker.is_running():
            raise Failure(f"a node of {self.broker.name} has ended")
        if self.has_connector:
            tasks = request(self.http, "GET", f"/connectors/{self.prefix}sink/status")["tasks"]
            if traces := [task["trace"] for task in tasks if task["state"] == "FAILED"]:
                raise Failure(f"the sink has failed: {traces[0][:500]}")

    def tear_down(self) -> None:
        if self.has_connector:
            self.has_connector = False
            request(self.http, "DELETE", f"/connectors/{self.prefix}sink")
        self.file.unlink(missing_ok=True)
        # The results go first, because Millrace refuses to delete the source of a query.
        while self.topics:
            self.broker.load("admin", "delete", "--topic", self.topics.pop())


class MillraceSystem(System):
    def __init__(self, broker: Millrace) -> None:
        super().__init__(broker)
        self.millrace = broker
        self.http = broker.address(1000)

    def start_query(self, cell: Cell, is_warm_up: bool) -> list[int]:
        results = f"{self.prefix}results"
        query = QUERIES[cell.job].format(prefix=self.prefix)
        try:
            self.millrace.submit(f'[topic]\nname = "{results}"\npartitions = {cell.partitions}\n{query}\n')
        except Failure:
            # The topic may exist although its query has not started, and all later cells would wait for its deletion.
            with suppress(Failure):
                self.broker.load("admin", "delete", "--topic", results)
            raise
        self.topics.append(results)
        self.broker.load("wait", "--topic", results)
        return []

    def start_sink(self, settings: dict[str, object]) -> list[int]:
        deploy(self.http, f"{self.prefix}sink", "file-sink", settings | {"grants.write": self.file.parent})
        return []


class KafkaSystem(System):
    """The JVMs of Streams and of Connect start when a cell first needs them, and run until `stack` is closed."""

    def __init__(self, broker: Kafka, run: Run, stack: ExitStack) -> None:
        super().__init__(broker)
        self.stack = stack
        self.class_path = class_path(run)
        self.command = java(run, "SteadyApplication", self.bootstrap, broker.dir / "state")
        self.streams: Service | None = None
        self.worker: int | None = None

    def start_query(self, cell: Cell, is_warm_up: bool) -> list[int]:
        if not self.streams:
            command = list(map(str, self.command))
            self.streams = self.stack.enter_context(serving(command, self.broker.dir / "streams.log"))
        self.create("results", cell)
        commit_ms = WARM_COMMIT_MS[cell.nodes] if is_warm_up else None
        self.streams.ask(command="start", job=cell.job, prefix=self.prefix, commit_ms=commit_ms)
        return [self.streams.process.pid]

    def start_sink(self, settings: dict[str, object]) -> list[int]:
        if not self.worker:
            # This only shortens the start, at which the worker would scan all jars.
            worker = connect.worker(self.broker, self.class_path, {"plugin.discovery": "service_load"})
            self.http, self.worker = self.stack.enter_context(worker)
        settings = settings | {"value.converter": "org.apache.kafka.connect.storage.StringConverter"}
        deploy(self.http, f"{self.prefix}sink", "org.apache.kafka.connect.file.FileStreamSinkConnector", settings)
        return [self.worker]

    def check(self) -> None:
        super().check()
        if self.streams:
            try:
                self.streams.ask(command="check")
            except Failure as failure:
                raise Failure(f"{failure}. Its output ends with: {self.streams.log.read_text()[-2000:]}") from failure

    def tear_down(self) -> None:
        if self.streams:
            self.streams.ask(command="stop", prefix=self.prefix)
        super().tear_down()


def wait_for_deletions(broker: Broker) -> None:
    """Waits until the topics of earlier cells have left the disk, so that no cell pays for the one before it."""
    deadline = time.monotonic() + 60
    while any(directory.name.startswith(TOPIC_PREFIX) for directory in broker.partition_dirs()):
        if time.monotonic() > deadline:
            raise Failure(f"{broker.name} still has the topics of an earlier cell after a minute")
        time.sleep(0.05)


def ask_metered(client: Service, meter: Meter, **request: object) -> Report:
    client.send(**request)
    while not client.has_answered(1):
        meter.read()
    return client.receive()


def readings(meter: Meter, seconds: float) -> Iterator[Reading]:
    """Yields a reading now, one in each second, and the last one after this time."""
    end = time.monotonic() + seconds
    yield meter.read()
    while (remaining := end - time.monotonic()) > 0:
        time.sleep(min(remaining, 1))
        yield meter.read()


def prime(client: Service, system: System, cell: Cell) -> None:
    target = {"bootstrap": system.bootstrap, "prefix": system.prefix, "file": str(system.file)}
    try:
        client.ask(command="prime", job=cell.job, partitions=cell.partitions, **target)
    finally:
        system.check()


def check_results(system: System, report: Report) -> None:
    """Fails if results are missing, unless Kafka is still working on them."""
    system.check()
    if report["unfinished"] and not isinstance(system, KafkaSystem):
        missing = f"{report['unfinished']} of {report['records']} records"
        raise Failure(f"{missing} have no result {report['behind_s']:.0f} s after the end of the load")


def measure_cell(run: Run, client: Service, cell: Cell, system: System) -> None:
    began = time.monotonic()
    meter = Meter(system.broker, system.set_up(cell, is_warm_up=False), client.process.pid)
    prime(client, system, cell)
    before_load = meter.read()
    client.ask(command="start", rate=cell.rate)
    lead_in_seconds = JOIN_LEAD_IN_SECONDS if cell.job == "join" else LEAD_IN_SECONDS
    interval = None
    if ask_metered(client, meter, command="lead-in", seconds=lead_in_seconds)["has_caught_up"]:
        # The results of a window come at once, so a part of one would get all of their cost or none.
        seconds = math.ceil(run.seconds / WINDOW_SECONDS) * WINDOW_SECONDS if cell.job == "window" else run.seconds
        with system.broker.profiled(cell.name):
            first, *_, last = readings(meter, seconds)
        interval = last.since(first)
    report = ask_metered(client, meter, command="finish")
    after_results = meter.read()
    check_results(system, report)
    if cell.job == "load" and not report["unfinished"]:
        stored = system.broker.load("wait", "--topic", f"{system.prefix}orders")["end_offsets"]
        check_count({"records": stored}, report["primers"] + report["records"])

    values: dict[str, float] = {metric: report[metric] for metric in ("p50_ms", "p99_ms") if metric in report}
    if interval and not report["has_ended_early"] and report["behind_s"] <= MAX_BEHIND_SECONDS:
        used = interval
        records = used.wall_s * cell.rate
    else:
        # An overloaded system has not done the work of the interval within it, so all its work counts. Unfinished
        # records count as done, which is in Kafka's favour.
        used = after_results.since(before_load)
        records = report["records"]
        values["overloaded_s"] = report["behind_s"]
    if report["unfinished"]:
        values["unfinished"] = 100 * report["unfinished"] / records
    cpu_s = used.broker_s + used.application_s - used.compiler_s
    cost = {
        "cores": cpu_s / records * cell.rate,
        "cpu_mrec": cpu_s / records * MILLION,
        "log_bytes": used.log_bytes / cell.nodes / records,
    }
    others_s = used.busy_s - used.broker_s - used.application_s - used.client_s
    raw = report | used._asdict() | {"other_cores": max(others_s, 0) / used.wall_s}
    raw["set_up_s"] = before_load.wall_s - began
    run.record(cell.name, system.broker.name, raw, **cost, **values)


def warm_up(client: Service, job: str, nodes: int, system: System) -> None:
    """Runs a job unmeasured. Millrace only has to compile its plugins, which the first records wait for."""
    note(f"  {system.broker.name} warms up with {job}")
    cell = Cell(job, WARM_RATE, WARM_PARTITIONS, nodes)
    system.set_up(cell, is_warm_up=True)
    prime(client, system, cell)
    if isinstance(system, KafkaSystem):
        client.ask(command="start", rate=cell.rate)
        time.sleep(WARM_SECONDS * nodes)
        system.check()


class Contender:
    """Keeps a warm system on the nodes of a broker, and replaces it if a failure has left something behind."""

    def __init__(self, run: Run, client: Service, broker: Broker, cells: list[Cell]) -> None:
        self.run = run
        self.client = client
        self.broker = broker
        self.nodes = cells[0].nodes
        # Every other job includes the work of `load`.
        self.jobs = list(dict.fromkeys(cell.job for cell in cells if cell.job != "load")) or ["load"]
        self.stack = ExitStack()
        self.system: System | None = None
        self.remaining_starts = MAX_STARTS

    def start(self) -> None:
        broker = self.broker
        assert isinstance(broker, Kafka | Millrace)
        self.stack.enter_context(broker.fresh())
        # These also hold for the topics that a query or Streams creates. The delay only prolongs the start of a job.
        replication = {"default.replication.factor": self.nodes, "min.insync.replicas": min(self.nodes, 2)}
        broker.configure(replication | {"group.initial.rebalance.delay.ms": 0})
        if isinstance(broker, Kafka):
            broker.configure(KAFKA_TIMEOUTS)
        broker.start()
        self.system = KafkaSystem(broker, self.run, self.stack) if isinstance(broker, Kafka) else MillraceSystem(broker)
        for job in self.jobs * (self.run.warm_passes if isinstance(broker, Kafka) else 1):
            self.attempt(f"warm-up of {job}", partial(warm_up, self.client, job, self.nodes))

    def close(self) -> None:
        self.system = None
        self.stack.close()

    def ensure_started(self) -> None:
        while not self.system and self.remaining_starts > 0:
            self.remaining_starts -= 1
            self.close()
            self.run.attempt("steady", self.broker.name, Contender.start, self)

    def attempt(self, name: str, step: Callable[[System], None]) -> None:
        """Runs a step, and removes what it has set up, also after a failure."""
        if not (system := self.system):
            return
        has_succeeded = self.run.attempt(name, self.broker.name, step, system)
        try:
            self.client.ask(command="close")
            system.tear_down()
            if not has_succeeded:
                system.check()
                wait_for_deletions(self.broker)
        except (Failure, subprocess.SubprocessError, OSError) as error:
            note(f"  {self.broker.name} is discarded, because it cannot be cleaned up after {name}: {error}")
            self.close()


def measure_on(run: Run, client: Service, brokers: list[Broker], cells: list[Cell]) -> None:
    """Measures cells that all have as many nodes as these brokers."""
    nodes = cells[0].nodes
    with ExitStack() as stack:
        note(f"starting and warming up {nodes} node(s)")
        contenders = [stack.enter_context(closing(Contender(run, client, broker, cells))) for broker in brokers]
        for contender in contenders:
            contender.ensure_started()
        for _ in run.rounds(f"steady loads on {nodes} node(s)"):
            for cell in cells:
                for contender in run.in_turn(contenders):
                    contender.ensure_started()
                    contender.attempt(cell.name, partial(measure_cell, run, client, cell))


def measure(run: Run, singles: list[Broker], clusters: list[Broker]) -> None:
    compile_classes(run)
    # The client leaves more of the cores to the servers without the optimizing compiler and a concurrent collector.
    command = java(run, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmn128m", "SteadyClient")
    with serving(list(map(str, command)), run.scratch / "client.log") as client:
        for nodes, brokers in zip(NODES, [singles, clusters], strict=True):
            if cells := [cell for cell in matching(run.cells) if cell.nodes == nodes]:
                measure_on(run, client, brokers, cells)
