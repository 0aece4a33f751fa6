"""Finds free ports on loopback."""

import os
import socket
from collections import deque

LOCALHOST = "127.0.0.1"
# Each process has its own loopback address, so no other test takes the ports of a node while it is down.
HOST = socket.inet_ntoa((127 << 24 | 1 << 23 | os.getpid()).to_bytes(4))

# The kernel can offer a port again until its server has bound it, and whenever that server is down.
_recent_ports: deque[int] = deque(maxlen=1000)


def free_port(host: str = HOST) -> int:
    while True:
        with socket.create_server((host, 0)) as probe:
            port: int = probe.getsockname()[1]
        if port not in _recent_ports:
            _recent_ports.append(port)
            return port


def free_address(host: str = HOST) -> str:
    return f"{host}:{free_port(host)}"
