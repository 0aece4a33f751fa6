"""Sets up what the page expects: three secured Kafka brokers with Connect and a registry, and three Millrace nodes."""

import re
import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import harness.cluster
from harness.ports import LOCALHOST, free_address, free_port
from harness.processes import Processes
from harness.waiting import until
from harness.web import send

# The seconds between two checks of a condition. Some checks start a program or count all records.
PAUSE = 0.5
USERS = ["kafka", "shop", "billing", "intern"]
STORE_PASSWORD = "store-secret"
JVM = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData -Xmx384m"
PROGRAMS = {
    "kafka-storage.sh": "kafka.tools.StorageTool",
    "kafka-server-start.sh": "kafka.Kafka",
    "kafka-acls.sh": "org.apache.kafka.tools.AclCommand",
    "kafka-get-offsets.sh": "org.apache.kafka.tools.GetOffsetShell",
    "connect-distributed.sh": "org.apache.kafka.connect.cli.ConnectDistributed",
}


@dataclass(frozen=True)
class Cluster:
    """What a client must know of a cluster."""

    name: str
    bootstrap: str
    authority: Path

    def config(self, user: str) -> dict[str, Any]:
        return {
            "bootstrap.servers": self.bootstrap,
            "broker.address.family": "v4",
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.authority),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": user,
            "sasl.password": f"{user}-secret",
            "log_level": 2,
        }


def install(processes: Processes, name: str, command: str) -> None:
    """Puts a command on the path."""
    script = processes.directory / "bin" / name
    script.parent.mkdir(exist_ok=True)
    script.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    script.chmod(0o755)


def write_properties(path: Path, properties: dict[str, object]) -> None:
    path.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))


def login(directory: Path) -> dict[str, object]:
    """Returns the settings with which Java's clients log in as Kafka's super user."""
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    return {
        "security.protocol": "SASL_SSL",
        "ssl.truststore.location": directory / "kafka-files/truststore.jks",
        "ssl.truststore.password": STORE_PASSWORD,
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.jaas.config": f'{module} required username="kafka" password="kafka-secret";',
    }


def make_stores(processes: Processes) -> None:
    (processes.directory / "kafka-files").mkdir()
    for arguments in [
        f"-genkeypair -keystore keystore.jks -keyalg EC -keypass {STORE_PASSWORD} -dname CN=k -ext san=dns:localhost",
        "-exportcert -keystore keystore.jks -rfc -file kafka.pem",
        "-importcert -keystore kafka-files/truststore.jks -noprompt -file kafka.pem",
    ]:
        store = ["-alias", "kafka", "-storetype", "JKS", "-storepass", STORE_PASSWORD]
        processes.run("keytool", ["keytool", *arguments.split(), *store])


