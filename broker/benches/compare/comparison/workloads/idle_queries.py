"""`idle-queries`: what a node spends on small queries that have no records."""

import json
import time

from ..products import Millrace, request
from ..programs import Failure
from ..run import Run

RESULT_TIMEOUT = 300


def count_a_record(broker: Millrace, queries: int, total: int) -> None:
    """Posts a record to the source of each query, and waits until each has written this total."""
    http = broker.address(1000)
    for number in range(queries):
        request(http, "POST", f"/v1/topics/orders_{number}/records", {"region": "eu"})
    deadline = time.monotonic() + RESULT_TIMEOUT
    for number in range(queries):
        while (found := last_result(http, f"totals_{number}")) != {"region": "eu", "n": total}:
            if time.monotonic() > deadline:
                raise Failure(f"totals_{number} has {found} instead of the total {total} after {RESULT_TIMEOUT} s")
            time.sleep(0.1)


def last_result(http: str, topic: str) -> object:
    records = request(http, "GET", f"/v1/topics/{topic}/records?order=newest&limit=1")["records"]
    return json.loads(records[0]["value"]["text"]) if records else None


def measure(run: Run, broker: Millrace) -> None:
    queries = run.scaled(1000)
    seconds = max(60 * run.scale, 2)
    with broker.fresh():
        broker.start()
        topics = broker.dir / "topics"
        topics.mkdir()
        for number in range(queries):
            source = f"orders_{number}"
            results = f"totals_{number}"
            query = f"SELECT region, count(*) AS n FROM {source} GROUP BY region"
            (topics / f"{source}.toml").write_text(f'[topic]\nname = "{source}"\npartitions = 1\n')
            (topics / f"{results}.toml").write_text(f'[topic]\nname = "{results}"\npartitions = 1\nquery = "{query}"\n')
        broker.submit_files(topics)
        count_a_record(broker, queries, 1)
        time.sleep(seconds / 2)
        with broker.metered("idle-queries") as usage:
            time.sleep(seconds)
        memory = broker.memory()
        # Queries that have stopped would be idle, too.
        count_a_record(broker, queries, 2)
        cores = usage.cpu_s / usage.wall_s
        run.record("idle-queries", broker.name, {"queries": queries}, idle_cores=cores, rss_mb=memory)
