"""`nexmark`: the queries of that benchmark on Millrace, beside Flink with Kafka. See `nexmark/README.md`."""

import hashlib
import json
import re
import shutil
import statistics
import subprocess
import time
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from .. import linux
from ..broker import Broker
from ..metrics import MB
from ..products import Millrace, request
from ..programs import TARGET, Failure, Report, note
from ..queries import SOURCES, Service, client_of, create, idleness, last_commit, service
from ..run import Run

EVENTS = 10_000_000
FLINK_HEAP_MB = 12_288
QUERIES = [f"q{number}" for number in range(23)]
# The unique keys of the updating results.
KEYS = {
    "q4": ["category"],
    "q6": ["seller"],
    "q9": ["id"],
    "q15": ["bid_day"],
    "q16": ["channel", "bid_day"],
    "q17": ["auction", "bid_day"],
    "q18": ["auction", "bidder"],
    "q19": ["auction", "place"],
}
WITH_WINDOWS = ["q5", "q7", "q8", "q11", "q12"]
# The workloads that run these queries a second time, with results that are corrected.
WITHOUT_GRACE = {query: f"{query}-no-grace" for query in WITH_WINDOWS}
# It makes Millrace compile both of its plugins for SQL.
WARM_UP = '[topic]\nname = "warm"\nquery = "SELECT state, count(*) AS people FROM person GROUP BY state"\n'


def measure(run: Run, brokers: list[Broker]) -> None:
    queries = [query for query in QUERIES if run.wanted("nexmark", query) or is_repeated(run, query)]
    for _ in run.rounds("nexmark"):
        # In the first round, Flink comes first, so its results are there for the comparison.
        run.each(brokers, "nexmark", partial(on_broker, run, queries))
        record_means(run, queries, [broker.name for broker in brokers])


def is_repeated(run: Run, query: str) -> bool:
    """Returns true if the query also runs without its grace period."""
    return query in WITHOUT_GRACE and run.wanted("nexmark", "no-grace", WITHOUT_GRACE[query])


def on_broker(run: Run, queries: list[str], broker: Broker) -> None:
    with broker.fresh():
        broker.start()
        engine = nullcontext() if isinstance(broker, Millrace) else flink_of(run, broker)
        with client_of(run, broker) as client, engine as flink:
            for topic in ("person", "auction", "bid", "side"):
                create(broker, topic, is_compacted=topic == "side")
            client.ask(fill="nexmark", count=run.scaled(EVENTS), seed=run.seed)
            system = System(run, broker, client, flink)
            system.warm_up(queries)
            for query in queries:
                has_results = run.attempt(query, broker.name, system.measure, query)
                if has_results and broker.name == "ours" and is_repeated(run, query):
                    run.attempt(WITHOUT_GRACE[query], broker.name, system.measure_without_grace, query)


