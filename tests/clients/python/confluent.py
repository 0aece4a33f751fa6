"""The driver for a current librdkafka with TLS and SASL, from the wheel confluent-kafka. See ../DRIVERS.md."""

import json
import os
import sys
import time

from confluent_kafka import Consumer, KafkaError, Producer, TopicCollection, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from lines import from_text, to_text

CONFIG = {"bootstrap.servers": sys.argv[1], "log_level": 0, **json.loads(os.environ.get("DRIVER_SECURITY", "{}"))}
ERRORS = []
ADMIN = AdminClient({**CONFIG, "error_cb": ERRORS.append})


def produce(command):
    acks = []

    def delivered(error, message):
        acks.append({"error": str(error)} if error else {"partition": message.partition(), "offset": message.offset()})

    producer = Producer(CONFIG)
    for record in command["records"]:
        key, value = from_text(record["key"]), from_text(record["value"])
        producer.produce(command["topic"], value, key, record["partition"], delivered, timestamp=record["timestamp"])
    producer.flush()
    return {"acks": acks}


def result(futures):
    """Waits for a request of the admin client. librdkafka reports a failed login only to its callback."""
    (future,) = futures.values()
    while not future.done():
        ADMIN.poll(0.05)
        while ERRORS:
            if (error := ERRORS.pop()).code() == KafkaError._AUTHENTICATION:
                raise RuntimeError(error.str())
    return future.result()


def create(command):
    result(ADMIN.create_topics([NewTopic(command["topic"], command["partitions"], config=command["configs"])]))
    return {}


def describe(command):
    topic = result(ADMIN.describe_topics(TopicCollection([command["topic"]])))
    return {"partitions": len(topic.partitions), "id": str(topic.topic_id)}


def configs(command):
    entries = result(ADMIN.describe_configs([ConfigResource("topic", command["topic"])]))
    return {"configs": {name: entry.value for name, entry in entries.items()}}


def consume(command):
    consumer = Consumer({**CONFIG, "group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(command["topic"], command["partition"], command["offset"])])
    messages, deadline = [], time.monotonic() + 20
    while len(messages) < command["count"] and time.monotonic() < deadline:
        messages += consumer.consume(1, 0.1)
    consumer.close()
    return {"records": [seen(message) for message in messages]}


def seen(message):
    return {
        "partition": message.partition(),
        "offset": message.offset(),
        "timestamp": message.timestamp()[1],
        "key": to_text(message.key()),
        "value": to_text(message.value()),
        "headers": [[name, to_text(value)] for name, value in message.headers() or []],
    }


OPERATIONS = {it.__name__: it for it in (produce, consume, create, describe, configs)}
for line in sys.stdin:
    try:
        command = json.loads(line)
        answer = {"ok": OPERATIONS[command["op"]](command)}
    except Exception as failure:
        answer = {"error": repr(failure)}
    print(json.dumps(answer), flush=True)
