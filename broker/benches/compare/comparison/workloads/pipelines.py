"""`chain`, `interval-join` and `foreign-key-join`: plugins at the follow stage, beside Kafka with Kafka Streams."""

import subprocess
import time
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from .. import linux
from ..broker import Broker
from ..connect import CLIENTS
from ..metrics import MILLION
from ..products import Millrace
from ..programs import HERE, KAFKA, TARGET, Failure, background, call, finish
from ..run import Run

JARS = TARGET / "compare/kafka/*"
LOGGING = CLIENTS / "java/log4j2.yaml"
PARTITIONS = 2
TIMEOUT = 1800


class Pipeline(NamedTuple):
    orders: int
    # The topics besides `orders` and `results`.
    others: list[str]
    # The keys of each plugin. `streams/Application.java` does the same.
    steps: list[str]


PIPELINES = {
    "chain": Pipeline(
        2_000_000,
        [],
        [
            """use = "filter-fields"\nconfig = { where = "region == 'eu'" }""",
            'use = "mask-fields"\nconfig = { fields = ["email"] }',
            'use = "project-fields"\nconfig = { remove = ["note"] }',
        ],
    ),
    "interval-join": Pipeline(
        1_000_000,
        ["payments"],
        [
            """use = "join"
inputs = ["payments"]
state = "512MiB"
config = { kind = "inner", within = "10s", grace = "5s" }"""
        ],
    ),
    "foreign-key-join": Pipeline(
        1_000_000,
        ["customers"],
        [
            """use = "join-tables"
broadcast = ["customers"]
state = "512MiB"
config = { kind = "inner", foreign-key = "customer" }"""
        ],
    ),
}


def topic_file(pipeline: Pipeline) -> str:
    plugins = "".join(f'[[plugin]]\nstage = "follow"\n{step}\n' for step in pipeline.steps)
    return f'[topic]\nname = "orders"\npartitions = {PARTITIONS}\n{plugins}outputs = ["results"]\n'


def class_path(run: Run) -> str:
    return f"{run.scratch / 'classes'}:{JARS}"


def java(run: Run, *args: object) -> list[object]:
    # RocksDB unpacks its library into the temporary directory, and a killed JVM leaves it there.
    properties = [f"-Dlog4j2.configurationFile={LOGGING}", f"-Djava.io.tmpdir={run.scratch}"]
    return ["java", *properties, "-cp", class_path(run), *args]


def compile_classes(run: Run) -> None:
    subprocess.run([KAFKA, "jars"], check=True)
    # The file connectors of Kafka Connect need the last class.
    sources = [*sorted(HERE.glob("streams/*.java")), CLIENTS / "java/AppInfoParser.java"]
    subprocess.run(["javac", "-proc:none", "-cp", JARS, "-d", run.scratch / "classes", *sources], check=True)


def measure(run: Run, brokers: list[Broker]) -> None:
    compile_classes(run)
    for _ in run.rounds("pipelines"):
        for name in filter(run.wanted, PIPELINES):
            run.each(brokers, name, partial(on_backlog, run, name))


def on_backlog(run: Run, name: str, broker: Broker) -> None:
    pipeline, address = PIPELINES[name], f"127.0.0.1:{broker.ports[0]}"
    orders = run.scaled(pipeline.orders)
    # There is an order in each millisecond, and the last payment is in the past.
    data = [name, address, orders, time.time_ns() // MILLION - orders - 60_000]
    with broker.fresh(), ExitStack() as stack:
        broker.start()
        for topic in ["orders", *pipeline.others, "results"]:
            broker.create(topic, PARTITIONS)
        records = call(*java(run, "Orders", "fill", *data))["records"]
        broker.settle()
        application = None
        with broker.metered(name) as usage, background(*java(run, "Orders", "check", *data)) as check:
            if isinstance(broker, Millrace):
                broker.apply(topic_file(pipeline))
            else:
                command = java(run, "Application", name, address, broker.dir / "state")
                log = stack.enter_context(open(broker.dir / "application.log", "w+"))
                application = stack.enter_context(subprocess.Popen(list(map(str, command)), stdout=log, stderr=log))
                stack.callback(application.kill)
            try:
                report = finish(check, "the check of the results", TIMEOUT)
            except Failure as failure:
                output = (broker.dir / ("application.log" if application else "output.log")).read_text(errors="replace")
                raise Failure(f"{failure}. The log ends with: {output[-500:]}") from None
        application_s = linux.cpu_seconds([application.pid]) if application else 0
        # A second reading finds what was written after the last expected result.
        call(*java(run, "Orders", "check", *data))
        cpu_s = usage.cpu_s + application_s
        raw = {"records": records, "results": report["records"], "cpu_s": cpu_s, "application_cpu_s": application_s}
        run.record(name, broker.name, raw, cpu_mrec=cpu_s / records * MILLION)
