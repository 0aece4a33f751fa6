"""`iceberg-append`, `iceberg-upsert` and `iceberg-day`: topics as tables, and Iceberg's sink for Kafka Connect."""

import time
from contextlib import ExitStack
from functools import partial

from .. import lake, linux
from ..broker import Broker
from ..lake import Feed, Site
from ..metrics import MB, MILLION
from ..products import Millrace, request
from ..programs import Report, note
from ..queries import Service, serving
from ..run import Run

INTERVAL_MS = 5000
DAY_STEP_MS = 10_000
# These queries read all rows, and few columns. So the cost of small files and of deletes weighs much.
QUERIES = {
    "orders": "SELECT status, count(*), sum(total), count(DISTINCT customer.city) FROM {} GROUP BY ALL",
    "accounts": "SELECT id % 10, count(*), sum(balance), max(email) FROM {} GROUP BY ALL",
}


def measure(run: Run, brokers: list[Broker]) -> None:
    millraces = [broker for broker in brokers if isinstance(broker, Millrace)]
    with lake.client(run) as client:
        for _ in run.rounds("iceberg"):
            if run.wanted("iceberg-append"):
                run.each(brokers, "iceberg-append", partial(append, run, client))
            if run.wanted("iceberg-upsert"):
                run.each(millraces, "iceberg-upsert", partial(upsert, run, client))
        if run.wanted("iceberg-day"):
            run.each(millraces, "iceberg-day", partial(day, run, client))


def append(run: Run, client: Service, broker: Broker) -> None:
    with broker.fresh(), ExitStack() as stack:
        broker.start()
        if isinstance(broker, Millrace):
            http, sink = broker.address(1000), broker.processes[0].pid
        else:
            broker.create("control-iceberg", 1)
            http, sink = stack.enter_context(lake.worker(broker))
        site = Site(client, f"127.0.0.1:{broker.ports[0]}", http, broker.dir / "lake", not isinstance(broker, Millrace))
        warm, feed = Feed(site, "warm"), Feed(site, "orders")
        warm.fill(run.scaled(MILLION))
        warm.deploy(INTERVAL_MS)
        warm.catch_up()
        warm.connector("DELETE")
        size = feed.fill(run.scaled(3 * MILLION))
        before = linux.cpu_seconds([sink])
        with broker.metered("iceberg-append") as usage:
            feed.deploy(INTERVAL_MS)
            feed.catch_up()
            sink_s = linux.cpu_seconds([sink]) - before
        cpu_s = usage.cpu_s + (sink_s if site.is_kafka else 0)
        values = {"mib_core": size / 2**20 / cpu_s, "cpu_s": cpu_s, "disk": linux.disk_bytes(feed.location) / size}
        values["peak_mb"] = linux.memory_bytes(list({sink, *broker.pids()}), "VmHWM") / MB
        run.record("iceberg-append", broker.name, feed.check() | {"bytes": size, "wall_s": usage.wall_s}, **values)
        run.record("iceberg-sink", broker.name, {}, cpu_s=sink_s)


def upsert(run: Run, client: Service, broker: Millrace) -> None:
    keys, changes = run.scaled(10 * MILLION), run.scaled(5 * MILLION)
    with broker.fresh():
        broker.start()
        feed = Feed(Site(client, broker.address(0), broker.address(1000), broker.dir / "lake"), "accounts", keys)
        feed.fill(keys)
        with broker.metered("iceberg-load") as usage:
            feed.deploy(INTERVAL_MS)
            feed.catch_up()
        run.record("iceberg-load", broker.name, {}, krec_s=keys / usage.wall_s / 1000, peak_mb=broker.memory("VmHWM"))
        feed.connector("PUT", "/pause")
        feed.wait(lambda: all(task["state"] == "PAUSED" for task in feed.connector("GET", "/status")["tasks"]))
        feed.fill(changes)
        with broker.metered("iceberg-upsert") as usage:
            feed.connector("PUT", "/resume")
            gap_s = feed.catch_up()
        values = {"krec_s": changes / usage.wall_s / 1000, "cpu_mrec": usage.cpu_s / changes * MILLION, "gap_s": gap_s}
        values["visible_s"] = max(until_visible(feed, run.scaled(50_000)) for _ in range(run.scaled(5)))
        run.record("iceberg-upsert", broker.name, feed.check(), **values, peak_mb=broker.memory("VmHWM"))


def until_visible(feed: Feed, count: int) -> float:
    """Returns the time from the start of a burst of changes until a query has returned its last row."""
    began = time.monotonic()
    # The last record must not be a deletion, which has an odd number.
    feed.fill(count + (feed.records + count + 1) % 2)
    feed.catch_up()
    feed.wait(lambda: feed.ask("has_version", version=feed.records - 1)["found"])
    return time.monotonic() - began


def day(run: Run, client: Service, broker: Millrace) -> None:
    """Commits to two tables after each step of a sandbox's clock."""
    steps = run.scaled(24 * 3600 * 1000 // DAY_STEP_MS)
    command = ["env", f"TMPDIR={broker.dir}", str(broker.binary), "sandbox"]
    with broker.fresh(), serving(command, broker.dir / "sandbox.log") as sandbox:
        ready = sandbox.receive()
        http, control = (ready[name].removeprefix("http://") for name in ("http", "control"))
        site = Site(client, ready["bootstrap"], http, broker.dir / "lake")
        feeds = [Feed(site, "orders"), Feed(site, "accounts", run.scaled(MILLION))]
        samples: dict[str, list[Report]] = {feed.name: [] for feed in feeds}
        for feed in feeds:
            feed.fill(feed.keys or 1)
            feed.deploy(INTERVAL_MS)
            feed.catch_up()
        for step in range(1, steps + 1):
            advance(feeds, control)
            # A prime number of steps meets the maintenance in all phases of its cycles.
            if (steps - step) % 359 == 0:
                for feed in feeds:
                    samples[feed.name].append(sample(feed, step, is_timed=step > 0.75 * steps))
        for feed in feeds:
            taken = samples[feed.name]
            most = {key: max(it.get(key, 0) for it in taken) for key in ("files", "manifests", "stored", "query")}
            run.record(f"iceberg-day-{feed.name}", broker.name, feed.check() | {"samples": taken}, **most)


def advance(feeds: list[Feed], control: str) -> None:
    """Moves the clock, and waits for a commit to each table."""
    before = [feed.committed() for feed in feeds]
    for feed in feeds:
        feed.fill(100)
    request(control, "POST", "/clock", {"advance_ms": DAY_STEP_MS})
    # A task without new records looks at the clock only once a second.
    for feed in feeds:
        feed.fill(100)
    for feed, earlier in zip(feeds, before, strict=True):
        feed.await_more_than(earlier)


def sample(feed: Feed, step: int, is_timed: bool) -> Report:
    feed.catch_up()
    found: Report = {"step": step, "stored": len(linux.files(feed.location))} | feed.ask("files")
    if is_timed:
        found |= feed.ask("query_times", query=QUERIES[feed.name])
        found["query"] = found["aged_s"] / found["fresh_s"]
    note(f"  {feed.name}: {', '.join(f'{key} {value:.5g}' for key, value in found.items())}")
    return found
