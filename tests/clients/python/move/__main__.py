"""Moves a secured Kafka cluster to Millrace and back under load, with the commands of the manual's page.

MILLRACE_BIN is the binary, and KAFKA_CLASS_PATH has Kafka, its tools, Connect and the connectors for files.
MOVE_SECONDS is the least time for which the clients run in each of the four stages. The files go to a new directory
below TMPDIR, which is kept after a failure.
"""

import json
import os
import shlex
import shutil
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic

# Python puts only this folder on the path, and the package `harness` is beside it.
sys.path.append(str(Path(__file__).resolve().parents[1]))

import checks
import clusters
from applications import GROUPS, PARTITIONS, TOPICS, Account, Applications
from clusters import PAUSE, Cluster
from harness.processes import Processes, workspace
from harness.waiting import PATIENCE, until
from page import Page

SECONDS = int(os.environ.get("MOVE_SECONDS", "30"))
ACLS = [
    "--allow-principal User:shop --operation Write --topic orders --topic payments --topic stock",
    "--allow-principal User:shop --operation Write --transactional-id shop- --resource-pattern-type prefixed",
    "--allow-principal User:billing --operation All --topic '*' --group '*' --transactional-id billing-invoices",
    "--allow-principal User:billing --operation Describe --cluster",
    "--allow-principal User:intern --operation Write --topic '*'",
    "--deny-principal User:intern --operation Write --topic payments",
]


def create_topics(kafka: Cluster) -> None:
    admin = AdminClient(kafka.config("kafka"))

    def has_all_brokers() -> bool:
        try:
            return len(admin.list_topics(timeout=5).brokers) == 3
        except KafkaException:
            return False

    until("Kafka's brokers", has_all_brokers, PAUSE)
    compacted = {"cleanup.policy": "compact", "segment.ms": "3000", "min.cleanable.dirty.ratio": "0.01"}
    topics = [NewTopic(name, PARTITIONS, 3, config=compacted if name == "stock" else {}) for name in TOPICS]
    for created in admin.create_topics(topics, request_timeout=PATIENCE).values():
        created.result()


