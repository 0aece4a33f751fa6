"""What the workloads of Iceberg share: the programs in `iceberg/`, and a topic with its connector and its table."""

import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from . import connect
from .broker import Broker
from .connect import CLIENTS
from .products import deploy, request
from .programs import HERE, LOADGEN, TARGET, Failure, Report, call
from .queries import Service, serving
from .run import Run

SOURCES = HERE / "iceberg"
KEY = json.dumps({"type": "record", "name": "Key", "fields": [{"name": "id", "type": "long"}]})
PARTITIONS = 4
TIMEOUT = 1800


def client(run: Run) -> AbstractContextManager[Service]:
    """Runs `client.py`, with the interpreter in ICEBERG_PYTHON or with a new environment."""
    if not (python := os.environ.get("ICEBERG_PYTHON")):
        python = str(TARGET / "compare/iceberg-venv/bin/python")
        subprocess.run([HERE.parents[2] / ".ci/venv", TARGET / "compare/iceberg-venv"], check=True)
        subprocess.run([python, "-m", "pip", "install", "-q", "-r", CLIENTS / "python/iceberg.txt"], check=True)
    command = ["env", f"PYTHONPATH={CLIENTS / 'python'}", python, "-B", str(SOURCES / "client.py")]
    return serving(command, run.scratch / "client.log")


def sink_class_path() -> str:
    """Downloads Iceberg's sink, and compiles its converter."""
    libs, kafka = TARGET / "compare/iceberg", TARGET / "compare/kafka"
    sources = [SOURCES / "pom.xml", SOURCES / "FixedAvro.java", CLIENTS / "java/AppInfoParser.java"]
    stamp = libs / ".complete"
    path, text = f"{kafka}/*:{libs}/*:{libs}/classes", "".join(source.read_text() for source in sources)
    if not stamp.exists() or stamp.read_text() != text:
        shutil.rmtree(libs, ignore_errors=True)
        goal = ["dependency:copy-dependencies", f"-DoutputDirectory={libs}", "-DexcludeGroupIds=org.slf4j"]
        subprocess.run(["mvn", "-q", "-B", "-f", sources[0], *goal], check=True)
        subprocess.run(["javac", "-proc:none", "-cp", path, "-d", libs / "classes", *sources[1:]], check=True)
        stamp.write_text(text)
    return path


def worker(kafka: Broker) -> AbstractContextManager[tuple[str, int]]:
    """Runs a worker of Kafka Connect that has Iceberg's sink."""
    # Without new records, a task answers its coordinator only this often, by default once a minute.
    return connect.worker(kafka, sink_class_path(), {"offset.flush.interval.ms": 500})


@dataclass(frozen=True)
class Site:
    client: Service
    bootstrap: str
    # The address of Kafka Connect's REST API.
    http: str
    warehouse: Path
    is_kafka: bool = False


class Feed:
    """A new topic, whose connector and table have the same name. It has accounts if it has keys, and else orders."""

    def __init__(self, site: Site, name: str, keys: int = 0) -> None:
        self.site, self.name, self.keys, self.records = site, name, keys, 0
        self.location = site.warehouse / "millrace" / name
        self.schema = (SOURCES / ("account.avsc" if keys else "order.avsc")).read_text()
        site.warehouse.mkdir(exist_ok=True)
        call(LOADGEN, "admin", "create", "--topic", name, "--partitions", PARTITIONS, "--bootstrap", site.bootstrap)
        self.ids = [self.register("key", KEY), self.register("value", self.schema)]

    def register(self, part: str, schema: str) -> int:
        path = f"/subjects/{self.name}-{part}/versions"
        return 1 if self.site.is_kafka else int(request(self.site.http, "POST", path, {"schema": schema})["id"])

    def fill(self, count: int) -> int:
        """Writes the next records, and returns the bytes of their values."""
        start, self.records = self.records, self.records + count
        target = {"bootstrap": self.site.bootstrap, "topic": self.name, "ids": self.ids, "keys": self.keys}
        return int(self.site.client.ask(command="fill", start=start, stop=self.records, **target)["bytes"])

    def deploy(self, interval_ms: int) -> None:
        warehouse = self.site.warehouse
        if self.site.is_kafka:
            plugin = "org.apache.iceberg.connect.IcebergSinkConnector"
            settings = {
                "value.converter": "FixedAvro",
                "value.converter.schema": self.schema,
                "iceberg.tables": f"millrace.{self.name}",
                "iceberg.tables.auto-create-enabled": "true",
                "iceberg.catalog.type": "hadoop",
                "iceberg.catalog.warehouse": warehouse,
                # This file system writes no files with checksums.
                "iceberg.hadoop.fs.file.impl": "org.apache.hadoop.fs.RawLocalFileSystem",
                "iceberg.control.commit.interval-ms": interval_ms,
                "iceberg.control.commit.timeout-ms": interval_ms,
            }
        else:
            plugin = "iceberg"
            settings = {"warehouse": warehouse, "grants.write": warehouse, "commit.interval": f"{interval_ms}ms"}
            settings |= {"key.converter": "AvroConverter", "value.converter": "AvroConverter"}
            settings |= {"mode": "upsert" if self.keys else "append"}
        deploy(self.site.http, self.name, plugin, settings | {"topics": self.name})

    def connector(self, method: str, path: str = "") -> Report:
        return dict(request(self.site.http, method, f"/connectors/{self.name}{path}") or {})

    def committed(self) -> int:
        """Returns the number of records that the table has."""
        if not self.site.is_kafka:
            return sum(it["offset"]["kafka_offset"] for it in self.connector("GET", "/offsets")["offsets"])
        # This sink commits its offsets before the table.
        files = self.location.glob("metadata/v*.metadata.json")
        snapshots = [it for file in files for it in json.loads(file.read_text())["snapshots"]]
        return max((int(it["summary"]["total-records"]) for it in snapshots), default=0)

    def wait(self, is_reached: Callable[[], object], pause: float = 0.2) -> None:
        began = checked = time.monotonic()
        while not is_reached():
            if time.monotonic() > checked + 5:
                checked, tasks = time.monotonic(), self.connector("GET", "/status")["tasks"]
                if checked > began + TIMEOUT or any(task.get("trace") for task in tasks):
                    raise Failure(f"the connector {self.name} does not finish: {str(tasks)[:2000]}")
            time.sleep(pause)

    def await_more_than(self, records: int) -> None:
        self.wait(lambda: self.committed() > records, pause=0.03)

    def catch_up(self) -> float:
        """Waits until the table has all records. Returns the longest time without a commit."""
        moments = {self.committed(): time.monotonic()}
        self.wait(lambda: moments.setdefault(self.committed(), time.monotonic()) and max(moments) >= self.records)
        return max((later - earlier for earlier, later in pairwise(moments.values())), default=0)

    def ask(self, command: str, **arguments: object) -> Report:
        return self.site.client.ask(command=command, location=str(self.location), **arguments)

    def check(self) -> Report:
        return self.ask("check", stop=self.records, keys=self.keys)