def start_kafka(processes: Processes, class_path: str) -> Cluster:
    directory = processes.directory
    ports = [free_port(LOCALHOST) for _ in range(6)]
    log = shlex.quote(f"-Dlog4j2.configurationFile={Path(__file__).parents[2]}/java/log4j2.yaml")
    for name, main in PROGRAMS.items():
        install(processes, name, f"java {JVM} {log} -cp {shlex.quote(class_path)} {main}")
    make_stores(processes)
    client = login(directory)
    plain = "org.apache.kafka.common.security.plain.PlainLoginModule"
    for node in (1, 2, 3):
        port, controller = ports[node - 1], ports[node + 2]
        server = {
            "process.roles": "broker,controller",
            "node.id": node,
            "log.dirs": directory / f"kafka-{node}",
            "controller.quorum.voters": ",".join(f"{at}@localhost:{ports[at + 2]}" for at in (1, 2, 3)),
            "listeners": f"SASL_SSL://localhost:{port},CONTROLLER://localhost:{controller}",
            "listener.security.protocol.map": "SASL_SSL:SASL_SSL,CONTROLLER:SASL_SSL",
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "SASL_SSL",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": client["sasl.jaas.config"],
            "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.controller.sasl.enabled.mechanisms": "PLAIN",
            "listener.name.controller.plain.sasl.jaas.config": (
                f'{plain} required username="kafka" password="kafka-secret" user_kafka="kafka-secret";'
            ),
            "ssl.keystore.location": directory / "keystore.jks",
            "ssl.keystore.password": STORE_PASSWORD,
            "ssl.truststore.location": client["ssl.truststore.location"],
            "ssl.truststore.password": STORE_PASSWORD,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:kafka",
            "default.replication.factor": 3,
            "min.insync.replicas": 2,
            "offsets.topic.num.partitions": 3,
            "transaction.state.log.num.partitions": 3,
            "log.cleaner.dedupe.buffer.size": 8 << 20,
            "log.cleaner.backoff.ms": 1000,
            # All JVMs may share two cores.
            "broker.session.timeout.ms": 60_000,
            "controller.quorum.fetch.timeout.ms": 15_000,
            "initial.broker.registration.timeout.ms": 240_000,
        }
        write_properties(directory / f"kafka-{node}.properties", server)
        users = [f"--add-scram=SCRAM-SHA-512=[name={user},password={user}-secret]" for user in USERS]
        storage = ["format", "-t", "bWlsbHJhY2UtcmVmZXJlZQ", "-c", f"kafka-{node}.properties", *users]
        processes.run("format", [f"{directory}/bin/kafka-storage.sh", *storage])
    for node in (1, 2, 3):
        processes.start(f"kafka-{node}", ["kafka-server-start.sh", f"kafka-{node}.properties"])
    bootstrap = ",".join(f"localhost:{port}" for port in ports[:3])
    write_properties(directory / "kafka-files/client.properties", {"bootstrap.servers": bootstrap, **client})
    return Cluster("Kafka", bootstrap, directory / "kafka.pem")


def start_connect(processes: Processes, kafka: Cluster) -> str:
    """Starts a worker of Kafka Connect, and returns its URL."""
    address = free_address(LOCALHOST)
    url = f"http://{address}"
    client = login(processes.directory)
    converter = "org.apache.kafka.connect.storage.StringConverter"
    worker = {
        "bootstrap.servers": kafka.bootstrap,
        "listeners": url,
        "group.id": "connect-cluster",
        "key.converter": converter,
        "value.converter": converter,
        "config.storage.topic": "connect-configs",
        "offset.storage.topic": "connect-offsets",
        "status.storage.topic": "connect-status",
        "offset.storage.partitions": 1,
        "status.storage.partitions": 1,
        "offset.flush.interval.ms": 2000,
        "plugin.discovery": "service_load",
        **{prefix + key: value for prefix in ("", "producer.", "consumer.", "admin.") for key, value in client.items()},
    }
    write_properties(processes.directory / "connect.properties", worker)
    processes.start("connect", ["connect-distributed.sh", "connect.properties"])
    until("Kafka Connect", lambda: send(address, "GET", "/health"), PAUSE)
    return url


def start_registry(processes: Processes) -> str:
    """Starts a Millrace that stands in for Confluent's registry, and returns its URL."""
    registry = harness.cluster.Cluster(processes, "millrace", 1, name="registry")
    registry.start()
    until("the registry", lambda: send(registry.node(1).http, "GET", "/subjects"), PAUSE)
    return f"http://{registry.node(1).http}"


def start_millrace(processes: Processes) -> Cluster:
    """Follows "Secure a cluster", with free ports."""
    processes.run("init", ["millrace", "security", "init", "localhost", "localhost", "localhost"])
    secure = processes.directory / "secure"
    defaults = [str(first + node) for first in (9092, 8092, 9192) for node in range(3)]
    ports = {default: free_port(LOCALHOST) for default in defaults}
    for path in [*secure.glob("node-*/node.toml"), secure / "admin.properties", secure / "admin.librdkafka.conf"]:
        path.write_text(re.sub(r"(?<=:)\d{4}\b", lambda found: str(ports[found[0]]), path.read_text()))
    for node in (1, 2, 3):
        processes.start(f"millrace-{node}", ["millrace", "serve", "--config", f"secure/node-{node}/node.toml"])
    status = ["millrace", "cluster", "status", "--json", "--command-config", "secure/admin.properties"]
    until("the administrator", lambda: processes.exit_code("status", status) == 0, PAUSE)
    return Cluster("Millrace", ",".join(f"localhost:{ports[it]}" for it in defaults[:3]), secure / "ca.pem")
