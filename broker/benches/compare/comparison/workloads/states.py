"""`states`: the cost of a record in a `GROUP BY`, a top-N and a join, by the number of keys in their states."""

import json
import random
import subprocess
import time
from collections.abc import Callable, Iterable
from functools import partial
from typing import NamedTuple

from ..metrics import MILLION
from ..products import Millrace
from ..programs import Failure
from ..queries import PARTITIONS, create, idleness
from ..run import Run

KEYS = {"100k": 100_000, "500k": 500_000, "1m": 1_000_000, "10m": 10_000_000}
RECORDS = 2_000_000
# The key whose results are checked.
WITNESS = 7
# A prime. Its multiples give each key once, in a scattered order.
STRIDE = 2_654_435_761
Rows = list[dict[str, int]]


class Query(NamedTuple):
    text: str
    # The topic that gets a record for each key before the measurement.
    loaded: str
    # Whether the results of a key, in their order, are those of its values.
    is_right: Callable[[Rows, list[int]], bool]


QUERIES = {
    "group": Query(
        "SELECT k, count(*) AS n, sum(v) AS total, max(v) AS most FROM events GROUP BY k",
        "events",
        lambda rows, values: rows[-1] == {"k": WITNESS, "n": len(values), "total": sum(values), "most": max(values)},
    ),
    "top": Query(
        "SELECT k, v FROM events QUALIFY row_number() OVER (PARTITION BY k ORDER BY v DESC) <= 3",
        "events",
        lambda rows, values: set(sorted(values)[-3:]) <= {row["v"] for row in rows},
    ),
    "join": Query(
        "SELECT e.k, e.v + a.v AS v FROM events e JOIN accounts a ON a.k = e.k",
        "accounts",
        lambda rows, values: sorted(row["v"] for row in rows) == sorted(values[1:]),
    ),
}
NAMES = [f"{query}-{size}" for query in QUERIES for size in KEYS]


def measure_all(run: Run, brokers: list[Millrace]) -> None:
    for _ in run.rounds("states"):
        for name in NAMES:
            if run.wanted("states", name):
                run.each(brokers, name, partial(measure, run, name))


def measure(run: Run, name: str, broker: Millrace) -> None:
    kind, size = name.split("-")
    query, keys, count = QUERIES[kind], KEYS[size], run.scaled(RECORDS)
    rng = random.Random(run.seed)
    events = [(rng.randrange(keys), rng.randrange(1, 1_000_000)) for _ in range(count - 1)] + [(WITNESS, 1)]
    lines = list(map(line_of, events))
    columns = "".join(f'{topic} = "k BIGINT, v INT"\n' for topic in sorted({"events", query.loaded}))
    with broker.fresh():
        broker.start()
        for topic in ("events", "accounts"):
            create(broker, topic)
        broker.apply(
            f'[topic]\nname = "results"\npartitions = {PARTITIONS}\nquery = "{query.text}"\n'
            f'[query]\nstate = "8GiB"\n[columns]\n{columns}'
        )
        process(broker, query.loaded, (line_of((key * STRIDE % keys, 0)) for key in range(keys)))
        with broker.metered(name) as usage:
            process(broker, "events", lines)
        peak = broker.memory("VmHWM")
        rows, values = results_of_witness(broker), [0, *(value for key, value in events if key == WITNESS)]
        if not rows or not query.is_right(rows, values):
            raise Failure(f"the values {values} of the key {WITNESS} have given the results {rows}")
    run.record(name, broker.name, {}, cpu_mrec=usage.cpu_s / count * MILLION, peak_mb=peak)


def line_of(event: tuple[int, int]) -> str:
    return f'{{"k":{event[0]},"v":{event[1]}}}\n'


def command(broker: Millrace, *arguments: str) -> list[str]:
    return [str(broker.binary), *arguments, "--kafka", broker.address(0)]


def process(broker: Millrace, topic: str, lines: Iterable[str]) -> None:
    """Produces records, and waits until the query has done its work on them."""
    with subprocess.Popen(command(broker, "produce", topic, "--raw"), stdin=subprocess.PIPE, text=True) as producer:
        assert producer.stdin
        producer.stdin.writelines(lines)
    if producer.returncode != 0:
        raise Failure(f"millrace produce {topic} has failed")
    is_idle = idleness(broker)
    while not is_idle():
        time.sleep(0.2)


def results_of_witness(broker: Millrace) -> Rows:
    consume = command(broker, "consume", "results", "--values")
    with subprocess.Popen(consume, stdout=subprocess.PIPE, text=True) as consumer:
        return [json.loads(line) for line in consumer.stdout or [] if line.startswith(f'{{"k":{WITNESS},')]
