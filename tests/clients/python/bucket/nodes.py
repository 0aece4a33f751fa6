"""A cluster of real Millrace processes, with or without a bucket."""

import time
from pathlib import Path
from typing import Any

import harness.cluster
from clients import Clients
from harness.processes import Processes, program
from programs import until

SECRETS = {"key", "secret-access-key", "account-key"}
CONFIG = {
    "auto.create.topics.enable": False,
    "log.retention.check.interval.ms": 1000,
    "log.segment.delete.delay.ms": 1000,
}


def refer_to(path: Path, secret: str) -> str:
    """Writes a secret to a file, because a node file can only refer to it."""
    path.write_text(secret)
    return f"${{file:{path}}}"


class Cluster(harness.cluster.Cluster):
    def __init__(self, processes: Processes, name: str, size: int, bucket: dict[str, str] | None) -> None:
        tables: dict[str, Any] = {"config": CONFIG}
        if bucket:
            secrets = {
                key: refer_to(processes.directory / f"{name}.{key}", bucket[key]) for key in SECRETS & set(bucket)
            }
            tables["bucket"] = bucket | secrets
        super().__init__(processes, program("MILLRACE_BIN", "millrace"), size, tables, name)
        self.has_bucket = bool(bucket)
        self.clients = Clients(self.bootstrap())

    def found(self) -> None:
        """Starts a new cluster, and waits until it owns its bucket."""
        self.start()
        until("all brokers", lambda: len(self.clients.metadata().brokers) == len(self.ids))
        if self.has_bucket:
            until("the claim of the bucket", lambda: self.bucket()["state"] == "owner")

    def restore(self, *arguments: str) -> str:
        return self.processes.run("restore", [self.binary, "restore", "--config", str(self.node(1).file), *arguments])

    def bucket(self) -> Any:
        return self.request("GET", "/v1/bucket")

    def await_point(self) -> None:
        """Waits for a restore point that has everything up to now."""
        now = time.time() * 1000

        def is_current() -> bool:
            status = self.bucket()
            if not status["last_point"] or status["last_point"]["current_ms"] < now:
                raise ConnectionError(f"the state of the bucket is {status}")
            return True

        until("a restore point", is_current, pause=0.5)
