"""Kills three nodes under transactional load, erases their disks, and restores them from MinIO, again and again.

A producer writes transactions to two topics, of which one is tiered, and aborts some. A pipeline counts the records of
the tiered one in windows. Each cluster continues the restored one before it, in the same bucket. After every second
restore the first node serves alone, and after the others the new nodes join meanwhile.

The driver also fails if a restore loses more than 20 s or the whole load before it, or takes more than 30 s to serve.
"""

import argparse
import json
import os
import random
import re
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field

from confluent_kafka import KafkaException, Producer

import servers
from harness.processes import Processes
from harness.web import send
from nodes import Cluster
from programs import PATIENCE, until
from wire import EARLIEST_LOCAL, Connection

PARTITIONS, RECORDS, WINDOW_MS = 4, 20, 10_000
MOST_LOST, MOST_UNTIL_SERVED = 20, 30
# The default seconds between two restore points.
INTERVAL = 5
# The records of the topic `history`. They are more than the 256 MiB that a restore downloads.
HISTORY_RECORDS, HISTORY_RECORD_BYTES = 600, 512 << 10
INPUTS = ["orders", "payments"]
SMALL_SEGMENTS = "'segment.bytes' = 1048576\n"
TIERED = "'remote.storage.enable' = true\n'local.retention.ms' = 5000\n"
PIPELINE = """[[plugin]]
use = 'count-by-window'
stage = 'follow'
outputs = ['counts']
state = '64MiB'
idle-timeout = 'never'
config = { window = { tumbling = '10s', grace = '1d' }, updates = true }
"""


def options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--times", type=int, default=2, help="the number of restores")
    parser.add_argument("--seconds", type=float, default=12, help=f"of load before each, and up to {INTERVAL} more")
    parser.add_argument("--partitions", type=int, default=1000, help="of a further topic, which must serve again")


@dataclass
class Load:
    """The transactions that one cluster gets. Their ids begin with its number."""

    number: int
    stop: threading.Event = field(default_factory=threading.Event)
    # When each commit was acknowledged. The time is None for a commit that was only requested.
    commits: dict[str, float | None] = field(default_factory=dict)

    def run(self, cluster: Cluster) -> None:
        producer = Producer(cluster.clients.config | {"transactional.id": "shop", "linger.ms": 5})
        producer.init_transactions(PATIENCE)
        count = 0
        while not self.stop.wait(0.02):
            count += 1
            try:
                self.transact(producer, f"{self.number}-{count}", is_aborted=count % 7 == 0)
            except KafkaException:
                if not self.stop.is_set():
                    raise
        producer.purge()

    def transact(self, producer: Producer, name: str, is_aborted: bool) -> None:
        producer.begin_transaction()
        for index in range(RECORDS):
            producer.produce(
                INPUTS[index % 2], f"{name} {index} {'.' * 200}", f"key-{(len(self.commits) + 3 * index) % 23}"
            )
        while producer.flush(0.5):
            if self.stop.is_set():
                return
        if not is_aborted:
            self.commits[name] = None
        while not self.stop.is_set():
            try:
                (producer.abort_transaction if is_aborted else producer.commit_transaction)(2)
            except KafkaException as error:
                if error.args[0].retriable():
                    continue
                raise
            if not is_aborted:
                self.commits[name] = time.monotonic()
            return


def produce(cluster: Cluster, topic: str, values: list[tuple[int, bytes]]) -> None:
    """Writes each value to the partition before it."""
    errors: list[object] = []
    settings = {"enable.idempotence": True, "on_delivery": lambda error, _: errors.append(error)}
    producer = Producer(cluster.clients.config | settings)
    for partition, value in values:
        producer.produce(topic, value, partition=partition)
    left = producer.flush(PATIENCE)
    assert not left and not any(errors), f"{left} records for {topic} are not delivered: {set(map(str, errors))}"


def fill(cluster: Cluster, partitions: int, number: int) -> None:
    """Writes the number of the partition and that of the cluster to each partition of the topic `wide`."""
    produce(cluster, "wide", [(it, f"{it} {number}".encode()) for it in range(partitions)])


def set_up(cluster: Cluster, partitions: int) -> None:
    directory = cluster.processes.directory / "topics"
    directory.mkdir()
    topics = {
        "orders": (PARTITIONS, SMALL_SEGMENTS + TIERED + PIPELINE),
        "payments": (PARTITIONS, SMALL_SEGMENTS),
        "counts": (PARTITIONS, SMALL_SEGMENTS),
        "wide": (partitions, SMALL_SEGMENTS),
        "history": (1, TIERED),
    }
    for name, (count, rest) in topics.items():
        head = f"[topic]\nname = '{name}'\npartitions = {count}\n[topic.config]\n'retention.ms' = -1\n"
        (directory / f"{name}.toml").write_text(head + rest)
    cluster.found()
    cluster.command("apply", str(directory))
    produce(cluster, "history", [(0, os.urandom(HISTORY_RECORD_BYTES))] * HISTORY_RECORDS)
    fill(cluster, partitions, 0)

    def is_remote() -> bool:
        if (start := cluster.clients.offsets("history", EARLIEST_LOCAL)) != [HISTORY_RECORDS]:
            raise ConnectionError(f"the disk has its records from offset {start} on")
        return True

    until("a history that is only in the bucket", is_remote)


