"""Runs `millrace sandbox`, a real broker with defaults for tests, and injects faults into it.

with Sandbox(nodes=3) as broker:
    producer = Producer(broker.client_config)
"""

import json
import os
import select
import subprocess
import tempfile
import urllib.error
import urllib.request
from collections.abc import Mapping
from importlib import metadata
from typing import Any, Self

__all__ = ["Sandbox", "SandboxError", "binary"]

# A proxy of the environment cannot reach this machine's loopback address.
_DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class SandboxError(Exception):
    """The sandbox has not started, or has refused a request."""


def binary() -> str:
    """Returns the path in the variable MILLRACE_BIN, or else that of the wheel's binary."""
    if path := os.environ.get("MILLRACE_BIN"):
        return path
    files = [file for wheel in metadata.distributions(name="millrace") for file in wheel.files or []]
    recorded = [str(file.locate()) for file in files if file.name == "millrace"]
    # `pip install --target` moves the binary there, and does not record that.
    moved = os.path.join(os.path.dirname(os.path.dirname(__file__)), "bin", "millrace")
    for path in [moved, *recorded]:
        if os.path.isfile(path):
            return os.path.normpath(path)
    raise SandboxError("the binary of the wheel is missing; install the wheel again, or set MILLRACE_BIN")


class Sandbox:
    """A running broker or cluster. It ends with `stop`, with its `with` block, or with this process."""

    bootstrap: str
    """The value for `bootstrap.servers`."""
    client_config: dict[str, Any]
    """All that a client based on librdkafka needs to connect."""
    http: str
    schema_registry: str
    nodes: list[dict[str, Any]]

    def __init__(
        self,
        *,
        nodes: int = 1,
        topics: str | os.PathLike[str] | None = None,
        secure: bool = False,
        config: Mapping[str, str | int | bool] | None = None,
        timeout: float = 120,
    ) -> None:
        """Starts the sandbox, and waits at most `timeout` seconds until it is ready."""
        command = [binary(), "sandbox", f"--nodes={nodes}"]
        command += [f"--topics={os.fspath(topics)}"] if topics else []
        command += ["--secure"] if secure else []
        for key, value in (config or {}).items():
            command.append(f"--config={key}={value if isinstance(value, str) else json.dumps(value)}")
        self._timeout = timeout
        # Nobody reads the log while a test runs, so a pipe would fill up.
        self._log = tempfile.TemporaryFile("a+b")  # noqa: SIM115 - stop() closes it
        # In its own session it gets no Ctrl-C. A consumer whose broker has gone takes 45 seconds to close.
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log, start_new_session=True
        )
        try:
            ready = self._wait_until_ready()
        except BaseException:
            self.stop()
            raise
        self.bootstrap, self.http, self.nodes = ready["bootstrap"], ready["http"], ready["nodes"]
        self.schema_registry, self._control = ready["schema_registry"], ready["control"]
        self.client_config = {"bootstrap.servers": self.bootstrap, **ready["client_config"]}

    def _wait_until_ready(self) -> Any:
        assert self._process.stdout
        readable = select.poll()
        readable.register(self._process.stdout, select.POLLIN)
        if not readable.poll(self._timeout * 1000):
            raise SandboxError(f"millrace sandbox is not ready after {self._timeout} s:\n{self.log()}")
        if not (line := self._process.stdout.readline()):
            raise SandboxError(f"millrace sandbox has ended with code {self._process.wait()}:\n{self.log()}")
        return json.loads(line)

    def log(self) -> str:
        """Returns what the sandbox has logged, or nothing after `stop`."""
        if self._log.closed:
            return ""
        self._log.seek(0)
        return self._log.read().decode(errors="replace")

    def fail(self, request: str, error: str, *, count: int = 1, topic: str | None = None) -> None:
        """Answers the next requests of a kind, such as "Produce", with an error, such as "NOT_LEADER_OR_FOLLOWER"."""
        self._send("/faults", request=request, error=error, count=count, topic=topic)

    def delay(self, request: str, ms: int, *, count: int = 1, topic: str | None = None) -> None:
        """Delays the next requests of a kind."""
        self._send("/faults", request=request, delay_ms=ms, count=count, topic=topic)

    def disconnect(self, request: str, *, count: int = 1, topic: str | None = None) -> None:
        """Closes the connections of the next requests of a kind."""
        self._send("/faults", request=request, disconnect=True, count=count, topic=topic)

    def pending_faults(self) -> int:
        """Returns how many requests are still to get a fault. It is 0 when all faults have happened."""
        return sum(int(fault["count"]) for fault in self._send("/faults", "GET")["faults"])

    def clear_faults(self) -> None:
        self._send("/faults", "DELETE")

    def cut_connections(self) -> None:
        self._send("/connections/cut")

    def move_leader(self, topic: str, partition: int, node: int) -> None:
        self._send("/leader", topic=topic, partition=partition, node=node)

    def kill_node(self, node: int) -> None:
        self._send(f"/nodes/{node}/kill")

    def start_node(self, node: int) -> None:
        self._send(f"/nodes/{node}/start")

    def advance_clock(self, ms: float) -> int:
        """Moves the clock of the broker forward, and returns its new time in milliseconds since 1970."""
        return int(self._send("/clock", advance_ms=round(ms))["now_ms"])

    def _send(self, path: str, method: str = "POST", **fields: object) -> Any:
        body = json.dumps({key: value for key, value in fields.items() if value is not None}).encode()
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(self._control + path, body, headers, method=method)
        try:
            with _DIRECT.open(request, timeout=self._timeout) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            with error:
                raise SandboxError(f"{method} {path}: {error.read().decode()}") from None
        except OSError as error:
            state = "does not answer" if self._process.poll() is None else "has ended"
            raise SandboxError(f"{method} {path}: millrace sandbox {state}:\n{self.log()}") from error

    def stop(self) -> None:
        """Ends the sandbox, which removes its data. Further calls do nothing."""
        if self._log.closed:
            return
        with self._process, self._log:
            self._process.terminate()
            try:
                self._process.wait(self._timeout)
            except subprocess.TimeoutExpired:
                self._process.kill()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
