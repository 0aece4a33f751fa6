"""Checks a cluster with a client of its own, so that nothing depends on `millrace cluster compare`."""

from collections import Counter

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import (
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
)

from applications import PARTITIONS, Account, text
from clusters import Cluster
from harness.waiting import PATIENCE


def expect_once(what: str, found: Counter[str], expected: Counter[str]) -> None:
    lost, extra = list(expected - found), list(found - expected)
    assert not lost and not extra, f"{what}: {len(lost)} lost {lost[:5]}, {len(extra)} twice or unexpected {extra[:5]}"


def records(cluster: Cluster, topic: str) -> list[Message]:
    """Returns the committed records of a topic."""
    consumer = Consumer(
        {**cluster.config("billing"), "group.id": "check", "enable.auto.commit": False, "enable.partition.eof": True}
    )
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    found: list[Message] = []
    ended: set[int | None] = set()
    while len(ended) < PARTITIONS:
        message = consumer.poll(PATIENCE)
        assert message is not None, f"{topic} does not end in {cluster.name}"
        if error := message.error():
            assert error.code() == KafkaError._PARTITION_EOF, error
            ended.add(message.partition())
        else:
            found.append(message)
    consumer.close()
    return found


def check_records(cluster: Cluster, account: Account) -> None:
    """Checks that each record is there once, in the order of its producer."""
    for topic in ("orders", "payments", "invoices"):
        found = records(cluster, topic)
        values = Counter(text(message.value()) for message in found)
        expect_once(f"{topic} in {cluster.name}", values, account.expected([topic]))
        # Invoices come from several partitions.
        for partition in range(PARTITIONS) if topic != "invoices" else []:
            numbers = [int(text(it.value()).split()[1]) for it in found if it.partition() == partition]
            assert numbers == sorted(numbers), f"{topic}-{partition} has another order in {cluster.name}"
    stock = {text(message.key()): text(message.value()) for message in records(cluster, "stock")}
    for key in stock.keys() | account.stock.keys():
        assert (stock.get(key) or None) == account.stock.get(key), f"{key} has another value in {cluster.name}"


def acls(cluster: Cluster) -> set[str]:
    """Returns the ACLs, except those of Millrace's administrator."""
    admin = AdminClient(cluster.config("billing"))
    everything = AclBindingFilter(
        ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY
    )
    return {str(acl) for acl in admin.describe_acls(everything).result(PATIENCE) if acl.principal != "User:admin"}


def expect_denied(cluster: Cluster, user: str, topic: str) -> None:
    errors: list[KafkaError | None] = []
    producer = Producer(cluster.config(user))
    producer.produce(topic, "denied", on_delivery=lambda error, _: errors.append(error))
    producer.flush(PATIENCE)
    codes = [error and error.code() for error in errors]
    assert codes == [KafkaError.TOPIC_AUTHORIZATION_FAILED], f"{user} writes to {topic} in {cluster.name}: {errors}"