def await_three_nodes(cluster: Cluster) -> None:
    def is_complete() -> bool:
        cluster.check_alive()
        if (voters := cluster.node(1).request("GET", "/v1/status")["voters"]) != [1, 2, 3]:
            raise ConnectionError(f"the voters are {voters}")
        topics = cluster.clients.metadata().topics.items()
        short = [f"{name}/{it.id}" for name, topic in topics for it in topic.partitions.values() if len(it.isrs) < 3]
        if short:
            raise ConnectionError(f"{len(short)} partitions have fewer in sync, such as {short[:9]}")
        return True

    until("three voters, and three replicas of every partition", is_complete, pause=0.25)


def run_load(cluster: Cluster, load: Load, running: Future[None], seconds: float) -> None:
    """Returns when the load has run that long, and at least for the interval of restore points on all three nodes."""
    until("a first commit", lambda: running.done() or any(list(load.commits.values())), pause=0.02)
    end = time.monotonic() + seconds
    await_three_nodes(cluster)
    wait([running], max(end - time.monotonic(), INTERVAL))
    if running.done():
        running.result()


def restore(cluster: Cluster, number: int, partitions: int) -> float:
    """Returns the seconds from the command until each partition has returned its records and taken a new one."""
    began, is_alone = time.monotonic(), number % 2 == 0
    printed = cluster.restore("--take-over")
    assert re.search(r"older records of [1-9]", printed), f"the restore has downloaded the history:\n{printed}"
    cluster.start(1)
    if not is_alone:
        cluster.start(2, 3)
    found = defaultdict(list)
    for message in cluster.clients.read("wide", partitions):
        found[message.partition()].append(message.value().decode())
    wrong = [it for it in range(partitions) if found[it] != [f"{it} {earlier}" for earlier in range(number)]]
    assert not wrong, f"{len(wrong)} partitions of wide are wrong, such as {wrong[0]} with {found[wrong[0]]}"
    fill(cluster, partitions, number)
    until("the first record of the history", lambda: reads_history(cluster), pause=0.02)
    served = time.monotonic() - began
    if is_alone:
        cluster.start(2, 3)
    return served


def reads_history(cluster: Cluster) -> bool:
    leader_id = cluster.clients.partitions("history")[0].leader
    with Connection(cluster.node(leader_id if leader_id in cluster.ids else 1).kafka) as leader:
        if (fetched := leader.fetch("history", 0, 0)).first != 0:
            raise ConnectionError(f"a fetch got {fetched}")
    return True


