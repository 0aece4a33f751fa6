"""`steady-day`: the size of the internal logs during a day of a steady `GROUP BY`, on a sandbox's clock."""

import json
import random
import subprocess
import time
from collections import Counter
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from .. import linux
from ..metrics import MB
from ..products import Millrace, request
from ..programs import LOADGEN, Failure, Report, call, note
from ..queries import serving
from ..run import Run

DAY_SECONDS = 24 * 3600
STEPS = 12
LOAD_SECONDS_PER_STEP = 8
RATE = 1000
RECORDS_PER_POST = 5
PARTITIONS = 12
REGIONS = 1000
# Further queries, which multiply the transactions in the coordinators' logs.
COPIES = 11
# Keys of this size fill the first query's own logs.
REGION_BYTES = 2000
# The default of 15 s, divided by the number of queries.
CLEANER_BACKOFF_MS = 15_000 // (1 + COPIES)
# A default node has 50 partitions in each coordinator's topic. The query writes to one for each of its two steps.
WRITTEN_PARTITIONS = 2
# A log has reached its bound when each of its partitions has got this many new segments.
MIN_CYCLES = 2
OFFSETS = "__consumer_offsets"
# The patterns for the directories of each log.
LOGS = {
    "offsets": f"{OFFSETS}-*",
    "transactions": "__transaction_state-*",
    "state": "__state.*totals*",
    "repartition": "__repartition.totals.*",
}


class Log:
    """Observes the partitions of an internal topic."""

    def __init__(self, data: Path, pattern: str) -> None:
        self.data = data
        self.pattern = pattern
        self.peak_bytes = 0
        self.bytes = 0
        self.active_segments: dict[Path, set[str]] = {}

    def observe(self) -> None:
        directories = list(self.data.glob(self.pattern))
        # This includes the indexes, and the files that wait for their removal.
        self.bytes = sum(map(linux.disk_bytes, directories))
        self.peak_bytes = max(self.peak_bytes, self.bytes)
        for directory in directories:
            if segments := sorted(directory.glob("*.log")):
                self.active_segments.setdefault(directory, set()).add(segments[-1].name)

    def cycles(self) -> int:
        return min(map(len, self.active_segments.values()), default=1) - 1

    def closed_bytes(self) -> int:
        closed = [sorted(directory.glob("*.log"))[:-1] for directory in self.active_segments]
        return sum(segment.stat().st_size for segments in closed for segment in segments)