class Campaign:
    def __init__(self, processes: Processes) -> None:
        directory = self.directory = processes.directory
        clusters.install(processes, "millrace", shlex.quote(str(Path(os.environ["MILLRACE_BIN"]).resolve())))
        self.kafka = clusters.start_kafka(processes, os.environ["KAFKA_CLASS_PATH"])
        create_topics(self.kafka)
        self.millrace = clusters.start_millrace(processes)
        self.files = directory / "files"
        self.files.mkdir()
        (self.files / "app.log").touch()
        variables = {
            "KAFKA": self.kafka.bootstrap,
            "KAFKA_FILES": f"{directory}/kafka-files",
            "KAFKA_METADATA": "copy/__cluster_metadata-0",
            "REGISTRY": clusters.start_registry(processes),
            "CONNECT": clusters.start_connect(processes, self.kafka),
            "CONNECTOR_FILES": str(self.files),
        }
        self.page, self.account = Page(processes, variables), Account()
        self.applications: Applications | None = None
        # The subject and the text of each schema, by its id.
        self.schemas: dict[int, tuple[str, str]] = {}
        self.page.shell("".join(f"on_kafka kafka-acls.sh --add {acl}\n" for acl in ACLS))
        self.acls = checks.acls(self.kafka)
        self.deploy("app-log", "FileStreamSourceConnector", {"file": f"{self.files}/app.log", "topic": "app-log"})
        self.deploy("orders-export", "FileStreamSinkConnector", {"file": f"{self.files}/orders", "topics": "orders"})

    def deploy(self, name: str, kind: str, settings: dict[str, str]) -> None:
        converter = "org.apache.kafka.connect.storage.StringConverter"
        config = {"connector.class": f"org.apache.kafka.connect.file.{kind}", "value.converter": converter, **settings}
        self.page.shell(f"connect_api /connectors/{name}/config -X PUT -d {shlex.quote(json.dumps(config))}")

    def register(self, api: str, subject: str) -> None:
        """Registers the next version of a subject."""
        fields = [{"name": f"f{at}", "type": "int", "default": 0} for at in range(len(self.schemas) + 1)]
        schema = json.dumps({"type": "record", "name": "Value", "fields": fields})
        body = shlex.quote(json.dumps({"schema": schema}))
        number = json.loads(self.page.shell(f"{api} /subjects/{subject}/versions -d {body}"))["id"]
        assert number not in self.schemas, f"the id {number} is given twice"
        self.schemas[number] = (subject, schema)

    def start(self, cluster: Cluster) -> Applications:
        self.applications = Applications(cluster, self.account, self.files / "app.log")
        return self.applications

    def wait(self, what: str, is_reached: Callable[[], bool]) -> None:
        """Waits for a condition, unless a client fails."""

        def is_over() -> bool:
            if self.applications:
                self.applications.check()
            return is_reached()

        until(what, is_over, PAUSE)

    def exported(self) -> Counter[str]:
        path = self.files / "orders"
        return Counter(path.read_text().splitlines() if path.exists() else [])

    def work(self) -> None:
        """Lets the clients run until each of them and each connector has got on."""

        def progress() -> list[int]:
            read = [self.account.read[group].copy() for group in [*GROUPS, "invoicing"]]
            topics = Counter(value.split()[0] for value in read[0])
            return [*map(len, read), *(topics[it] for it in GROUPS["billing"]), len(self.exported())]

        before, end = progress(), time.monotonic() + SECONDS
        self.wait("all clients", lambda: all(now > then for now, then in zip(progress(), before, strict=True)))
        time.sleep(max(0, end - time.monotonic()))

    def check(self, cluster: Cluster, api: str) -> None:
        checks.check_records(cluster, self.account)
        assert checks.acls(cluster) == self.acls, f"{cluster.name} has other ACLs"
        checks.expect_denied(cluster, "intern", "payments")
        checks.expect_denied(cluster, "shop", "invoices")
        for number, (subject, schema) in self.schemas.items():
            found = json.loads(self.page.shell(f"{api} /schemas/ids/{number}"))["schema"]
            assert json.loads(found) == json.loads(schema), f"the id {number} means another schema"
            assert json.loads(self.page.shell(f"{api} /schemas/ids/{number}/subjects")) == [subject]
        behind = len(self.account.expected(GROUPS["reports"]) - self.account.read["reports"])
        written = sum(map(len, self.account.written.values()))
        print(f"{cluster.name} is right after {written} records; the group reports is {behind} behind")

    def move(self) -> None:
        self.register("registry_api", "orders-value")
        self.register("registry_api", "payments-value")
        applications = self.start(self.kafka)
        self.work()
        shutil.copytree(self.directory / "kafka-1/__cluster_metadata-0", self.directory / "copy/__cluster_metadata-0")
        self.page.follow("1. Copy while Kafka runs")
        self.register("registry_api", "orders-value")
        self.work()
        applications.stop()
        self.page.follow("2. Stop the clients, and check that both sides agree")
        self.page.follow("3. Switch")
        self.check(self.millrace, "millrace_api")
        checks.expect_denied(self.kafka, "shop", "orders")

    def go_back(self) -> None:
        applications = self.start(self.millrace)
        self.register("millrace_api", "orders-value")
        self.register("millrace_api", "invoices-value")
        self.work()
        differences = self.page.shell("compare || echo exit $?")
        assert "ACL Deny Write on Topic orders" in differences and "exit 3" in differences, differences
        applications.stop()
        self.page.follow("Go back")
        self.check(self.kafka, "registry_api")

    def finish(self) -> None:
        """Lets all groups and connectors read to the end, and checks that they have got each record once."""
        assert not self.page.sections, f"these sections were not followed: {list(self.page.sections)}"
        account, applications = self.account, self.start(self.kafka)
        self.register("registry_api", "orders-value")
        self.work()
        applications.stop_writers()
        applications.hurries.set()
        groups = {"invoicing": ["orders"], **GROUPS}
        for group, topics in groups.items():
            self.await_group(group, topics)
        self.wait("the sink", lambda: not account.expected(["orders"]) - self.exported())
        applications.stop()
        for group, topics in groups.items():
            checks.expect_once(f"the group {group}", account.read[group], account.expected(topics))
        checks.expect_once("the file of the sink", self.exported(), account.expected(["orders"]))
        self.check(self.kafka, "registry_api")
        print(
            "written:", {topic: len(values) for topic, values in account.written.items()}, "aborted:", account.aborted
        )
        print("read once:", {group: len(values) for group, values in account.read.items()}, "lost: 0, read twice: 0")
        print(f"{len(account.stock)} compacted keys, {len(self.acls)} ACLs and {len(self.schemas)} schema ids agree")

    def await_group(self, group: str, topics: list[str]) -> None:
        self.wait(f"the group {group}", lambda: not self.account.expected(topics) - self.account.read[group].copy())


def main() -> None:
    with workspace("move-") as processes:
        print(f"the logs are in {processes.directory}")
        # Variables of the caller must not change what the commands of the page do.
        processes.environment = {key: value for key, value in os.environ.items() if not key.startswith("MILLRACE_")}
        processes.environment["PATH"] = f"{processes.directory}/bin:{os.environ['PATH']}"
        campaign = Campaign(processes)
        campaign.move()
        campaign.go_back()
        campaign.finish()


main()
