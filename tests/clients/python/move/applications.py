"""The clients that move between the clusters, and the account of what they have written and read."""

import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

from clusters import Cluster
from harness.waiting import PATIENCE

TOPICS = ["orders", "payments", "invoices", "stock", "app-log"]
PARTITIONS = 3
# The topics of each group. `reports` is too slow to keep up, and `invoicing` commits in transactions.
GROUPS = {"billing": ["orders", "payments", "invoices", "app-log"], "reports": ["orders", "payments"]}


@dataclass
class Account:
    """Each value is unique, and its number grows with time."""

    numbers: count[int] = field(default_factory=count)
    # The acknowledged and committed values of each topic.
    written: defaultdict[str, list[str]] = field(default_factory=lambda: defaultdict(list))
    # How often each group has got each value.
    read: defaultdict[str, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    # The last value of each key of the compacted topic.
    stock: dict[str, str | None] = field(default_factory=dict)
    aborted: int = 0

    def value(self, topic: str) -> str:
        return f"{topic} {next(self.numbers)}"

    def expected(self, topics: list[str]) -> Counter[str]:
        return Counter(value for topic in topics for value in list(self.written[topic]))


def text(data: bytes | None) -> str:
    return (data or b"").decode()


def poll(consumer: Consumer, most: int) -> list[Message]:
    messages: list[Message] = consumer.consume(most, 0.2)
    for message in messages:
        if error := message.error():
            raise KafkaException(error)
    return messages


def spawn(work: Callable[[], None]) -> Future[None]:
    """Runs a client in a thread that does not keep a failed campaign from ending."""
    outcome: Future[None] = Future()

    def run() -> None:
        try:
            work()
            outcome.set_result(None)
        except Exception as error:  # noqa: BLE001 - the main thread raises it
            outcome.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return outcome


class Applications:
    """All clients, from their start on one cluster to their orderly stop."""

    def __init__(self, cluster: Cluster, account: Account, log: Path) -> None:
        self.cluster, self.account, self.log = cluster, account, log
        self.stops_writing, self.stops_reading = threading.Event(), threading.Event()
        self.hurries = threading.Event()
        self.writers = [spawn(work) for work in (self.sell, self.pay, self.write_log)]
        self.readers = [spawn(self.invoice), *(spawn(partial(self.consume, group)) for group in GROUPS)]

    def check(self) -> None:
        """Raises the error of a client that has failed."""
        for client in self.writers + self.readers:
            if client.done():
                client.result()

    def stop_writers(self) -> None:
        self.end(self.stops_writing, self.writers)

    def stop(self) -> None:
        self.stops_reading.set()
        self.stop_writers()
        self.end(self.stops_reading, self.readers)

    @staticmethod
    def end(event: threading.Event, clients: list[Future[None]]) -> None:
        event.set()
        for client in clients:
            client.result(PATIENCE)

    def producer(self, user: str, settings: dict[str, Any]) -> Producer:
        return Producer({**self.cluster.config(user), "enable.idempotence": True, **settings})

    def consumer(self, group: str, topics: list[str], settings: dict[str, Any]) -> Consumer:
        own = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False, **settings}
        consumer = Consumer({**self.cluster.config("billing"), **own})
        consumer.subscribe(topics)
        return consumer

    def sell(self) -> None:
        """Writes orders and the compacted topic with an idempotent producer."""
        producer = self.producer("shop", {"compression.type": "lz4"})

        def acknowledged(error: KafkaError | None, message: Message) -> None:
            assert error is None, error
            key, value = text(message.key()), text(message.value())
            if message.topic() == "stock":
                self.account.stock[key] = value or None
            else:
                self.account.written["orders"].append(value)

        while not self.stops_writing.wait(0.1):
            for _ in range(10):
                value = self.account.value("orders")
                producer.produce("orders", value, value, on_delivery=acknowledged)
            for _ in range(3):
                number = next(self.account.numbers)
                level = f"stock {number}" if number % 7 else None
                producer.produce("stock", level, f"item {number % 50}", on_delivery=acknowledged)
            producer.poll(0)
        assert producer.flush(PATIENCE) == 0

    def pay(self) -> None:
        """Writes transactions, and aborts every fourth."""
        producer = self.producer("shop", {"transactional.id": "shop-payments"})
        producer.init_transactions(PATIENCE)
        for turn in count(1):
            if self.stops_writing.wait(0.3):
                return
            producer.begin_transaction()
            values = [self.account.value("payments") for _ in range(6)]
            for value in values:
                producer.produce("payments", value, value)
            if turn % 4:
                producer.commit_transaction(PATIENCE)
                self.account.written["payments"].extend(values)
            else:
                producer.flush(PATIENCE)
                producer.abort_transaction(PATIENCE)
                self.account.aborted += len(values)

    def write_log(self) -> None:
        """Writes the file of the source connector."""
        while not self.stops_writing.wait(0.1):
            value = self.account.value("app-log")
            with self.log.open("a") as file:
                file.write(f"{value}\n")
            self.account.written["app-log"].append(value)

    def invoice(self) -> None:
        """Makes an invoice of each order, and commits its offsets in the same transaction."""
        producer = self.producer("billing", {"transactional.id": "billing-invoices"})
        producer.init_transactions(PATIENCE)
        consumer = self.consumer("invoicing", ["orders"], {})
        while not self.stops_reading.wait(0.3):
            if orders := [text(message.value()) for message in poll(consumer, 500)]:
                invoices = [order.replace("orders", "invoices") for order in orders]
                producer.begin_transaction()
                for invoice in invoices:
                    producer.produce("invoices", invoice, invoice)
                offsets = consumer.position(consumer.assignment())
                producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), PATIENCE)
                producer.commit_transaction(PATIENCE)
                self.account.read["invoicing"].update(orders)
                self.account.written["invoices"].extend(invoices)
        consumer.close()

    def consume(self, group: str) -> None:
        is_slow = group == "reports"
        consumer = self.consumer(group, GROUPS[group], {"group.protocol": "consumer" if is_slow else "classic"})
        while not self.stops_reading.is_set():
            dawdles = is_slow and not self.hurries.is_set()
            if messages := poll(consumer, 2 if dawdles else 500):
                self.account.read[group].update(text(message.value()) for message in messages)
                consumer.commit(asynchronous=False)
            time.sleep(0.4 if dawdles else 0.1)
        consumer.close()
