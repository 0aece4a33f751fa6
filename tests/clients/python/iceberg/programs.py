"""Starts the servers of a driver, all of which end with it, and waits for conditions."""

import os
import pwd
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pipelines.cluster import HOST, PATIENCE, Refused, free_addresses, request

from .readers import Table
from .spark import Spark


@dataclass(frozen=True)
class Run:
    binary: str
    home: Path
    seed: int
    spark: Spark | None


def until(what: str, is_reached: Callable[[], object], pause: float = 0.1) -> None:
    """Waits for a condition. A server that cannot answer yet counts as false."""
    deadline, last = time.monotonic() + PATIENCE, ""
    while True:
        try:
            if is_reached():
                return
        except (ConnectionError, Refused) as error:
            last = f"; the last error was: {error}"
        assert time.monotonic() < deadline, f"waited in vain for {what}{last}"
        time.sleep(pause)


@contextmanager
def running(command: list[str], log: Path, signal: str = "TERM", **options: Any) -> Iterator[subprocess.Popen[str]]:
    """Runs a program during the block."""
    pipe = subprocess.PIPE
    with (
        log.open("a") as errors,
        subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=errors, text=True, **options) as process,
        # The pipe closes when the block or this process ends, and the shell then sends the signal.
        subprocess.Popen(["sh", "-c", f"read -r _; kill -s {signal} {process.pid}"], stdin=pipe),
    ):
        yield process


def first_line(process: subprocess.Popen[str]) -> str:
    line = process.stdout.readline() if process.stdout else ""
    assert line, f"{process.args!r} has ended"
    return line.strip()


@dataclass(frozen=True)
class Catalog:
    """The server of tests/clients/java-iceberg."""

    address: str

    def control(self, **settings: object) -> Any:
        return request(self.address, "POST", "/control", settings)

    def counts(self) -> Counter[str]:
        return Counter(self.control()["counts"])

    def table(self, name: str) -> Table:
        return Table(f"millrace.{name}", {"uri": f"http://{self.address}/direct"})


@contextmanager
def rest_catalog(home: Path, warehouse: Path) -> Iterator[Catalog]:
    command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", f"-Djava.io.tmpdir={home}"]
    command += ["-cp", os.environ["ICEBERG_CLASS_PATH"], "org.apache.iceberg.rest.Server", str(warehouse)]
    with running(command, home / "catalog.log") as process:
        yield Catalog(f"127.0.0.1:{first_line(process)}")


@dataclass(frozen=True)
class Postgres:
    programs: Path
    port: str

    def client(self, program: str, *arguments: str) -> list[str]:
        database = ["postgres"] if program == "pgbench" else []
        return [str(self.programs / program), "-h", HOST, "-p", self.port, "-U", "postgres", *arguments, *database]

    def sql(self, statements: str) -> str:
        command = self.client("psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-c", statements)
        return subprocess.check_output(command, text=True).strip()


@contextmanager
def postgres(home: Path) -> Iterator[Postgres]:
    """Runs Debian's PostgreSQL. It refuses to run as root, and its own account may be unable to enter TMPDIR."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
    server = Postgres(programs, free_addresses(1)[0].split(":")[1])
    with tempfile.TemporaryDirectory(dir="/tmp") as data:
        options: dict[str, Any] = {"cwd": data, "env": {"PGDATA": data}}
        if os.geteuid() == 0:
            account = pwd.getpwnam("postgres")
            os.chown(data, account.pw_uid, account.pw_gid)
            options |= {"user": account.pw_uid, "group": account.pw_gid}
        initdb = [str(programs / "initdb"), "-U", "postgres", "-E", "UTF8", "-A", "trust", "--locale=C", "--no-sync"]
        subprocess.check_output(initdb, **options)
        command = [str(programs / "postgres"), "-h", HOST, "-p", server.port, "-k", "", "-F", "--wal_level=logical"]
        with running(command, home / "postgres.log", "QUIT", **options):
            until("PostgreSQL", lambda: subprocess.call(server.client("pg_isready", "-q")) == 0)
            yield server
