"""A cluster with what the tests of connectors ask of it."""

import json
import os
import uuid
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

from harness.cluster import PIPELINE_TABLES, Cluster
from harness.processes import program
from harness.waiting import until


def cases(default):
    """Returns the number of generated cases or kills. The campaign raises it."""
    return int(os.environ.get("MILLRACE_CASES", default))


def seed():
    return int(os.environ.get("MILLRACE_SEED", "1"))


def encoded(value):
    """Bytes and None stay as they are, text becomes UTF-8, and anything else JSON."""
    if value is None or isinstance(value, bytes):
        return value
    return (value if isinstance(value, str) else json.dumps(value)).encode()


def decoded(data):
    return None if data is None else json.loads(data)


class Broker(Cluster):
    def __init__(self, processes, size=1, name="node"):
        super().__init__(processes, program("MILLRACE_BIN", "millrace"), size, PIPELINE_TABLES, name)
        self.plugins = set()

    def until(self, what, is_reached):
        until(what, is_reached, patience=self.processes.patience)

    def add(self, *plugins):
        """Pushes the optional plugins that the cluster lacks."""
        for name in set(plugins) - self.plugins:
            component = Path(os.environ["MILLRACE_OPTIONAL_PLUGINS"], name.replace("-", "_") + ".wasm")
            self.command("plugin", "push", str(component), "--name", name, "--version", "1.0.0")
            self.plugins.add(name)

    def create(self, topic, partitions=1):
        self.apply({f"{topic}.toml": f"[topic]\nname = {json.dumps(topic)}\npartitions = {partitions}\n"})

    def deploy(self, name, config):
        """Creates or changes a connector. Raises `web.Refused` if the config is invalid."""
        config = {"errors.retry.delay.max.ms": 500, **config}
        settings = {key: value if isinstance(value, str) else json.dumps(value) for key, value in config.items()}
        self.request("PUT", f"/connectors/{name}/config", settings)

    def tasks(self, name):
        return self.request("GET", f"/connectors/{name}/status")["tasks"]

    def await_state(self, name, state):
        """Waits until a task of the connector is in the state, and returns its status."""
        found = []

        def is_reached():
            tasks = self.tasks(name)
            found.extend(task for task in tasks if task["state"] == state)
            if not found:
                raise ConnectionError(tasks)
            return True

        self.until(f"the state {state} of {name}", is_reached)
        return found[0]

    def produce(self, topic, records, **options):
        """Writes pairs of a key and a value, with the options of `Producer.produce`."""
        errors = []
        producer = Producer({"bootstrap.servers": self.bootstrap(), "enable.idempotence": True})
        for key, value in records:
            producer.produce(
                topic, encoded(value), encoded(key), on_delivery=lambda it, _: errors.append(it), **options
            )
        assert producer.flush(self.processes.patience) == 0
        assert not any(errors), errors

    def committed(self, topic):
        """Returns the committed messages of a topic by partition and offset, and none if it does not exist."""
        config = {"bootstrap.servers": self.bootstrap(), "group.id": str(uuid.uuid4()), "enable.auto.commit": False}
        consumer = Consumer(config | {"enable.partition.eof": True, "fetch.wait.max.ms": 10})
        try:
            unread = set(consumer.list_topics(topic, timeout=self.processes.patience).topics[topic].partitions)
            consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unread])
            messages = []
            while unread:
                message = consumer.poll(self.processes.patience)
                assert message is not None, f"{topic} was not read in time"
                if not message.error():
                    messages.append(message)
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unread.discard(message.partition())
            return sorted(messages, key=lambda it: (it.partition(), it.offset()))
        finally:
            consumer.close()

    def at_least(self, topic, count):
        """Waits until a topic has this many committed messages, and returns all."""
        self.until(f"{count} records in {topic}", lambda: len(self.committed(topic)) >= count)
        return self.committed(topic)
