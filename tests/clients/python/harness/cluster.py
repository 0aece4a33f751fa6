"""Millrace nodes, which a driver reaches only as a user does: over HTTP, with Kafka's protocol and with commands."""

import json
import shutil
from collections.abc import Mapping
from typing import Any, Self

from .ports import free_address
from .processes import Process, Processes, end
from .waiting import until
from .web import request, send

# Tables of a node file by their names.
Tables = Mapping[str, Mapping[str, object]]

# For short-lived clusters that run many plugins at once.
PIPELINE_TABLES: Tables = {
    "plugins": {"memory": "4GiB"},
    # Fewer partitions than the default 50 make a new cluster cheaper.
    "config": {"offsets.topic.num.partitions": 6, "transaction.state.log.num.partitions": 6},
}


def toml(table: Mapping[str, object]) -> str:
    return "".join(f"{json.dumps(key)} = {json.dumps(value)}\n" for key, value in table.items())


class Node:
    """A node that keeps its addresses across restarts. Its files are `NAME.toml`, `NAME.log` and the folder `NAME`."""

    def __init__(self, processes: Processes, binary: str, name: str, node_id: int) -> None:
        self.processes = processes
        self.binary = binary
        self.name = name
        self.id = node_id
        self.kafka = free_address()
        self.http = free_address()
        self.data = processes.directory / name
        self.file = processes.directory / f"{name}.toml"
        self.log = processes.log(name)
        # None while the node is down.
        self.process: Process | None = None

    def configure(self, tables: Tables) -> None:
        own = {"node-id": self.id, "data-dir": str(self.data), "listen": self.kafka, "http": self.http}
        self.file.write_text(toml(own) + "".join(f"[{name}]\n{toml(table)}" for name, table in tables.items()))

    def clear(self) -> None:
        """Removes the log and the data of an earlier node with this name. Its compiled plugins stay."""
        self.log.unlink(missing_ok=True)
        for path in self.data.glob("*"):
            if not path.is_dir():
                path.unlink()
            elif path.name != "plugins":
                shutil.rmtree(path)

    def spawn(self) -> None:
        self.process = self.processes.start(self.name, [self.binary, "serve", "--config", str(self.file)])

    def kill(self) -> None:
        kill(self)

    def log_tail(self) -> str:
        return self.process.log_tail() if self.process else "it is down"

    def request(self, method: str, path: str, body: object = None, **options: Any) -> Any:
        return request(self.http, method, path, body, timeout=self.processes.patience, **options)


def kill(*nodes: Node) -> None:
    """Sends SIGKILL to all of these nodes at the same time. Some may be down already."""
    end(*[node.process for node in nodes if node.process])
    for node in nodes:
        node.process = None


class Cluster:
    """Nodes with the ids from 1 on, whose files begin with the name. As a context manager, it ends with the block."""

    def __init__(
        self, processes: Processes, binary: str, size: int, tables: Tables | None = None, name: str = "node"
    ) -> None:
        """Prepares an empty cluster, but does not start it. That is faster than deleting the topics of the last one."""
        self.processes = processes
        self.binary = binary
        self.name = name
        self.ids = range(1, size + 1)
        self.nodes = [Node(processes, binary, f"{name}-{node_id}", node_id) for node_id in self.ids]

        shared = dict(tables or {})
        replication = {"default.replication.factor": size, "min.insync.replicas": size // 2 + 1}
        shared["config"] = {**replication, **shared.get("config", {})}
        seeds = [free_address() for _ in self.ids]
        for node, seed in zip(self.nodes, seeds, strict=True):
            node.clear()
            node.configure(shared | ({"cluster": {"listen": seed, "seeds": seeds}} if size > 1 else {}))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        kill(*self.nodes)

    def node(self, node_id: int) -> Node:
        return self.nodes[self.ids.index(node_id)]

    def running(self) -> list[Node]:
        return [node for node in self.nodes if node.process]

    def bootstrap(self) -> str:
        return ",".join(node.kafka for node in self.nodes)

    def start(self, *node_ids: int) -> None:
        """Starts these nodes, or all that are down, and waits until they serve clients."""
        nodes = [self.node(it) for it in node_ids] or [node for node in self.nodes if not node.process]
        # A node becomes ready only together with a majority.
        for node in nodes:
            node.spawn()
        for node in nodes:
            self.await_ready(node)

    def await_ready(self, node: Node) -> None:
        def is_ready() -> bool:
            self.check_alive()
            try:
                send(node.http, "GET", "/ready")
            except OSError as error:
                raise ConnectionError(f"{error}\n{node.log_tail()}") from error
            return True

        until(f"the start of {node.name}", is_ready, pause=0.05, patience=self.processes.patience)

    def check_alive(self) -> None:
        """Fails if a node has ended by itself."""
        for node in self.nodes:
            if node.process:
                node.process.check_alive()

    def kill(self, *node_ids: int) -> None:
        """Kills these nodes or all. Fails if a node has ended by itself."""
        self.check_alive()
        kill(*map(self.node, node_ids or self.ids))

    def erase(self) -> None:
        """Kills all nodes, and removes their data directories."""
        self.kill()
        for node in self.nodes:
            shutil.rmtree(node.data)

    def cpu_seconds(self) -> float:
        return sum(node.process.cpu_seconds() for node in self.nodes if node.process)

    def command(self, *arguments: str) -> str:
        """Runs the command line against the first running node, and returns what it has printed."""
        return self.processes.run("commands", [self.binary, *arguments, "--broker", self.running()[0].http])

    def request(self, method: str, path: str, body: object = None, **options: Any) -> Any:
        """Asks the first running node. Fails if a node has ended by itself."""
        self.check_alive()
        return self.running()[0].request(method, path, body, **options)

    def apply(self, files: dict[str, str], **options: Any) -> None:
        """Applies the texts of topic files, which are given by their names. They may take away plugins."""
        body = {"files": [{"file": name, "text": text} for name, text in files.items()], "allow_removal": True}
        self.request("POST", "/v1/apply", body, **options)

    def problems(self) -> list[dict[str, Any]]:
        return list(self.request("GET", "/v1/problems")["problems"])