class Sandbox:
    """A running sandbox with the load on it."""

    def __init__(self, broker: Millrace, ready: Report) -> None:
        self.broker = broker
        self.ready = ready
        self.http: str = ready["http"].removeprefix("http://")
        # Random digits do not shrink much if the broker compresses them.
        self.regions = [random.Random(number).randbytes(REGION_BYTES // 2).hex() for number in range(REGIONS)]
        self.records = 0
        self.topics = broker.dir / "topics"
        self.topics.mkdir()

    def command(self, *args: object) -> str:
        words = [str(word) for word in (self.broker.binary, *args, "--broker", self.http)]
        done = subprocess.run(words, capture_output=True, text=True, timeout=300, check=False)
        if done.returncode != 0:
            raise Failure(f"millrace {args[0]}: {done.stderr.strip()[-300:]}")
        return done.stdout

    def add_topic(self, name: str, key: str | None = None) -> None:
        query = f'query = "SELECT {key}, count(*) AS n FROM orders GROUP BY {key}"\n' if key else ""
        (self.topics / f"{name}.toml").write_text(f'[topic]\nname = "{name}"\npartitions = {PARTITIONS}\n{query}')

    def end_offsets(self, topic: str) -> int:
        return int(call(LOADGEN, "wait", "--topic", topic, "--bootstrap", self.ready["bootstrap"])["end_offsets"])

    def load(self, seconds: float) -> None:
        """Posts the records of this time at their rate, or as fast as the node takes them."""
        began = time.monotonic()
        with closing(HTTPConnection(self.http, timeout=60)) as http:
            for sent in range(0, int(seconds * RATE), RECORDS_PER_POST):
                time.sleep(max(began + sent / RATE - time.monotonic(), 0))
                self.post(http)

    def post(self, http: HTTPConnection) -> None:
        numbers = [number % REGIONS for number in range(self.records, self.records + RECORDS_PER_POST)]
        lines = [json.dumps({"region": self.regions[number], "code": number}) for number in numbers]
        path = f"/v1/topics/orders/records?partition={self.records // RECORDS_PER_POST % PARTITIONS}"
        http.request("POST", path, "\n".join(lines).encode(), {"Content-Type": "application/x-ndjson"})
        answer = http.getresponse()
        text = answer.read().decode(errors="replace")
        if answer.status != 200:
            raise Failure(f"records are refused with {answer.status}: {text[:300]}")
        self.records += RECORDS_PER_POST

    def advance(self) -> None:
        """Waits until the queries have processed all records, and moves the clock."""
        control = self.ready["control"].removeprefix("http://")
        answer = request(control, "POST", "/clock", {"advance_ms": 1000 * DAY_SECONDS // STEPS})
        if answer["plugins_behind"]:
            raise Failure(f"these steps do not keep up: {', '.join(answer['plugins_behind'])}")

    def check_totals(self) -> None:
        # The last records of each partition include the last result of each of its keys.
        lines = self.command("consume", "totals", "--values", f"--from=-{2 * REGIONS}").splitlines()
        found = {result["region"]: result["n"] for result in map(json.loads, lines)}
        if found != Counter(self.regions[number % REGIONS] for number in range(self.records)):
            raise Failure(f"the results count {sum(found.values())} of {self.records} records, or in wrong regions")


def measure(run: Run, broker: Millrace) -> None:
    command = ["env", f"TMPDIR={broker.dir}", str(broker.binary), "sandbox"]
    command += ["--config", f"log.cleaner.backoff.ms={CLEANER_BACKOFF_MS}"]
    with broker.fresh(), serving(command, broker.dir / "sandbox.log") as process:
        sandbox = Sandbox(broker, process.receive())
        offsets_of_day = start_queries(sandbox)
        data = next(broker.dir.rglob(f"{OFFSETS}-0")).parent
        logs = {name: Log(data, pattern) for name, pattern in LOGS.items()}
        memory = []
        for step in range(1, STEPS + 1):
            for _ in range(run.scaled(2 * LOAD_SECONDS_PER_STEP)):
                sandbox.load(0.5)
                for log in logs.values():
                    log.observe()
            sandbox.advance()
            memory.append(linux.memory_bytes([process.process.pid], "RssAnon") / MB)
            sizes = ", ".join(f"{name} {log.bytes / MB:.1f}" for name, log in logs.items())
            note(f"  step {step} of {STEPS}, in MB: {sizes}, memory {memory[-1]:.0f}")
        sandbox.check_totals()
        # The cleaner finishes its last rounds.
        time.sleep(3 * CLEANER_BACKOFF_MS / 1000)
        share_of_day = sandbox.end_offsets(OFFSETS) / offsets_of_day
        for name, log in logs.items():
            record(run, broker, name, log, share_of_day)
        raw = {"share_of_day": share_of_day, "memory_mb": memory}
        # The first quarter still has the memory of the compilation.
        growth = max(memory[3 * STEPS // 4 :]) - max(memory[STEPS // 4 : STEPS // 2])
        run.record("steady-day", broker.name, raw, growth_mb=growth)


def start_queries(sandbox: Sandbox) -> float:
    """Returns the number of offsets that the first query alone would add to the offsets' log in a real day."""
    seconds = 3
    sandbox.add_topic("orders")
    sandbox.add_topic("totals", "region")
    sandbox.command("apply", sandbox.topics)
    sandbox.load(1)
    before = sandbox.end_offsets(OFFSETS)
    began = time.monotonic()
    sandbox.load(seconds)
    per_second = (sandbox.end_offsets(OFFSETS) - before) / (time.monotonic() - began)
    for number in range(COPIES):
        sandbox.add_topic(f"copy_{number}", "code")
    sandbox.command("apply", sandbox.topics)
    return per_second * DAY_SECONDS


def record(run: Run, broker: Millrace, name: str, log: Log, share_of_day: float) -> None:
    log.observe()
    values = {"peak_disk_mb": log.peak_bytes / MB, "disk_mb": log.bytes / MB, "cycles": float(log.cycles())}
    if name in ("offsets", "transactions") and log.cycles() >= MIN_CYCLES:
        # This assumes the worst: all that compaction has left grows with the transactions, and stays for a day.
        values["day_mb"] = (WRITTEN_PARTITIONS * log.peak_bytes + log.closed_bytes() / share_of_day) / MB
    run.record(f"steady-day-{name}", broker.name, {"closed_bytes": log.closed_bytes()}, **values)
