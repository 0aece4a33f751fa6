"""What the drivers do as clients of any broker."""

import time
from collections.abc import Iterator
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from programs import PATIENCE, until
from wire import LATEST, Connection

TIERED = {"remote.storage.enable": "true", "retention.ms": "-1"}


class Clients:
    def __init__(self, bootstrap: str) -> None:
        self.config = {"bootstrap.servers": bootstrap, "log_level": 2, "reconnect.backoff.max.ms": 500}
        self.admin = AdminClient(self.config)

    def metadata(self, topic: str | None = None) -> Any:
        try:
            return self.admin.list_topics(topic, timeout=10)
        except KafkaException as error:
            raise ConnectionError(str(error)) from error

    def partitions(self, topic: str) -> Any:
        return self.metadata(topic).topics[topic].partitions

    def is_in_sync(self, topic: str, replicas: int) -> bool:
        partitions = self.partitions(topic).values()
        return bool(partitions) and all(it.leader >= 0 and len(it.isrs) >= replicas for it in partitions)

    def create(self, topic: str, partitions: int, replicas: int, config: dict[str, str]) -> None:
        new = NewTopic(topic, partitions, replicas, config=config)
        self.admin.create_topics([new], request_timeout=PATIENCE, operation_timeout=PATIENCE)[topic].result()
        until(f"the leaders of {topic}", lambda: self.is_in_sync(topic, replicas))

    def offsets(self, topic: str, time: int = LATEST, committed: bool = False) -> list[int]:
        """Asks the leader of each partition. Raises ConnectionError if one cannot answer."""
        metadata, offsets = self.metadata(topic), []
        for number, partition in sorted(metadata.topics[topic].partitions.items()):
            if (leader := metadata.brokers.get(partition.leader)) is None:
                raise ConnectionError(f"{topic}/{number} has no leader")
            with Connection(f"{leader.host}:{leader.port}") as connection:
                listed = connection.list_offset(topic, number, time, committed=committed)
            if listed.error:
                raise ConnectionError(f"ListOffsets for {topic}/{number} got the error {listed.error}")
            offsets.append(listed.offset)
        if not offsets:
            raise ConnectionError(f"{topic} is unknown")
        return offsets

    def read(self, topic: str, partitions: int, starts: dict[int, int] | None = None) -> Iterator[Any]:
        """Yields the committed records of all partitions, from their starts or these to their last stable offsets."""
        settings = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True}
        settings |= {"auto.offset.reset": "error", "check.crcs": True, "fetch.queue.backoff.ms": 10}
        consumer = Consumer(self.config | settings | {"isolation.level": "read_committed"})
        try:
            offsets = dict.fromkeys(range(partitions), OFFSET_BEGINNING) | (starts or {})
            consumer.assign([TopicPartition(topic, number, offset) for number, offset in offsets.items()])
            unfinished, progress = set(range(partitions)), time.monotonic()
            while unfinished:
                assert time.monotonic() < progress + PATIENCE, f"{topic} gives no records in {sorted(unfinished)[:9]}"
                for message in consumer.consume(1000, 0.05):
                    progress = time.monotonic()
                    if (error := message.error()) is None:
                        yield message
                    else:
                        assert error.code() == KafkaError._PARTITION_EOF, f"{topic}/{message.partition()}: {error}"
                        unfinished.discard(message.partition())
        finally:
            consumer.close()
