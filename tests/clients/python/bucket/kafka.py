"""Compares offsets, configs and error codes of tiered topics with those of Kafka and its LocalTieredStorage.

The two cut their objects at different offsets, so offsets are compared only when all records are tiered, or when
copying is disabled.
"""

import argparse
import os
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

import servers
from clients import TIERED, Clients
from harness.ports import LOCALHOST, free_address
from harness.processes import Processes
from nodes import Cluster
from programs import PATIENCE, until
from wire import EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP, Connection

FIRST_TIME = 1_700_000_000_000
ON, OFF = {"remote.storage.enable": "true"}, {"remote.storage.enable": "false"}
NO_COPY, DELETE = {"remote.log.copy.disable": "true"}, {"remote.log.delete.on.disable": "true"}
COMPACT = {"cleanup.policy": "compact"}
CREATIONS = [
    ON,
    ON | COMPACT,
    ON | {"cleanup.policy": "compact,delete"},
    ON | {"cleanup.policy": ""},
    {"remote.storage.enable": "perhaps"},
    *[
        mode | {f"retention.{unit}": total, f"local.retention.{unit}": local}
        for mode in (ON, OFF, ON | NO_COPY)
        for unit in ("ms", "bytes")
        for total, local in [("9", "5"), ("9", "9"), ("5", "9"), ("9", "-1"), ("9", "-2"), ("9", "-3"), ("-1", "5")]
    ],
    *[
        ON | {f"retention.{unit}": "9", f"local.retention.{unit}": "5", f"remote.copy.lag.{unit}": lag}
        for unit in ("ms", "bytes")
        for lag in ("-2", "-1", "0", "5", "6")
    ],
]
# The configs of a topic, and a change. None deletes a key.
CHANGES: list[tuple[dict[str, str], dict[str, Any]]] = [
    ({}, ON),
    (COMPACT, ON),
    (ON, COMPACT),
    (ON, OFF),
    (ON, {"remote.storage.enable": None}),
    (ON, OFF | DELETE),
    (ON | DELETE, OFF),
    (ON, OFF | DELETE | COMPACT),
    (ON, NO_COPY),
    (ON | {"local.retention.ms": "5"}, NO_COPY),
    (ON | {"local.retention.ms": "5"}, {"retention.ms": "4"}),
]


def options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--records", type=int, default=100, help="in each stage")
    parser.add_argument("--only", choices=["kafka", "millrace"], help="print the answers of one side")


def start_kafka(processes: Processes) -> str:
    address = free_address(LOCALHOST)
    controller = free_address(LOCALHOST)
    server = {
        "process.roles": "broker,controller",
        "node.id": 1,
        "log.dirs": processes.directory / "kafka",
        "controller.quorum.voters": f"1@{controller}",
        "listeners": f"PLAINTEXT://{address},CONTROLLER://{controller}",
        "controller.listener.names": "CONTROLLER",
        "auto.create.topics.enable": "false",
        "offsets.topic.replication.factor": 1,
        "offsets.topic.num.partitions": 1,
        "broker.session.timeout.ms": 60_000,
        "log.initial.task.delay.ms": 500,
        "log.retention.check.interval.ms": 500,
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.manager.class.name": "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
        "remote.log.manager.task.interval.ms": 500,
        "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rlmm.config.remote.log.metadata.topic.replication.factor": 1,
        "rlmm.config.remote.log.metadata.topic.min.isr": 1,
        "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
        "rsm.config.dir": processes.directory / "kafka-remote",
    }
    (processes.directory / "kafka.properties").write_text("".join(f"{key}={it}\n" for key, it in server.items()))
    log = f"-Dlog4j2.configurationFile={Path(__file__).resolve().parents[2]}/java/log4j2.yaml"
    java = ["java", "-XX:TieredStopAtLevel=1", "-Xmx512m", log, "-cp", os.environ["KAFKA_CLASS_PATH"]]
    storage = ["format", "-t", "bWlsbHJhY2UtcmVmZXJlZQ", "-c", "kafka.properties"]
    processes.run("format", [*java, "kafka.tools.StorageTool", *storage])
    processes.start("kafka", [*java, "kafka.Kafka", "kafka.properties"])
    return address


def outcome(futures: dict[Any, Any]) -> str:
    try:
        for future in futures.values():
            future.result()
    except KafkaException as error:
        return str(error.args[0].name())
    return "NONE"


