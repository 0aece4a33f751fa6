"""A standalone worker of Kafka Connect."""

import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from . import linux
from .broker import Broker
from .products import request
from .programs import HERE, Failure

CLIENTS = HERE.parents[2] / "tests/clients"


@contextmanager
def worker(kafka: Broker, class_path: str, further: Mapping[str, object]) -> Iterator[tuple[str, int]]:
    """Runs a worker with these further settings. Yields its address and its process id."""
    port, file = kafka.ports[0] + 2000, kafka.dir / "worker.properties"
    settings = {
        "bootstrap.servers": f"127.0.0.1:{kafka.ports[0]}",
        "listeners": f"http://127.0.0.1:{port}",
        "key.converter": "org.apache.kafka.connect.converters.ByteArrayConverter",
        "value.converter": "org.apache.kafka.connect.converters.ByteArrayConverter",
        "offset.storage.file.filename": kafka.dir / "worker.offsets",
        **further,
    }
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    # The heap and the collector are those of connect-standalone.sh.
    options = ["-Xms256m", "-Xmx2g", "-XX:+UseG1GC", f"-Dlog4j2.configurationFile={CLIENTS / 'java/log4j2.yaml'}"]
    options += [f"-Djava.io.tmpdir={kafka.dir}", "-cp", class_path]
    command = ["java", *options, "org.apache.kafka.connect.cli.ConnectStandalone", str(file)]
    with (kafka.dir / "worker.log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            deadline = time.monotonic() + 300
            while not (linux.owns_port([process.pid], port) and is_healthy(f"127.0.0.1:{port}")):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise Failure(f"the worker did not start: {Path(log.name).read_text()[-500:]}")
                time.sleep(0.5)
            yield f"127.0.0.1:{port}", process.pid
        finally:
            process.kill()


def is_healthy(address: str) -> bool:
    try:
        return bool(request(address, "GET", "/health"))
    except Failure:
        return False
