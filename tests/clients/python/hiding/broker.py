"""A broker of its own for the test, which is reached only as a user reaches it: over HTTP and with Kafka's protocol."""

import dataclasses
import re
import struct
import time

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from harness.web import Refused

PATIENCE = 180
# The timestamp of a record says which case it is, because no plugin here changes that.
EPOCH = int(time.time() * 1000)
LAST = 999


@dataclasses.dataclass
class Record:
    case: int = dataclasses.field(repr=False)
    key: bytes | None
    value: bytes | None
    headers: list


def of_setup(problems, topic):
    """Returns the problems of all topics that have the seed of this one in their names."""
    return [it for it in problems if re.search(rf"\b(in|out)-{topic.split('-')[1]}\b", it["subject"])]


class Broker:
    def __init__(self, cluster):
        self.cluster = cluster
        self.kafka = cluster.bootstrap()

    def request(self, method, path, body=None):
        return self.cluster.request(method, path, body, accepted=[200])

    def register(self, subject, form, text, patterns):
        body = {"schemaType": form, "schema": text} | ({"metadata": {"tags": patterns}} if patterns else {})
        return self.request("POST", f"/subjects/{subject}/versions", body)["id"]

    def apply(self, files):
        """Applies all files or none. Returns the reasons for those that are refused, by their names."""
        try:
            self.cluster.apply(files, accepted=[200])
        except Refused as refused:
            if not refused.answer.get("problems"):
                raise
            return {it["file"]: it["reason"] for it in refused.answer["problems"]}
        return {}

    def produce(self, topics):
        """Sends the values of each topic, and then a tombstone that marks the end. Returns the errors by topic."""
        errors = {}

        def delivered(error, record):
            if error:
                errors[record.topic()] = error.str()

        producer = Producer(
            {"bootstrap.servers": self.kafka, "enable.idempotence": True, "linger.ms": 1000, "log_level": 0}
        )
        producer.list_topics(timeout=PATIENCE)
        for topic, values in topics.items():
            for case, (schema_id, payload) in enumerate(values):
                value = struct.pack(">bi", 0, schema_id) + payload
                producer.produce(topic, value, b"key", 0, delivered, timestamp=EPOCH + case, headers=[("trace", b"1")])
            producer.produce(topic, None, b"last", 0, delivered, timestamp=EPOCH + LAST)
        if producer.flush(PATIENCE):
            raise RuntimeError(f"the broker does not acknowledge records: {self.cluster.node(1).log_tail()}")
        return errors

    def read(self, complete, growing):
        """Returns the records by topic, and the topics that did not end. A growing one ends with the tombstone."""
        config = {"bootstrap.servers": self.kafka, "group.id": "reader", "enable.auto.commit": False, "log_level": 0}
        consumer = Consumer(config | {"enable.partition.eof": True, "fetch.wait.max.ms": 50})
        records = {topic: [] for topic in [*complete, *growing]}
        waiting, deadline = set(records), time.monotonic() + PATIENCE
        consumer.assign([TopicPartition(topic, 0, 0) for topic in records])
        while waiting and time.monotonic() < deadline:
            record = consumer.poll(2)
            if record is None:
                waiting -= (halted := self.halted(waiting))
                records |= dict.fromkeys(halted)
            elif record.error():
                if record.error().code() == KafkaError._PARTITION_EOF and record.topic() in complete:
                    waiting.discard(record.topic())
            elif (case := record.timestamp()[1] - EPOCH) == LAST:
                waiting.discard(record.topic())
            elif record.topic() in waiting:
                records[record.topic()].append(Record(case, record.key(), record.value(), record.headers() or []))
        consumer.close()
        return records | dict.fromkeys(waiting)

    def problems(self):
        return self.request("GET", "/v1/problems")["problems"]

    def halted(self, topics):
        problems = [it for it in self.problems() if it["code"] == "plugin-halted"]
        return {topic for topic in topics if of_setup(problems, topic)}

    def refusals(self, topic):
        try:
            return self.request("GET", f"/v1/topics/{topic}/refusals")["refusals"]
        except Refused:
            return []
