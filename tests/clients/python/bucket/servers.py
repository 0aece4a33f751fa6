"""Starts MinIO or Azurite on loopback, with an empty bucket, behind the proxy."""

import base64
import hashlib
import hmac
import os
import re
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from email.utils import formatdate

from harness.ports import LOCALHOST, free_address, free_port
from harness.processes import Process, Processes, program
from harness.proxy import Exchange, Proxy
from harness.web import send
from programs import until

USER, SECRET = "dummy", "dummy-secret"
BUCKET_KEY = "0123456789abcdef0123456789abcdef"
DELAYS = {"PUT": 0.1, "GET": 0.03}
FOLDER = re.compile(r"/(head|parts|packs|points|images|plugins|probes)\b")


class DelayingProxy(Proxy):
    """Delays and counts the requests to a store."""

    def __init__(self, store: str) -> None:
        self.lock = threading.Lock()
        self.counts: Counter[tuple[str, str]] = Counter()
        super().__init__(store)

    def requests(self) -> Counter[tuple[str, str]]:
        """Returns the number of requests so far, by their method and the folder of their key."""
        with self.lock:
            return self.counts.copy()

    def handle(self, exchange: Exchange) -> None:
        folder = FOLDER.search(exchange.target)
        with self.lock:
            self.counts[exchange.method, folder[1] if folder else "other"] += 1
        time.sleep(DELAYS.get(exchange.method, 0))
        exchange.forward()


@dataclass(frozen=True)
class Store:
    process: Process
    proxy: DelayingProxy
    settings: dict[str, str]

    def table(self, prefix: str, more: dict[str, str] | None = None) -> dict[str, str]:
        """Returns the table `[bucket]` of a cluster that keeps its objects below this prefix."""
        return self.settings | {"url": f"{self.settings['url']}/{prefix}", "key": BUCKET_KEY} | (more or {})


def s3(address: str, method: str, path: str, body: bytes | None = None) -> bytes:
    """Sends a request with version 4 of AWS's signature."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = f"{now[:8]}/us-east-1/s3/aws4_request"
    headers = {"host": address, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
    names, lines = ";".join(headers), "".join(f"{name}:{value}\n" for name, value in headers.items())
    request = hashlib.sha256(f"{method}\n{path}\n\n{lines}\n{names}\nUNSIGNED-PAYLOAD".encode()).hexdigest()
    signature = f"AWS4{SECRET}".encode()
    for text in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{request}"]:
        signature = hmac.digest(signature, text.encode(), "sha256")
    proof = f"AWS4-HMAC-SHA256 Credential={USER}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
    return send(address, method, path, body, headers | {"authorization": proof}).body


def minio(processes: Processes, niceness: int = 0) -> Store:
    address = free_address(LOCALHOST)
    command = [program("MILLRACE_MINIO", "minio"), "server", "--quiet", "--address", address, "minio"]
    off = dict.fromkeys(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"], "off")
    command = ["nice", "-n", str(niceness), *command]
    process = processes.start("minio", command, {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": SECRET} | off)
    until("MinIO", lambda: s3(address, "PUT", "/bucket") == b"")
    proxy = DelayingProxy(address)
    settings = {"url": "s3://bucket", "endpoint": f"http://{proxy.address}", "region": "us-east-1"}
    return Store(process, proxy, settings | {"access-key-id": USER, "secret-access-key": SECRET})


def create_container(address: str) -> bytes:
    headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
    lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
    request = "PUT" + "\n" * 12 + f"{lines}/{USER}/{USER}/bucket\nrestype:container"
    signature = base64.b64encode(hmac.digest(SECRET.encode(), request.encode(), "sha256")).decode()
    headers["authorization"] = f"SharedKey {USER}:{signature}"
    return send(address, "PUT", f"/{USER}/bucket?restype=container", headers=headers).body


def azurite(processes: Processes) -> Store:
    port = free_port(LOCALHOST)
    address = f"{LOCALHOST}:{port}"
    key = base64.b64encode(SECRET.encode()).decode()
    flags = f"--blobHost {LOCALHOST} --blobPort {port} --location azurite --silent --disableTelemetry"
    command = [program("MILLRACE_AZURITE", "azurite-blob"), *flags.split(), "--skipApiVersionCheck"]
    (processes.directory / "azurite").mkdir()
    process = processes.start("azurite", command, {"AZURITE_ACCOUNTS": f"{USER}:{key}"})
    until("Azurite", lambda: create_container(address) == b"")
    proxy = DelayingProxy(address)
    settings = {"url": "az://bucket", "endpoint": f"http://{proxy.address}/{USER}"}
    return Store(process, proxy, settings | {"account": USER, "account-key": key})


def read_limit(store: Store) -> float:
    """Returns the MB/s at which MinIO and the proxy serve objects of 2 MiB to 16 readers that do nothing else."""
    size, count, path = 2 << 20, 128, "/bucket/limit"
    s3(store.proxy.address, "PUT", path, os.urandom(size))
    began = time.monotonic()
    with ThreadPoolExecutor(16) as readers:
        assert set(readers.map(lambda _: len(s3(store.proxy.address, "GET", path)), range(count))) == {size}
    return size * count / 1e6 / (time.monotonic() - began)
