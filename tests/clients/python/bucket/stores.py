"""Tiers a topic of three nodes to MinIO and to Azurite while nodes are killed, and reads all records back."""

import argparse
import hashlib
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer

import servers
from clients import TIERED
from harness.processes import Processes, end
from nodes import Cluster
from programs import PATIENCE, until
from wire import EARLIEST, EARLIEST_LOCAL

STORES = {"minio": servers.minio, "azurite": servers.azurite}
TOPIC, PARTITIONS, RECORD_BYTES = "orders", 4, 10_000


def options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--store", choices=list(STORES), help="only this store")
    parser.add_argument("--kills", type=int, default=4, help="for each store")
    parser.add_argument("--rate-mb", type=float, default=2, help="MB/s of records")


def value(partition: int, offset: int) -> bytes:
    return hashlib.shake_128(f"{partition}/{offset}".encode()).digest(RECORD_BYTES)


def produce(cluster: Cluster, rate_mb: float, stop: threading.Event) -> int:
    """Returns the number of records in each partition, all of which were acknowledged."""
    errors: list[object] = []
    settings = {"enable.idempotence": True, "linger.ms": 50, "message.timeout.ms": 0}
    producer = Producer(cluster.clients.config | settings | {"on_delivery": lambda error, _: errors.append(error)})
    count = 0
    while not stop.wait(PARTITIONS * RECORD_BYTES / rate_mb / 1e6):
        for partition in range(PARTITIONS):
            producer.produce(TOPIC, value(partition, count), partition=partition)
        producer.poll(0)
        count += 1
    assert producer.flush(PATIENCE) == 0, "some records were never acknowledged"
    assert not any(errors), f"the producer has failed: {next(filter(None, errors))}"
    return count


def check(cluster: Cluster, count: int) -> None:
    until("the leaders", lambda: cluster.clients.offsets(TOPIC, EARLIEST) == [0] * PARTITIONS)
    read = [0] * PARTITIONS
    for message in cluster.clients.read(TOPIC, PARTITIONS):
        partition, offset = message.partition(), message.offset()
        assert offset == read[partition], f"{TOPIC}/{partition} has offset {offset} in place of {read[partition]}"
        assert message.value() == value(partition, offset), f"{TOPIC}/{partition} has another record at {offset}"
        read[partition] += 1
    assert read == [count] * PARTITIONS, f"each partition got {count} records, but they have {read}"


def tier(processes: Processes, name: str, arguments: argparse.Namespace) -> None:
    store = STORES[name](processes)
    table = store.table("stores", {"interval": "1s", "keep": "10s", "part-size": "1MiB", "part-age": "5s"})
    cluster = Cluster(processes, f"on-{name}", 3, table)
    cluster.found()
    clients, stop = cluster.clients, threading.Event()
    clients.create(TOPIC, PARTITIONS, 3, TIERED | {"segment.bytes": str(1 << 20), "local.retention.ms": "1000"})
    with ThreadPoolExecutor() as pool:
        load = pool.submit(produce, cluster, arguments.rate_mb, stop)
        try:
            for _ in range(arguments.kills):
                time.sleep(random.uniform(1, 5))
                victim = random.choice(cluster.ids)
                cluster.kill(victim)
                time.sleep(random.uniform(0, 4))
                cluster.start(victim)
                until("all replicas", lambda: clients.is_in_sync(TOPIC, 3))
        finally:
            stop.set()
    count = load.result()
    until("local retention", lambda: min(clients.offsets(TOPIC, EARLIEST_LOCAL)) > count // 2)
    remote = sum(clients.offsets(TOPIC, EARLIEST_LOCAL))
    check(cluster, count)
    cluster.await_point()
    cluster.kill()
    cluster.restore("--verify", "--full")
    cluster.start()
    check(cluster, count)
    print(f"{name}: all {count * PARTITIONS} records are right after {arguments.kills} kills, and after a kill of all")
    print(f"{name}: {remote} of them were only in the bucket; {store.proxy.requests().total()} requests")
    cluster.erase()
    end(store.process)


def run(processes: Processes, arguments: argparse.Namespace) -> None:
    for name in [arguments.store] if arguments.store else STORES:
        tier(processes, name, arguments)
