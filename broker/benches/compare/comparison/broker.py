"""A broker or a cluster that runs as child processes, and the load on it."""

import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from pathlib import Path

from . import linux, perf
from .metrics import MB
from .programs import LOADGEN, Failure, Report, background, call, note

START_TIMEOUT = 300
# Kafka's default of `flush.messages`, with which no answer waits for a sync.
NEVER = 2**63 - 1


@dataclass
class Usage:
    """What a broker has used during a measurement."""

    cpu_s: float = 0
    wall_s: float = 0
    # The CPU time of the whole machine.
    busy_s: float = 0


class Broker:
    """Each command runs one node in the foreground. The first port is the one for clients."""

    def __init__(self, name: str, ports: Sequence[int], directory: Path, commands: Sequence[Sequence[object]]) -> None:
        self.name, self.ports, self.dir = name, ports, directory
        self.commands = [[str(word) for word in command] for command in commands]
        self.processes: list[subprocess.Popen[bytes]] = []
        # The beginning of the names of profiles, if they are wanted.
        self.perf: Path | None = None
        # Whether a topic with one replica and without configs is synced before each answer.
        self.syncs_by_default = False

    def format(self) -> None:
        """Empties the directory, and prepares it for a first start."""
        shutil.rmtree(self.dir, ignore_errors=True)
        self.dir.mkdir(parents=True)

    def configure(self, settings: Mapping[str, int]) -> None:
        """Adds Kafka's broker configs to the files that `format` has written."""
        raise Failure(f"{self.name} is started by a command, so its configs cannot be set")

    def partition_dirs(self) -> list[Path]:
        """Returns the directories of the replicas on all nodes."""
        raise Failure(f"{self.name} is started by a command, so the place of its logs is unknown")

    def start(self, *client: object, workload: str | None = None) -> Report:
        """Starts the nodes, and waits for a command of loadgen; by default until they answer Metadata.

        Returns its report with the CPU time so far, and with each moment `X_unix_ns` also as `X_s` since the start.
        """
        for port in filter(linux.listeners, self.ports):
            raise Failure(f"port {port} is in use by another process; choose others with --ours-port or --kafka-port")
        began = self.spawn()
        client = client or ("wait", "--brokers", len(self.commands))
        with (
            self.profiled(workload, wait=False),
            background(*self.loadgen(*client, "--timeout", START_TIMEOUT)) as wait,
        ):
            report = self.await_start(wait)
            report["cpu_s"] = self.cpu()
        for key in [key for key in report if key.endswith("_unix_ns")]:
            report[key.removesuffix("unix_ns") + "s"] = (report[key] - began) / 1e9
        note(f"  {self.name} runs as pid {', '.join(str(process.pid) for process in self.processes)}")
        return report

    def spawn(self) -> int:
        """Returns the Unix time of the start in nanoseconds."""
        with open(self.dir / "output.log", "ab") as log:
            began = time.time_ns()
            for command in self.commands:
                self.processes.append(
                    subprocess.Popen(
                        command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.dir, start_new_session=True
                    )
                )
        return began

    def await_start(self, client: subprocess.Popen[str]) -> Report:
        while True:
            try:
                output, errors = client.communicate(timeout=0.5)
                break
            except subprocess.TimeoutExpired:
                if not self.is_running():
                    client.kill()
        # No other server may ever get the load.
        if client.returncode != 0 or not linux.owns_port(self.pids(), self.ports[0]):
            log = (self.dir / "output.log").read_text(errors="replace").strip()
            raise Failure(f"{self.name} did not start. {errors.strip()[-200:]} Its output ends with: {log[-500:]}")
        report: Report = json.loads(output)
        return report

    def is_running(self) -> bool:
        return bool(self.processes) and all(process.poll() is None for process in self.processes)

    def stop(self, how: signal.Signals = signal.SIGTERM, timeout: float = 30) -> bool:
        """Ends the nodes, with SIGKILL after the timeout. Returns true if all have ended with success."""
        processes, self.processes = self.processes, []
        for process in processes:
            # A node leads a process group, which is ended with it.
            with suppress(ProcessLookupError):
                os.killpg(process.pid, how)
        for process in processes:
            try:
                process.wait(timeout)
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        return all(process.returncode == 0 for process in processes)

    def discard(self) -> None:
        self.stop(signal.SIGKILL)
        shutil.rmtree(self.dir, ignore_errors=True)

    @contextmanager
    def fresh(self) -> Iterator[None]:
        """Gives the block an empty directory. Afterwards, kills the broker and deletes its data."""
        try:
            self.format()
            yield
        finally:
            self.discard()

    def loadgen(self, *args: object) -> list[object]:
        return [LOADGEN, *args, "--bootstrap", f"127.0.0.1:{self.ports[0]}"]

    def load(self, *args: object) -> Report:
        return call(*self.loadgen(*args))

    def create(self, topic: str, partitions: int, *args: object, config: str = "", is_synced: bool = False) -> Report:
        """Creates a topic that is equally durable on all brokers. `config` has pairs `KEY=VALUE` with commas between."""
        configs = [config] if config else []
        if not (is_synced and self.syncs_by_default):
            configs.append(f"flush.messages={1 if is_synced else NEVER}")
        if configs:
            args = (*args, "--config", ",".join(configs))
        return self.load("admin", "create", "--topic", topic, "--partitions", partitions, *args)

    def delete(self, topic: str, level: int) -> None:
        """Deletes a topic, and waits until the disk is back near its earlier level.

        Data that never had to reach the disk does not burden the next workload.
        """
        self.load("admin", "delete", "--topic", topic)
        for _ in range(100):
            if self.disk() < level + 4 * MB:
                return
            time.sleep(0.1)

    def profiled(self, workload: str | None, wait: bool = True) -> AbstractContextManager[None]:
        if self.perf is None or workload is None:
            return nullcontext()
        return perf.recording(self.pids(), Path(f"{self.perf}.{workload}"), wait)

    @contextmanager
    def metered(self, workload: str) -> Iterator[Usage]:
        """Measures the block. The usage is complete when the block has ended."""
        with self.profiled(workload):
            usage, cpu, busy, began = Usage(), self.cpu(), linux.busy_seconds(), time.monotonic()
            yield usage
            usage.wall_s = time.monotonic() - began
            usage.cpu_s = self.cpu() - cpu
            usage.busy_s = linux.busy_seconds() - busy

    def measure(self, workload: str, *args: object) -> Report:
        """Runs loadgen, and adds the CPU seconds of the server and the cores that all others took to its report."""
        with self.metered(workload) as usage:
            report = self.load(*args)
        others = usage.busy_s - usage.cpu_s - report.get("client_cpu_s", 0)
        return report | {"cpu_s": usage.cpu_s, "other_cores": max(others, 0) / usage.wall_s}

    def settle(self) -> None:
        """Waits until the broker is idle, so that a measurement does not include the compilation of a plugin."""
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            before = self.cpu()
            time.sleep(0.3)
            if self.cpu() - before < 0.02:
                return
        raise Failure(f"{self.name} is still busy after two minutes without load")

    def pids(self) -> list[int]:
        return linux.with_descendants([process.pid for process in self.processes])

    def cpu(self) -> float:
        return linux.cpu_seconds(self.pids())

    def memory(self, field: str = "VmRSS") -> float:
        """Returns VmRSS or VmHWM in MB."""
        return linux.memory_bytes(self.pids(), field) / MB

    def disk(self) -> int:
        return linux.disk_bytes(self.dir)
