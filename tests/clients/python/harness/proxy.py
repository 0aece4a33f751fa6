"""A proxy for HTTP/1.1 on loopback, whose subclasses watch, delay, change or answer requests.

By itself, it reads only the heads of requests. Bodies and responses pass through splice(2), so Python never copies
them, and a proxy can stand in a measurement.
"""

import contextlib
import fcntl
import os
import socket
import threading
from dataclasses import dataclass
from http import HTTPStatus
from typing import Self

from .ports import LOCALHOST

PIPE_BYTES = 1 << 20
UNTIL_CLOSED = 1 << 62


def copy(source: socket.socket, target: socket.socket, count: int) -> None:
    """Copies that many bytes, or fewer if the source ends."""
    outlet, inlet = os.pipe()
    try:
        # The kernel refuses large pipes to a user who has many. A small one is only slower.
        with contextlib.suppress(PermissionError):
            fcntl.fcntl(inlet, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        while count and (held := os.splice(source.fileno(), inlet, min(count, PIPE_BYTES))):
            count -= held
            while held:
                held -= os.splice(outlet, target.fileno(), held)
    finally:
        os.close(outlet)
        os.close(inlet)


def read_head(client: socket.socket) -> bytes:
    """Returns the head of the next request without reading beyond it, or nothing if the client has left."""
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        seen = client.recv(8192, socket.MSG_PEEK)
        if not seen:
            return b""
        end = (head + seen).find(b"\r\n\r\n")
        head += client.recv(len(seen) if end < 0 else end + 4 - len(head))
    return head


def hang_up(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


@dataclass(frozen=True)
class Exchange:
    """A request whose head has arrived, and the connections on both sides of the proxy."""

    head: bytes
    method: str
    target: str
    # The names are in lower case.
    headers: dict[str, str]
    client: socket.socket
    server: socket.socket

    @classmethod
    def parse(cls, head: bytes, client: socket.socket, server: socket.socket) -> Self:
        first, *lines = head.decode("latin-1").removesuffix("\r\n\r\n").split("\r\n")
        method, target, _ = first.split(" ", 2)
        fields = (line.partition(":") for line in lines)
        headers = {name.lower(): value.strip() for name, _, value in fields}
        assert "transfer-encoding" not in headers, "the proxy needs the length of each request"
        return cls(head, method, target, headers, client, server)

    def body_length(self) -> int:
        return int(self.headers.get("content-length", 0))

    def forward(self) -> None:
        """Passes the request on as it is. Its body must be unread."""
        self.server.sendall(self.head)
        if length := self.body_length():
            copy(self.client, self.server, length)

    def read_body(self) -> bytes:
        """Takes the body from the client. The caller must then call `forward_with` or `answer`."""
        length = self.body_length()
        return self.client.recv(length, socket.MSG_WAITALL) if length else b""

    def forward_with(self, headers: dict[str, str], body: bytes) -> None:
        """Passes the request on with only these headers, and with this body."""
        self.server.sendall(message(f"{self.method} {self.target} HTTP/1.1", headers, body))

    def answer(self, status: HTTPStatus, body: bytes) -> None:
        """Answers in place of the server."""
        self.client.sendall(message(f"HTTP/1.1 {status.value} {status.phrase}", {}, body))


def message(first_line: str, headers: dict[str, str], body: bytes) -> bytes:
    fields = [f"{name}: {value}" for name, value in headers.items()]
    lines = [first_line, *fields, f"Content-Length: {len(body)}", "", ""]
    return "\r\n".join(lines).encode("latin-1") + body


class Proxy:
    """Serves until the driver ends, with threads for each connection. A subclass calls `__init__` last."""

    def __init__(self, upstream: str) -> None:
        """Starts a proxy in front of the server with this address."""
        self.upstream = upstream
        self.listener = socket.create_server((LOCALHOST, 0), backlog=1024)
        self.port: int = self.listener.getsockname()[1]
        self.address = f"{LOCALHOST}:{self.port}"
        threading.Thread(target=self.accept, daemon=True).start()

    def handle(self, exchange: Exchange) -> None:
        """Decides what happens to a request. The response of the server returns to the client unchanged."""
        exchange.forward()

    def accept(self) -> None:
        while True:
            threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        host, port = self.upstream.split(":")
        with contextlib.suppress(OSError), client, socket.create_connection((host, int(port))) as server:
            for connection in (client, server):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            responses = threading.Thread(target=self.respond, args=(server, client), daemon=True)
            responses.start()
            try:
                while head := read_head(client):
                    self.handle(Exchange.parse(head, client, server))
            finally:
                hang_up(server)
                responses.join()

    @staticmethod
    def respond(server: socket.socket, client: socket.socket) -> None:
        with contextlib.suppress(OSError):
            copy(server, client, UNTIL_CLOSED)
        hang_up(client)
