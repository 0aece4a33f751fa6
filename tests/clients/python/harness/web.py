"""Sends HTTP requests. An address is `HOST:PORT`, and each request has its own connection."""

import contextlib
import json
from collections.abc import Container
from http.client import HTTPConnection
from typing import Any, NamedTuple

from .waiting import PATIENCE

SUCCESS = range(200, 300)


class Refused(ConnectionError):
    """A server has answered a request with an error. `answer` is the decoded body."""

    def __init__(self, message: object, answer: Any = None) -> None:
        super().__init__(message)
        self.answer = answer


class Response(NamedTuple):
    status: int
    content_type: str
    body: bytes

    def decoded(self) -> Any:
        """Returns the value of a JSON body, and the text of any other."""
        if self.body and "json" in self.content_type:
            return json.loads(self.body)
        return self.body.decode(errors="replace")


def send(
    address: str,
    method: str,
    path: str,
    body: bytes | None = None,
    headers: dict[str, str] | None = None,
    *,
    timeout: float = 60,
    accepted: Container[int] = SUCCESS,
) -> Response:
    """Raises Refused unless the status of the response is accepted."""
    with contextlib.closing(HTTPConnection(address, timeout=timeout)) as connection:
        connection.request(method, path, body, headers or {})
        reply = connection.getresponse()
        response = Response(reply.status, reply.getheader("Content-Type", ""), reply.read())
    if response.status not in accepted:
        text = response.body.decode(errors="replace")
        raise Refused(f"{method} {path} got {response.status}: {text}", response.decoded())
    return response


def request(
    address: str,
    method: str,
    path: str,
    body: object = None,
    *,
    timeout: float = PATIENCE,
    accepted: Container[int] = SUCCESS,
) -> Any:
    """Sends the body as JSON, and returns the decoded answer. Raises Refused unless its status is accepted."""
    encoded = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json"}
    return send(address, method, path, encoded, headers, timeout=timeout, accepted=accepted).decoded()
