"""Runs several cases at once on one cluster: live, as a second query on the backlog, and after a reset."""

import collections
import json
import random
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition

from harness.cluster import Cluster
from harness.waiting import PATIENCE
from harness.web import Refused

from .cases import PAUSES, ROUNDS, Case, Rows

# The seconds without a new result after which two steps in a row have ended their waits.
SETTLED = 12
# A query with other settings for time does not repeat the pauses.
WITHOUT_PAUSES = "upstream-idle = '2001ms'\n"


class Batch:
    def __init__(self, cluster: Cluster, cases: list[Case], *, kills: bool) -> None:
        self.cluster, self.cases, self.kills = cluster, cases, kills
        self.rng = random.Random(cases[0].seed)
        self.results: dict[str, Rows] = collections.defaultdict(collections.Counter)
        # The reasons by seed.
        self.failures: dict[int, str] = {}
        # The number of cases whose results the pauses have changed.
        self.changed = 0
        config = {"bootstrap.servers": cluster.bootstrap(), "log_level": 0, "reconnect.backoff.max.ms": 200}
        self.producer = Producer(config | {"enable.idempotence": True})
        self.consumer = Consumer(config | {"group.id": "reader", "enable.auto.commit": False})

    def run(self) -> None:
        """Sets `failures` and `changed`."""
        self.apply([source.files() for case in self.cases for source in case.sources])
        self.deploy("live")
        kill_after = self.rng.randrange(ROUNDS)
        for number, pause in enumerate(self.rng.sample(PAUSES, ROUNDS)):
            self.send(number)
            # On a busy machine, a query that is behind would not notice the pause.
            if pause == max(PAUSES):
                self.await_steps()
            time.sleep(pause)
            if number == kill_after:
                self.kill()
        self.settle()
        live = {case.seed: self.results.pop(case.topic("live"), Rows()) for case in self.cases}

        self.deploy("backlog")
        self.deploy("control", WITHOUT_PAUSES)
        for case in self.cases:
            self.cluster.command("plugin", "reset", case.topic("live"), "--to", "beginning")
        self.kill()
        self.settle()
        self.consumer.close()
        for case in self.cases:
            self.compare(case, live[case.seed])

    def compare(self, case: Case, live: Rows) -> None:
        self.changed += self.results[case.topic("control")] != live
        reasons = [case.wrong_rows(live)]
        for title, role in [("the second query", "backlog"), ("the rebuild", "live")]:
            rows = self.results[case.topic(role)]
            if rows != live:
                reasons.append(f"{title} lacks {list(live - rows)}, and has {list(rows - live)}")
        if any(reasons):
            self.failures[case.seed] = "\n".join(filter(None, reasons))

    def apply(self, files: list[dict[str, str]]) -> None:
        self.cluster.apply({f"{name}.toml": text for some in files for name, text in some.items()})

    def deploy(self, role: str, settings: str = "") -> None:
        self.apply([case.file(role, settings) for case in self.cases])
        partitions = [(case.topic(role), it) for case in self.cases for it in range(case.partitions)]
        self.consumer.incremental_assign([TopicPartition(*it, OFFSET_BEGINNING) for it in partitions])

    def kill(self) -> None:
        if self.kills:
            self.rng.choice(self.cluster.nodes).kill()
            self.cluster.start()

    def send(self, number: int) -> None:
        errors = []

        def delivered(error: KafkaError | None, _: Message) -> None:
            errors.extend([error] if error else [])

        for source in (source for case in self.cases for source in case.sources):
            for record in (it for it in source.records if it.round == number):
                row, partition = record.row, record.partition
                value = json.dumps(row)
                self.producer.produce(
                    source.name, value, row["k"], partition, on_delivery=delivered, timestamp=row["t"]
                )
        if self.producer.flush(PATIENCE) or errors:
            raise RuntimeError(f"records are not acknowledged: {errors[:1]}\n{self.cluster.problems()}")

    def has_lag(self) -> bool:
        try:
            return any(it.get("lag") != 0 for it in self.cluster.request("GET", "/v1/groups") if it["name"] != "reader")
        except Refused:
            return True

    def await_steps(self) -> None:
        deadline = time.monotonic() + PATIENCE
        while self.has_lag() and time.monotonic() < deadline:
            time.sleep(0.5)

    def settle(self) -> None:
        """Reads until no step has a lag, and no result has come for a while."""
        began = moved = time.monotonic()
        while time.monotonic() - moved < SETTLED:
            messages = [it for it in self.consumer.consume(10_000, 1) if it.error() is None]
            for message in messages:
                self.results[str(message.topic())][(message.value() or b"").decode()] += 1
            if messages or self.has_lag():
                moved = time.monotonic()
            if moved - began > PATIENCE:
                raise RuntimeError(f"the queries do not come to an end\n{self.cluster.problems()}")