def read_inputs(cluster: Cluster) -> tuple[set[str], Counter[tuple[bytes, int]]]:
    """Returns the transactions, all of which must be whole, and the batch result of the pipeline."""
    clients = cluster.clients
    until("stable inputs", lambda: all(clients.offsets(it) == clients.offsets(it, committed=True) for it in INPUTS))
    transactions: dict[str, list[int]] = defaultdict(list)
    counts: Counter[tuple[bytes, int]] = Counter()
    for topic in INPUTS:
        for message in clients.read(topic, PARTITIONS):
            name, index, _ = message.value().decode().split()
            transactions[name].append(int(index))
            if topic == "orders":
                counts[message.key(), message.timestamp()[1] // WINDOW_MS * WINDOW_MS] += 1
    torn = {name: sorted(it) for name, it in transactions.items() if sorted(it) != list(range(RECORDS))}
    assert not torn, f"{len(torn)} transactions are torn or repeated, for example {next(iter(torn.items()))}"
    return set(transactions), counts


def check_results(cluster: Cluster, expected: Counter[tuple[bytes, int]]) -> None:
    """The pipeline emits a count for each record, so each window must have 1, 2, 3 and so on up to its batch result."""
    found: Counter[tuple[bytes, int]] = Counter()
    starts: dict[int, int] = {}

    def has_caught_up() -> bool:
        for message in cluster.clients.read("counts", PARTITIONS, starts):
            starts[message.partition()] = message.offset() + 1
            result, place = json.loads(message.value()), f"counts/{message.partition()} at {message.offset()}"
            window = (message.key(), result["start"])
            found[window] += 1
            assert result["count"] == found[window], f"{place}: result {found[window]} of {window} is {result}"
            assert found[window] <= expected[window], f"{place}: {window} has {expected[window]} records: {result}"
        if lacking := expected - found:
            raise ConnectionError(f"it has not counted {lacking.total()} records, such as {lacking.most_common(3)}")
        return True

    until("the results of the pipeline", has_caught_up)


def seconds_lost(load: Load, killed: float, earlier: set[str], restored: set[str]) -> float:
    """Returns how long before the kill the first lost transaction was acknowledged."""
    assert earlier <= restored, f"transactions of earlier restores are lost: {sorted(earlier - restored)[:9]}"
    new, commits = restored - earlier, list(load.commits)
    assert new <= set(commits), f"aborted or lost transactions have appeared: {sorted(new - set(commits))[:9]}"
    assert new == set(commits[: len(new)]), f"later transactions survive {sorted(set(commits[: len(new)]) - new)[:9]}"
    lost = max((killed - at for name in commits[len(new) :] if (at := load.commits[name])), default=0)
    assert new, f"all {lost:.1f} s of the load are lost, so the restore point can be of any age"
    return lost


@dataclass
class Campaign:
    """The clusters so far, and what is known about them."""

    store: servers.Store
    clusters: list[Cluster]
    transactions: set[str] = field(default_factory=set)
    losses: list[float] = field(default_factory=list)
    starts: list[float] = field(default_factory=list)
    # What the last cluster that was killed has said about its bucket just before.
    last_status: object = None

    def burn(self, number: int, seconds: float, partitions: int) -> None:
        old, load, began = self.clusters[-1], Load(number), time.monotonic()
        with ThreadPoolExecutor() as pool:
            running = pool.submit(load.run, old)
            try:
                run_load(old, load, running, seconds)
                self.last_status = old.bucket()
            finally:
                load.stop.set()
            killed = time.monotonic()
            old.erase()
            new = Cluster(old.processes, f"cluster-{number}", 3, self.store.table("burn"))
            self.clusters = [old, new]
            # The producer needs seconds to give up. It knows no address of the new cluster.
            self.starts.append(restore(new, number, partitions))
        running.result()
        checked = time.monotonic()
        restored, counts = read_inputs(new)
        self.losses.append(seconds_lost(load, killed, self.transactions, restored))
        check_results(new, counts)
        print(
            f"restore {number}: {len(restored - self.transactions)} of {len(load.commits)} transactions in "
            f"{killed - began:.1f} s, {self.losses[-1]:.1f} s lost, served after {self.starts[-1]:.1f} s, "
            f"checked in {time.monotonic() - checked:.1f} s"
        )
        if self.losses[-1] > MOST_LOST or self.starts[-1] > MOST_UNTIL_SERVED:
            self.explain()
        self.transactions = restored

    def explain(self) -> None:
        """Prints the state of the running nodes, and the warnings of those and of the last ones that were killed."""
        cluster = self.clusters[-1]
        print(f"--- the bucket before the last kill: {self.last_status}")
        print(f"--- the requests to the store so far: {dict(self.store.proxy.requests())}")
        for node in cluster.running():
            for path in ("/v1/status", "/v1/problems", "/v1/bucket"):
                try:
                    answer = send(node.http, "GET", path).body.decode()
                except OSError as error:
                    answer = str(error)
                print(f"--- {path} of node {node.id} of {cluster.name}: {answer[:2000]}")
        logs = [node.log for it in self.clusters for node in it.nodes]
        for log in [cluster.processes.log("restore"), *logs]:
            lines = log.read_text(errors="replace").splitlines() if log.exists() else []
            alarming = [line for line in lines if any(word in line for word in ("WARN", "ERROR", "panicked"))]
            print(f"--- {log} has {len(alarming)} warnings and errors; the last of them, and its last lines:")
            print("\n".join(line[:400] for line in [*alarming[-10:], "...", *lines[-5:]]))


def run(processes: Processes, arguments: argparse.Namespace) -> None:
    store = servers.minio(processes)
    campaign = Campaign(store, [Cluster(processes, "cluster-0", 3, store.table("burn"))])
    try:
        set_up(campaign.clusters[-1], arguments.partitions)
        for number in range(1, arguments.times + 1):
            campaign.burn(number, arguments.seconds + random.uniform(0, INTERVAL), arguments.partitions)
        await_three_nodes(campaign.clusters[-1])
    except Exception:
        campaign.explain()
        raise
    lost, served = max(campaign.losses), max(campaign.starts)
    print(f"{arguments.times} restores: no torn transaction, and all results equal the batch result")
    print(f"lost: at most {lost:.1f} s (goal: at most {MOST_LOST})")
    print(f"{arguments.partitions} partitions served within {served:.1f} s (goal: 1,000 within {MOST_UNTIL_SERVED})")
    assert lost <= MOST_LOST and served <= MOST_UNTIL_SERVED, "a goal is missed"