class Interview:
    """Asks one broker all questions, and keeps its answers."""

    def __init__(self, address: str, records: int) -> None:
        self.address, self.records, self.clients = address, records, Clients(address)
        self.answers: dict[str, object] = {}
        until("the broker", lambda: self.clients.metadata().brokers)
        self.ask_offsets()
        self.ask_configs()

    def alter(self, topic: str, change: dict[str, Any]) -> str:
        kinds = {True: AlterConfigOpType.DELETE, False: AlterConfigOpType.SET}
        entries = [ConfigEntry(key, it, incremental_operation=kinds[it is None]) for key, it in change.items()]
        resource = ConfigResource("topic", topic, incremental_configs=entries)
        return outcome(self.clients.admin.incremental_alter_configs([resource]))

    def describe(self, topic: str) -> dict[str, Any]:
        [future] = self.clients.admin.describe_configs([ConfigResource("topic", topic)]).values()
        return dict(future.result())

    def change(self, topic: str, change: dict[str, str]) -> None:
        assert (code := self.alter(topic, change)) == "NONE", f"{change} got {code}"
        until("the new configs", lambda: all(self.describe(topic)[key].value == it for key, it in change.items()))

    def ask_configs(self) -> None:
        for number, config in enumerate(CREATIONS):
            new = NewTopic(f"new-{number}", 1, 1, config=config)
            self.answers[f"create {config}"] = outcome(self.clients.admin.create_topics([new], validate_only=True))
        for number, (config, change) in enumerate(CHANGES):
            self.clients.create(f"changed-{number}", 1, 1, config)
            self.answers[f"change {config} by {change}"] = self.alter(f"changed-{number}", change)
        self.clients.create("described", 1, 1, ON | {"local.retention.ms": "5000"})
        for key, entry in sorted(self.describe("described").items()):
            if key.startswith(("remote.", "local.")):
                self.answers[f"describe {key}"] = (entry.value, entry.source, entry.is_read_only)

    def produce(self, topic: str, first: int) -> None:
        """Writes batches of ten records, with a second between two timestamps."""
        producer = Producer(self.clients.config | {"linger.ms": 1000})
        producer.list_topics(topic, timeout=PATIENCE)
        for number in range(first, first + self.records):
            producer.produce(topic, str(number), partition=0, timestamp=FIRST_TIME + 1000 * number)
            if number % 10 == 9:
                producer.flush(PATIENCE)
        producer.flush(PATIENCE)
        self.await_offset(topic, LATEST, first + self.records)

    def await_offset(self, topic: str, time: int, offset: int) -> None:
        until(f"the offset {offset} for the time {time}", lambda: self.clients.offsets(topic, time) == [offset])

    def note(self, stage: str, topic: str) -> None:
        count = self.records
        times = [FIRST_TIME + 1000 * number - 500 for number in (0, count // 2 + 3, count, count + 5, 9 * count)]
        with Connection(self.address) as connection:
            for time in [*range(-7, 0), *times]:
                self.answers[f"{stage}: ListOffsets {time}"] = connection.list_offset(topic, 0, time)
            for time, version in [(EARLIEST_LOCAL, 7), (LATEST_TIERED, 8), (EARLIEST_PENDING_UPLOAD, 10)]:
                self.answers[f"{stage}: ListOffsets {time} v{version}"] = connection.list_offset(
                    topic, 0, time, version
                )
            for offset in (0, count // 2, 9 * count):
                self.answers[f"{stage}: error of Fetch at {offset}"] = connection.fetch(topic, 0, offset).error
        read = [(it.offset(), int(it.value())) for it in self.clients.read(topic, 1)]
        assert all(offset == number for offset, number in read), f"{stage}: the records are wrong: {read}"
        self.answers[f"{stage}: first record and count"] = (read[:1], len(read))

    def ask_offsets(self) -> None:
        topic, count = "orders", self.records
        self.clients.create("unused", 1, 1, TIERED)
        self.note("empty", "unused")
        self.clients.create(topic, 1, 1, {"retention.ms": "-1"})
        self.produce(topic, 0)
        self.note("not tiered", topic)
        self.change(topic, ON | {"local.retention.ms": "1"})
        self.await_offset(topic, EARLIEST_LOCAL, count)
        self.note("all remote", topic)
        self.change(topic, NO_COPY | {"local.retention.ms": "-2"})
        self.produce(topic, count)
        self.note("local tail", topic)
        start = count // 4
        self.answers["DeleteRecords"] = outcome(self.clients.admin.delete_records([TopicPartition(topic, 0, start)]))
        self.await_offset(topic, EARLIEST, start)
        self.note("trimmed", topic)
        self.change(topic, OFF | DELETE)
        self.await_offset(topic, EARLIEST, count)
        self.note("switched off", topic)


def run(processes: Processes, arguments: argparse.Namespace) -> None:
    sides = []
    if arguments.only != "millrace":
        sides.append(Interview(start_kafka(processes), arguments.records).answers)
        processes.end()
    if arguments.only != "kafka":
        cluster = Cluster(processes, "node", 1, servers.minio(processes).table("kafka"))
        cluster.found()
        sides.append(Interview(cluster.node(1).kafka, arguments.records).answers)
    if arguments.only:
        print("\n".join(f"{question}: {answer}" for question, answer in sides[0].items()))
        return
    theirs, ours = sides
    # Kafka looks for the largest timestamp only on its disk, and finds none. The right answer counts as equal.
    question, last = f"all remote: ListOffsets {MAX_TIMESTAMP}", arguments.records - 1
    if ours[question] == (0, FIRST_TIME + 1000 * last, last, 0):
        print(f"{question}: Millrace finds the last record, and Kafka answers {theirs[question]}")
        theirs[question] = ours[question]
    differences = [question for question in theirs | ours if theirs.get(question) != ours.get(question)]
    for question in differences:
        print(f"{question}\n  Kafka:    {theirs.get(question)}\n  Millrace: {ours.get(question)}")
    assert not differences, f"{len(differences)} of {len(theirs)} answers differ from Kafka's"
    print(f"all {len(theirs)} answers equal Kafka's")
