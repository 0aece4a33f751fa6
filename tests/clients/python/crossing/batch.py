"""Runs several cases at once on one cluster, and compares their tables with the expected rows."""

import collections
import json
import random
import time
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer

from harness.cluster import Cluster
from harness.waiting import PATIENCE
from harness.web import Refused
from iceberg.readers import literal, session

from .cases import COMPARED, Case, Configs, Rows, Topic
from .sources import ROUNDS

SHOWN = 5
# Longer than the default of `upstream-idle`, so that the steps take their partitions for idle.
PAUSE = 2.5


class Batch:
    def __init__(self, cluster: Cluster, cases: list[Case], lake: Path, patience: float) -> None:
        self.cluster, self.cases, self.lake, self.patience = cluster, cases, lake, patience
        self.schema_ids: dict[str, list[int]] = {}
        self.configs: Configs = {}
        self.files: dict[int, dict[str, str]] = {}
        self.lags: dict[str, int | None] = {}
        # The reasons by seed.
        self.failures: dict[int, str] = {}
        self.kills = 0
        config = {"bootstrap.servers": cluster.bootstrap(), "log_level": 0, "reconnect.backoff.max.ms": 200}
        self.producer = Producer(config | {"enable.idempotence": True, "linger.ms": 20})

    def run(self) -> None:
        """Sets `failures`."""
        rng = random.Random(self.cases[0].seed)
        live, backlog = ([case for case in self.cases if case.is_live == it] for it in (True, False))
        self.cluster.apply({name: it for case in self.cases for name, it in case.files({}, 0, None).items()})
        for source in (source for case in self.cases for source in case.sources):
            path = f"/subjects/{source.name}-value/versions"
            answers = (self.cluster.request("POST", path, {"schema": json.dumps(it)}) for it in source.avro_versions())
            self.schema_ids[source.name] = [it["id"] for it in answers]
        for number in range(ROUNDS):
            self.send(backlog, number)
        self.deploy(live)
        kill_after = rng.randrange(1, ROUNDS)
        for number in range(ROUNDS):
            self.send(live, number)
            if number == 1:
                self.deploy(backlog)
            time.sleep(rng.uniform(0, 1) if number == kill_after else PAUSE)
            if number == kill_after:
                rng.choice(self.cluster.nodes).kill()
                self.kills += 1
                self.cluster.start()
        self.compare()

    def send(self, cases: list[Case], number: int) -> None:
        errors = []

        def delivered(error: KafkaError | None, _: Message) -> None:
            errors.extend([error] if error else [])

        for source in (source for case in cases for source in case.sources):
            for key, value, timestamp, partition in source.messages(number, self.schema_ids[source.name]):
                self.producer.produce(source.name, value, key, partition, on_delivery=delivered, timestamp=timestamp)
        if self.producer.flush(PATIENCE) or errors:
            raise RuntimeError(f"records are not acknowledged: {errors[:1]}\n{self.cluster.problems()}")

    def deploy(self, cases: list[Case]) -> None:
        """Applies the chains topic by topic, because the planner decides which results are compacted and typed."""
        for count in range(1, 1 + max((len(case.topics) for case in cases), default=0)):
            growing = [case for case in cases if len(case.topics) >= count and case.seed not in self.failures]
            self.apply({case.seed: self.next_files(case, count) for case in growing})
            topics = self.cluster.request("GET", "/v1/topics")
            self.configs = {it["name"]: it["config"] for it in topics}
            for topic in (case.topics[count - 1] for case in growing):
                self.copy_schemas(topic)
        for case in cases:
            self.files[case.seed] = case.files(self.configs, len(case.topics), str(self.lake))
        self.apply({it.seed: self.files[it.seed] for it in cases if it.seed not in self.failures})

    def copy_schemas(self, topic: Topic) -> None:
        """Gives the output of a plugin the schemas of its input, so that a query after it knows its columns."""
        for part in ("key", "value"):
            if self.configs.get(topic.writer or "", {}).get(f"millrace.{part}.format") == "registry":
                latest = self.cluster.request("GET", f"/subjects/{topic.writer}-{part}/versions/latest")
                self.cluster.request("POST", f"/subjects/{topic.name}-{part}/versions", {"schema": latest["schema"]})

    def next_files(self, case: Case, count: int) -> dict[str, str]:
        """Returns the file of a topic without its plugin, whose output does not exist yet."""
        topic = case.topics[count - 1]
        text = topic.file(self.configs)
        return {f"{topic.name}.toml": text if topic.view_of else text.partition("[[plugin]]")[0]}

    def apply(self, files: dict[int, dict[str, str]]) -> None:
        try:
            if files:
                self.cluster.apply({name: text for own in files.values() for name, text in own.items()})
        except Refused as refused:
            if len(files) == 1:
                self.failures[next(iter(files))] = f"apply fails: {refused}"
                return
            for seed, own in files.items():
                self.apply({seed: own})

    def rows(self, case: Case) -> Rows:
        folder = self.lake / "millrace" / case.last.replace("-", "_")
        if not (folder / "metadata/version-hint.text").exists():
            return collections.Counter()
        with session() as cursor:
            return collections.Counter(
                cursor.execute(f"SELECT {COMPARED} FROM iceberg_scan({literal(str(folder))})").fetchall()
            )

    def compare(self) -> None:
        """A case has ended when none of its readers has a lag, and its table is right."""
        cases, moved = [case for case in self.cases if case.seed not in self.failures], time.monotonic()
        while cases and time.monotonic() - moved < self.patience:
            time.sleep(1)
            try:
                lags = {it["name"]: it.get("lag") for it in self.cluster.request("GET", "/v1/groups")}
            except Refused:
                continue
            moved, self.lags = moved if lags == self.lags else time.monotonic(), lags
            busy = [group for group, lag in lags.items() if lag != 0]
            cases = [it for it in cases if any(is_about(it, group) for group in busy) or self.rows(it) != it.expected]
        for case in cases:
            rows = self.rows(case)
            self.failures[case.seed] = listed("are missing", case.expected - rows) + listed(
                "are not expected", rows - case.expected
            )

    def describe(self, case: Case) -> str:
        lines = [self.failures[case.seed], *self.files.get(case.seed, {}).values()]
        lines += [f"lag of {group}: {lag}" for group, lag in self.lags.items() if is_about(case, group) and lag != 0]
        lines += [f"problem: {json.dumps(it)}" for it in self.cluster.problems() if is_about(case, it["subject"])]
        return "\n".join(lines)


def is_about(case: Case, text: str) -> bool:
    return f"case{case.seed}-" in text


def listed(title: str, rows: Rows) -> str:
    return f"{rows.total()} rows {title}\n" + "".join(f"    {n} x {row}\n" for row, n in rows.most_common(SHOWN))
