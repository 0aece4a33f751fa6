"""One node or three for the test, which reaches them only as a user does: over HTTP and with Kafka's protocol."""

import contextlib
import http.client
import json
import os
import pathlib
import shutil
import socket
import subprocess
import time
from typing import Any

# Each process has its own loopback address, so no other test takes the ports of a node while it is down.
HOST = socket.inet_ntoa((127 << 24 | 1 << 23 | os.getpid()).to_bytes(4))
# The first start of a build without optimizations compiles the plugins.
PATIENCE = 300


class Refused(Exception):
    """A node has answered a request with an error."""


def free_addresses(count: int) -> list[str]:
    with contextlib.ExitStack() as stack:
        probes = [stack.enter_context(socket.create_server((HOST, 0))) for _ in range(count)]
        return [f"{HOST}:{probe.getsockname()[1]}" for probe in probes]


def request(address: str, method: str, path: str, body: object = None) -> Any:
    with contextlib.closing(http.client.HTTPConnection(address, timeout=PATIENCE)) as connection:
        text = None if body is None else json.dumps(body)
        connection.request(method, path, text, {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read().decode()
    if response.status >= 300:
        raise Refused(text)
    return json.loads(text) if text and "json" in response.getheader("Content-Type", "") else text


class Node:
    def __init__(self, binary: str, home: pathlib.Path, kafka: str, http: str) -> None:
        self.binary, self.home, self.kafka, self.http = binary, home, kafka, http
        self.processes: list[subprocess.Popen[bytes]] = []

    def spawn(self) -> None:
        with open(self.home / "log", "ab") as log:
            command = [self.binary, "serve", "--config", "node.toml"]
            node = subprocess.Popen(command, cwd=self.home, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        # The pipe closes when this process ends in any way, and the shell then kills the node.
        watchdog = subprocess.Popen(["sh", "-c", 'read -r _; kill -9 "$0"', str(node.pid)], stdin=subprocess.PIPE)
        self.processes = [watchdog, node]

    def kill(self) -> None:
        for process in self.processes:
            process.kill()
            process.communicate()
        self.processes = []

    def check(self) -> None:
        if self.processes and (code := self.processes[-1].poll()) is not None:
            raise RuntimeError(f"{self.home.name} has ended with the code {code}:\n{self.log()}")

    def await_ready(self) -> None:
        deadline = time.monotonic() + PATIENCE
        while time.monotonic() < deadline:
            self.check()
            with contextlib.suppress(OSError, Refused):
                self.request("GET", "/ready")
                return
            time.sleep(0.05)
        raise RuntimeError(f"{self.home.name} does not become ready:\n{self.log()}")

    def log(self) -> str:
        return (self.home / "log").read_text(errors="replace")[-3000:]

    def request(self, method: str, path: str, body: object = None) -> Any:
        return request(self.http, method, path, body)


class Cluster:
    def __init__(self, binary: str, home: pathlib.Path, size: int) -> None:
        """Prepares an empty cluster. That is faster than deleting the topics of the last one."""
        addresses = free_addresses(3 * size)
        seeds, self.nodes = addresses[2 * size :], []
        for number in range(size):
            node = Node(binary, home / f"node-{number + 1}", addresses[number], addresses[size + number])
            node.home.mkdir(exist_ok=True)
            for path in [*node.home.glob("data/*"), *node.home.glob("log")]:
                if path.name != "plugins":  # The compiled plugins stay.
                    shutil.rmtree(path) if path.is_dir() else path.unlink()
            text = f'node-id = {number + 1}\ndata-dir = "data"\nlisten = "{node.kafka}"\nhttp = "{node.http}"\n'
            if size > 1:
                text += f'[cluster]\nlisten = "{seeds[number]}"\nseeds = {json.dumps(seeds)}\n'
            text += '[plugins]\nmemory = "4GiB"\nstate-budget = "64GiB"\n'
            text += f'[config]\n"default.replication.factor" = {size}\n"min.insync.replicas" = {(size + 1) // 2}\n'
            # Fewer partitions than the default 50 make a new cluster cheaper.
            text += '"offsets.topic.num.partitions" = 6\n"transaction.state.log.num.partitions" = 6\n'
            (node.home / "node.toml").write_text(text)
            self.nodes.append(node)

    def start(self) -> None:
        """Starts the nodes that are down."""
        down = [node for node in self.nodes if not node.processes]
        for node in down:
            node.spawn()
        for node in down:
            node.await_ready()

    def close(self) -> None:
        for node in self.nodes:
            node.kill()

    def bootstrap(self) -> str:
        return ",".join(node.kafka for node in self.nodes)

    def request(self, method: str, path: str, body: object = None) -> Any:
        for node in self.nodes:
            node.check()
        return next(node for node in self.nodes if node.processes).request(method, path, body)

    def apply(self, files: dict[str, str]) -> None:
        self.request("POST", "/v1/apply", {"files": [{"file": name, "text": text} for name, text in files.items()]})

    def problems(self) -> list[dict[str, Any]]:
        return list(self.request("GET", "/v1/problems")["problems"])

    def lags(self) -> dict[str, int | None]:
        """Returns the lag of each step by the name of its group, or nothing while the coordinators cannot tell."""
        try:
            return {it["name"]: it.get("lag") for it in self.request("GET", "/v1/groups")}
        except Refused:
            return {}