def flink_of(run: Run, broker: Broker) -> AbstractContextManager[Service]:
    jars, pom = TARGET / "compare/flink", SOURCES / "pom.xml"
    if not (jars / "pom.xml").exists() or (jars / "pom.xml").read_text() != pom.read_text():
        shutil.rmtree(jars, ignore_errors=True)
        download = ["dependency:copy-dependencies", f"-DoutputDirectory={jars}"]
        subprocess.run(["mvn", "-q", "-B", "-f", str(pom), *download], check=True)
        shutil.copy(pom, jars)
    options = [f"-Xmx{max(run.scaled(FLINK_HEAP_MB), 2048)}m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
    arguments = [f"127.0.0.1:{broker.ports[0]}", SOURCES / "flink.sql", broker.dir / "checkpoints"]
    return service(run, "Flink", jars, options, *arguments)


@dataclass
class System:
    """Millrace, or Kafka with Flink. Its topics have the events."""

    run: Run
    broker: Broker
    client: Service
    flink: Service | None
    # The number of rows and their digest, for each query that has run.
    summaries: dict[str, Report] = field(default_factory=dict)

    def warm_up(self, queries: list[str]) -> None:
        if not self.run.warm_passes:
            return
        note(f"  warming up {self.broker.name}")
        if isinstance(self.broker, Millrace):
            self.broker.apply(WARM_UP)
        elif self.flink:
            create(self.broker, "warm")
            events = self.run.scaled(EVENTS) // 100
            for query in queries:
                self.flink.ask(query=query, topic="warm", key=KEYS.get(query, []), events=events)
        self.broker.load("admin", "delete", "--topic", "warm")

    def measure(self, query: str) -> None:
        pids, start_cpu_s, start_s = self.broker.pids(), 0.0, 0.0
        if self.flink:
            pids.append(self.flink.process.pid)
            start_cpu_s, start_s = self.start_of_job(query, pids)
            create(self.broker, query, is_compacted=query in KEYS)
            self.flink.ask()
        self.broker.settle()
        linux.reset_peak_memory(pids)
        with self.broker.metered(query) as usage:
            began, before = time.monotonic(), linux.cpu_seconds(pids)
            wall_s = self.execute(query) - began
            cpu_s, peak_mb = linux.cpu_seconds(pids) - before, linux.memory_bytes(pids, "VmHWM") / MB
        raw = {"broker_cpu_s": usage.cpu_s, "broker_peak_mb": self.broker.memory("VmHWM")}
        raw["other_cores"] = max(usage.busy_s - cpu_s, 0) / usage.wall_s
        raw |= {"start_cpu_s": start_cpu_s, "start_s": start_s}
        try:
            raw |= self.check(query)
        finally:
            self.broker.load("admin", "delete", "--topic", query)
        times = {"cpu_s": cpu_s - start_cpu_s, "wall_s": wall_s - start_s}
        self.run.record(query, self.broker.name, raw, peak_mb=peak_mb, **times)

    def measure_without_grace(self, query: str) -> None:
        """Runs a query with windows again, and compares its final table with the rows that it had with `grace`."""
        broker, name = self.broker, WITHOUT_GRACE[query]
        assert isinstance(broker, Millrace)
        file, removed = re.subn(r"(?m)^grace = .*\n", "", topic_file(query))
        assert removed == 1, f"the file of {query} has no grace period"
        broker.settle()
        linux.reset_peak_memory(broker.pids())
        try:
            with broker.metered(name) as usage:
                began = time.monotonic()
                broker.submit(file)
                wall_s = last_commit(self.client, query, idleness(broker)) - began
            sizes = {"peak_mb": broker.memory("VmHWM"), "state_mb": broker.gauge("millrace_states_memory_bytes") / MB}
            found = self.read_table(broker, query, saved_results(self.run) / f"{name}.txt")
        finally:
            broker.load("admin", "delete", "--topic", query)
        if found != (expected := self.summaries[query]):
            rows = f"its {found['rows']} rows differ from the {expected['rows']} with grace"
            raise Failure(f"{rows}; see {saved_results(self.run)}")
        self.run.record(name, broker.name, found, cpu_s=usage.cpu_s, wall_s=wall_s, **sizes)

    def read_table(self, broker: Millrace, query: str, file: Path) -> Report:
        """Returns the summary of the corrected results of a query, unless it has stopped."""
        for problem in request(broker.address(1000), "GET", "/v1/problems")["problems"]:
            if problem["code"] == "plugin-halted":
                raise Failure(f"{problem['subject']} has stopped: {problem['cause']}")
        is_updating = request(broker.address(1000), "GET", f"/v1/topics/{query}")["info"]["query"]["updating"]
        return self.client.ask(read=query, is_updating=is_updating, has_windows=True, file=str(file))

    def start_of_job(self, query: str, pids: list[int]) -> tuple[float, float]:
        """Returns the CPU time and the elapsed time that Flink needs for a query without any events."""
        assert self.flink
        create(self.broker, "empty")
        self.flink.ask()
        self.broker.settle()
        began, before = time.monotonic(), linux.cpu_seconds(pids)
        self.flink.ask(query=query, topic="empty", key=KEYS.get(query, []), events=0)
        cost = linux.cpu_seconds(pids) - before, time.monotonic() - began
        self.broker.load("admin", "delete", "--topic", "empty")
        return cost

    def execute(self, query: str) -> float:
        """Runs a query to the end of its input, and returns the time of its last commit."""
        if isinstance(self.broker, Millrace):
            self.broker.submit(topic_file(query))
            return last_commit(self.client, query, idleness(self.broker))
        assert self.flink
        self.flink.send(query=query, topic=query, key=KEYS.get(query, []))
        committed = last_commit(self.client, query, self.flink.has_answered)
        self.flink.receive()
        return committed

    def check(self, query: str) -> Report:
        """Saves the summary of a result of Flink, or compares one of Millrace with that."""
        folder = saved_results(self.run)
        saved, rows = folder / f"{query}.json", folder / f"{query}.{self.broker.name}.txt"
        found = self.client.ask(
            read=query, is_updating=query in KEYS, has_windows=query in WITH_WINDOWS, file=str(rows)
        )
        if not found["rows"]:
            raise Failure("the query has no results")
        self.summaries[query] = found
        if self.flink:
            saved.write_text(json.dumps(found))
        elif not saved.exists():
            note(f"  {query} is not checked, because Flink has not run it at this scale and with this seed")
        elif found != (expected := json.loads(saved.read_text())):
            raise Failure(f"its {found['rows']} rows differ from Flink's {expected['rows']}; see {folder}")
        return found | {"is_checked": saved.exists()}


def topic_file(query: str) -> str:
    return (SOURCES / f"topics/{query}.toml").read_text()


def saved_results(run: Run) -> Path:
    """Returns the folder with the results for these events and queries, which outlasts the run."""
    sources = b"".join((SOURCES / name).read_bytes() for name in ("Events.java", "Client.java", "flink.sql"))
    folder = TARGET / f"compare/nexmark/{run.scaled(EVENTS)}-{run.seed}-{hashlib.sha256(sources).hexdigest()[:8]}"
    folder.mkdir(parents=True, exist_ok=True)
    return folder


def record_means(run: Run, queries: list[str], names: list[str]) -> None:
    """Records the geometric means of the queries that have succeeded on all brokers in this round."""
    results = {(it.workload, it.who): it for it in run.results if it.round == run.round and not it.failed}
    common = [query for query in queries if all((query, name) in results for name in names)]
    for name in names if common else []:
        own = [results[query, name] for query in common]
        means = {metric: statistics.geometric_mean(it.values[metric] for it in own) for metric in own[0].values}
        equal = {} if name == "kafka" else {"equal": sum(it.raw["is_checked"] for it in own)}
        run.record("nexmark", name, {"queries": common}, **means, **equal)
