"""Writes the changes of each key to random partitions while nodes are killed. A table must have the last change."""

import json
import random
import time
from dataclasses import dataclass, field

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from harness.cluster import Cluster
from harness.waiting import PATIENCE, until
from harness.web import Refused

from .programs import Run
from .readers import Table

TOPIC = "accounts"
KILLS_IN_ROUND = 5


@dataclass
class Trial:
    run: Run
    cluster: Cluster
    dice: random.Random
    partitions: int = 1
    # Each record has its own timestamp, which is also its value.
    version: int = field(default_factory=lambda: int(time.time() - 86400) * 1000)
    rows: dict[int, int | None] = field(default_factory=dict)

    def add_partition(self) -> None:
        self.partitions += 1

        def is_applied() -> bool:
            self.cluster.apply({"topic.toml": f'[topic]\nname = "{TOPIC}"\npartitions = {self.partitions}\n'})
            clients = [AdminClient({"bootstrap.servers": node.kafka}) for node in self.cluster.nodes]
            return all(len(it.list_topics(TOPIC).topics[TOPIC].partitions) == self.partitions for it in clients)

        until("another partition", is_applied)

    def deploy(self, name: str) -> None:
        lake = str(self.run.home / "lake")
        config = {"connector.class": "iceberg", "topics": TOPIC, "table": name, "warehouse": lake, "grants.write": lake}
        config |= {"columns": "id BIGINT, version BIGINT", "key.columns": "id", "commit.interval": "200ms"}
        until(f"the connector {name}", lambda: self.cluster.request("PUT", f"/connectors/{name}/config", config))

    def write(self) -> None:
        """Writes transactions of various sizes to some of the partitions, and aborts a few."""
        dice = self.dice
        producer = Producer({"bootstrap.servers": self.cluster.bootstrap(), "transactional.id": "t", "log_level": 0})
        producer.init_transactions(PATIENCE)
        for _ in range(6):
            keys, changes = dice.choice([50, 2000, 50_000]), {}
            partitions = dice.sample(range(self.partitions), dice.randint(1, self.partitions))
            producer.begin_transaction()
            for _ in range(dice.choice([1, 30, 2000])):
                key, self.version = dice.randrange(keys), self.version + 1
                changes[key] = None if dice.random() < 0.2 else self.version
                value = json.dumps({"id": key, "version": self.version}) if changes[key] else None
                producer.produce(TOPIC, value, str(key), partition=dice.choice(partitions), timestamp=self.version)
            producer.flush(PATIENCE)
            if dice.random() < 0.2:
                producer.abort_transaction(PATIENCE)
            else:
                producer.commit_transaction(PATIENCE)
                self.rows |= changes

    def compare(self, name: str) -> None:
        wanted, folder = sorted(row for row in self.rows.items() if row[1]), self.run.home / "lake/millrace" / name

        def is_equal() -> bool:
            tasks = self.cluster.request("GET", f"/connectors/{name}/status")["tasks"]
            assert all(task["state"] != "FAILED" for task in tasks), f"{name} has failed: {tasks}"
            if not (folder / "metadata/version-hint.text").exists():
                raise Refused(f"it does not exist; the tasks are {tasks}")
            with Table(str(folder)).duckdb() as cursor:
                found = cursor.execute("SELECT id, version FROM t ORDER BY id").fetchall()
            if found != wanted:
                raise Refused(f"these rows differ: {sorted(set(found) ^ set(wanted))[:6]}; the tasks are {tasks}")
            return True

        until(f"the rows of {name}", is_equal, 1)
        print(f"{name}: {len(wanted)} rows from {self.partitions} partitions are equal", flush=True)


def main(run: Run, kills: int) -> None:
    with run.cluster(3) as cluster:
        cluster.start()
        trial = Trial(run, cluster, random.Random(run.seed))
        trial.add_partition()
        trial.deploy("live")
        for first in range(0, kills, KILLS_IN_ROUND):
            for _ in range(min(KILLS_IN_ROUND, kills - first)):
                trial.write()
                # This waits for nothing. It moves the kill to a random point of the merge or of a commit.
                time.sleep(trial.dice.uniform(0, 1))
                trial.dice.choice(cluster.nodes).kill()
                cluster.start()
            trial.add_partition()
            trial.write()
            trial.compare("live")
        trial.deploy("backfilled")
        trial.compare("backfilled")
