"""How each kind of broker is configured and started.

Node N, counted from 0, has the port P + N for clients, and those 1,000 and 2,000 above it for other purposes.
"""

import json
import shlex
import subprocess
import time
from collections.abc import Mapping
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from .broker import Broker
from .programs import KAFKA, Failure


def request(address: str, method: str, path: str, body: object = None) -> Any:
    """Sends JSON to an HTTP port, and returns the JSON of the answer, if it has any."""
    deadline = time.monotonic() + 300
    while True:
        with closing(HTTPConnection(address, timeout=300)) as http:
            http.request(method, path, json.dumps(body) if body else None, {"Content-Type": "application/json"})
            answer = http.getresponse()
            text = answer.read().decode(errors="replace")
        if answer.status < 300:
            return json.loads(text or "null")
        # 503 means that the node is not ready yet.
        if answer.status != 503 or time.monotonic() > deadline:
            raise Failure(f"{method} {path} is refused with {answer.status}: {text[:300]}")
        time.sleep(0.1)


def deploy(address: str, name: str, plugin: str, settings: Mapping[str, object]) -> None:
    config = {"connector.class": plugin} | {key: str(value) for key, value in settings.items()}
    request(address, "PUT", f"/connectors/{name}/config", config)


def from_command(name: str, port: int, directory: Path, command: str) -> Broker:
    """Returns the broker that a command with `{port}` and `{dir}` starts."""
    words = [word.replace("{port}", str(port)).replace("{dir}", str(directory)) for word in shlex.split(command)]
    # A relative path must be resolved before the working directory changes.
    program = Path(words[0]).resolve() if "/" in words[0] else words[0]
    return Broker(name, [port], directory, [[program, *words[1:]]])


class Kafka(Broker):
    def __init__(self, name: str, port: int, directory: Path, nodes: int) -> None:
        ports = [port + above + node for above in (0, 1000) for node in range(nodes)]
        commands = [[KAFKA, "run", node + 1, "--scratch", directory] for node in range(nodes)]
        super().__init__(name, ports, directory, commands)

    def format(self) -> None:
        super().format()
        command = [KAFKA, "format", len(self.commands), "--port", self.ports[0], "--scratch", self.dir]
        subprocess.run(list(map(str, command)), check=True, stdout=subprocess.DEVNULL)

    def configure(self, settings: Mapping[str, int]) -> None:
        # Kafka otherwise applies no retention in its first 30 s.
        settings = {"log.initial.task.delay.ms": 1000, **settings}
        for file in self.dir.glob("kafka/node*/server.properties"):
            file.write_text(file.read_text() + "".join(f"{key}={value}\n" for key, value in settings.items()))

    def partition_dirs(self) -> list[Path]:
        return list(filter(Path.is_dir, self.dir.glob("kafka/node*/data/*")))


class Millrace(Broker):
    def __init__(self, name: str, port: int, directory: Path, nodes: int, binary: Path) -> None:
        ports = [port + above + node for above in (0, 1000, 2000) for node in range(nodes)]
        commands = [[binary, "serve", "--config", directory / f"node-{node}.toml"] for node in range(nodes)]
        super().__init__(name, ports, directory, commands)
        self.binary = binary

    def format(self) -> None:
        super().format()
        for node in range(len(self.commands)):
            (self.dir / f"node-{node}.toml").write_text(self.node_file(node))

    def configure(self, settings: Mapping[str, int]) -> None:
        # The table `config` is the last one of a node file.
        for file in self.dir.glob("node-*.toml"):
            file.write_text(file.read_text() + "".join(f'"{key}" = {value}\n' for key, value in settings.items()))

    def partition_dirs(self) -> list[Path]:
        return list(filter(Path.is_dir, self.dir.glob("data-*/*")))

    def address(self, above: int) -> str:
        return f"127.0.0.1:{self.ports[0] + above}"

    def gauge(self, name: str) -> float:
        """Returns a metric of the first node that has no labels."""
        with closing(HTTPConnection(self.address(1000), timeout=300)) as http:
            http.request("GET", "/metrics")
            lines = http.getresponse().read().decode().splitlines()
        values = [line.split()[1] for line in lines if line.startswith(f"{name} ")]
        if not values:
            raise Failure(f"{self.name} does not have the metric {name}")
        return float(values[0])

    def node_file(self, node: int) -> str:
        text = f'node-id = {node + 1}\ndata-dir = "data-{node}"\n'
        text += f'listen = "{self.address(node)}"\nhttp = "{self.address(1000 + node)}"\n'
        if len(self.commands) > 1:
            seeds = [self.address(2000 + seed) for seed in range(len(self.commands))]
            text += f'[cluster]\nlisten = "{seeds[node]}"\nseeds = {json.dumps(seeds)}\n'
        # As for Kafka, deleted topics leave the disk after a second, so that no workload pays for the one before it.
        return text + '[config]\n"log.segment.delete.delay.ms" = 1000\n'

    def write_topic_file(self, text: str) -> Path:
        file = self.dir / "topics/topic.toml"
        file.parent.mkdir(exist_ok=True)
        file.write_text(text)
        return file

    def start_with(self, topic_file: str) -> None:
        """Lets the first start apply a topic file."""
        self.write_topic_file(topic_file)
        (self.dir / "node-0.toml").write_text('topics = "topics"\n' + self.node_file(0))

    def apply(self, topic_file: str) -> None:
        """Applies a topic file, and waits until its plugins are compiled."""
        self.submit(topic_file)
        self.settle()

    def submit(self, topic_file: str) -> None:
        """Applies a topic file."""
        self.submit_files(self.write_topic_file(topic_file))

    def submit_files(self, path: Path) -> None:
        """Applies a file, or all files of a directory."""
        command = [str(self.binary), "apply", "--allow-removal", str(path), "--broker", self.address(1000)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
        if done.returncode != 0:
            raise Failure(f"millrace apply: {done.stderr.strip()[-300:]}")

    def deploy(self, name: str, plugin: str, settings: Mapping[str, object]) -> None:
        """Creates a connector through Kafka Connect's REST API."""
        deploy(self.address(1000), name, plugin, settings)
