"""Starts and ends the programs of a driver. None of them outlives the driver, even if that is killed."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Self

from .waiting import PATIENCE

LOG_TAIL_BYTES = 3000


def program(variable: str, name: str) -> str:
    """Returns the program that a variable names, or else that on the path."""
    found = shutil.which(os.environ.get(variable, name))
    assert found, f"{name} was not found; set {variable} to its path"
    return os.path.abspath(found)


class Process:
    """A program in its own process group. Its input stays open, because some programs end when that closes.

    As a context manager, it ends with the block.
    """

    def __init__(
        self, command: list[str], log: Path, *, end_signal: signal.Signals = signal.SIGKILL, **options: Any
    ) -> None:
        """Starts the program with these options of Popen. It appends to the log, unless `stdout` says otherwise."""
        self.log = log
        self.end_signal = end_signal
        with log.open("ab") as output:
            options = {"stdout": output, "stderr": output, **options}
            self.child: subprocess.Popen[bytes] = subprocess.Popen(
                command, stdin=subprocess.PIPE, start_new_session=True, **options
            )
        # The pipe closes when the driver ends in any way, and the shell then sends the signal. The shell has its own
        # session, so that it survives a signal to the process group of the driver.
        script = f"read -r _; kill -s {end_signal.name.removeprefix('SIG')} -- -{self.child.pid}"
        self.watchdog = subprocess.Popen(["sh", "-c", script], stdin=subprocess.PIPE, start_new_session=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        end(self)

    def log_tail(self) -> str:
        with self.log.open("rb") as log:
            log.seek(max(self.log.stat().st_size - LOG_TAIL_BYTES, 0))
            return log.read().decode(errors="replace")

    def check_alive(self) -> None:
        code = self.child.poll()
        assert code is None, f"{self.log.stem} has ended with the code {code}:\n{self.log_tail()}"

    def read_line(self) -> str:
        """Returns the next line of a program that was started with `stdout=subprocess.PIPE`."""
        assert self.child.stdout, f"the output of {self.log.stem} goes to its log"
        line = self.child.stdout.readline()
        assert line, f"{self.log.stem} has ended:\n{self.log_tail()}"
        return line.decode().strip()

    def cpu_seconds(self) -> float:
        # The fields follow the name of the program, which is in parentheses and can have spaces.
        fields = Path(f"/proc/{self.child.pid}/stat").read_text().rsplit(")", 1)[1].split()
        user_ticks, system_ticks = map(int, fields[11:13])
        return (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")


def end(*processes: Process) -> None:
    """Ends all processes at the same time, with their children, and waits for them. Some may have ended before."""
    for process in processes:
        if process.child.poll() is None:
            os.killpg(process.child.pid, process.end_signal)
    for process in processes:
        process.watchdog.kill()
        for started in (process.watchdog, process.child):
            for pipe in filter(None, [started.stdin, started.stdout]):
                pipe.close()
            started.wait()


class Processes:
    """The programs of a driver, which run in one directory and write to `NAME.log` in it."""

    def __init__(self, directory: Path, patience: float = PATIENCE) -> None:
        self.directory = directory
        # The seconds that a command, the start of a node or a request to it may take.
        self.patience = patience
        self.environment = dict(os.environ)
        self.started: list[Process] = []

    def log(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    def start(self, name: str, command: list[str], variables: dict[str, str] | None = None, **options: Any) -> Process:
        """Starts a program with further environment variables, and with the options of Process."""
        options = {"cwd": self.directory, "env": self.environment | (variables or {}), **options}
        process = Process(command, self.log(name), **options)
        self.started.append(process)
        return process

    def run(self, name: str, command: list[str], seconds: float = 0, **options: Any) -> str:
        """Runs a command that should take about that long, and returns what it has printed. It must succeed."""
        log = self.log(name)
        before = log.stat().st_size if log.exists() else 0
        code = self.exit_code(name, command, seconds, **options)
        printed = log.read_bytes()[before:].decode(errors="replace")
        outcome = "has not ended in time" if code is None else f"has ended with the code {code}"
        assert code == 0, f"{' '.join(command):.200} {outcome}:\n{printed[-4000:]}"
        return printed

    def exit_code(self, name: str, command: list[str], seconds: float = 0, **options: Any) -> int | None:
        """Runs a command that may fail. Returns None if it has taken too long."""
        with self.start(name, command, **options) as process, contextlib.suppress(subprocess.TimeoutExpired):
            return process.child.wait(self.patience + seconds)
        return None

    def end(self) -> None:
        end(*self.started)
        self.started.clear()


@contextlib.contextmanager
def workspace(prefix: str, *, keep_after_failure: bool = True, patience: float = PATIENCE) -> Iterator[Processes]:
    """Provides a new directory below TMPDIR for programs. After the block, it ends them and removes the directory."""
    # Without a handler, SIGTERM would skip the cleanup.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    processes = Processes(Path(tempfile.mkdtemp(prefix=prefix)).resolve(), patience)
    has_failed = True
    try:
        yield processes
        has_failed = False
    finally:
        processes.end()
        if not (has_failed and keep_after_failure):
            shutil.rmtree(processes.directory)
