"""A share consumer of librdkafka that treats each record as its value says. See ../queues/jobs.rs."""

import sys
import time

from confluent_kafka import AcknowledgeType, ShareConsumer

bootstrap, group, topic = sys.argv[1:]
consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"})
consumer.subscribe([topic])
while True:
    messages = consumer.poll(0.2)
    accepted = []
    for message in messages:
        value, count = message.value().decode(), message.delivery_count()
        print("got", value, count, time.time_ns() // 1_000_000, flush=True)
        kind = {
            "reject": AcknowledgeType.REJECT,
            "release": AcknowledgeType.RELEASE,
            "retry": AcknowledgeType.ACCEPT if count > 1 else AcknowledgeType.RELEASE,
        }.get(value.split("-")[0], AcknowledgeType.ACCEPT)
        consumer.acknowledge(message, kind)
        if kind == AcknowledgeType.ACCEPT:
            accepted.append(value)
    if len(messages):
        print("accepts", *accepted, flush=True)
        if not any(consumer.commit_sync().values()):
            print("confirmed", time.time_ns() // 1_000_000, *accepted, flush=True)
