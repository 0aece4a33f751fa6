"""Amazon's signatures as botocore computes them. It only signs: it has no session, and looks for no credentials."""

import contextlib
import hashlib
import json
import re
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlencode

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

FORM = {"Content-Type": "application/x-www-form-urlencoded"}


def send(address: str, method: str, path: str, body: bytes, headers: dict[str, str]) -> tuple[int, bytes]:
    with contextlib.closing(HTTPConnection(address, timeout=60)) as connection:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return response.status, response.read()


def temporary_key(minio: str, user: str, secret: str, prefix: str) -> dict[str, str]:
    """Returns the properties of a key that MinIO has issued for one prefix of the bucket `lake`."""
    statements = [
        {"Effect": "Allow", "Action": "s3:*", "Resource": f"arn:aws:s3:::lake/{prefix}/*"},
        {
            "Effect": "Allow",
            "Action": "s3:ListBucket",
            "Resource": "arn:aws:s3:::lake",
            "Condition": {"StringLike": {"s3:prefix": f"{prefix}/*"}},
        },
    ]
    policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
    body = urlencode({"Action": "AssumeRole", "Version": "2011-06-15", "Policy": policy}).encode()
    request = AWSRequest("POST", f"http://{minio}/", FORM, body)
    SigV4Auth(Credentials(user, secret), "sts", "us-east-1").add_auth(request)
    status, answer = send(minio, "POST", "/", body, dict(request.headers))
    assert status == 200, answer
    found = dict(re.findall(r"<(\w+)>([^<]+)", answer.decode()))
    return {
        "s3.access-key-id": found["AccessKeyId"],
        "s3.secret-access-key": found["SecretAccessKey"],
        "s3.session-token": found["SessionToken"],
    }


def gateway(catalog: str, secret: str, service: str, region: str) -> int:
    """Starts a server that passes only requests with the right signature on to a catalog. Returns its port."""
    signer = SigV4Auth(Credentials("unused", secret), service, region)

    class Handler(BaseHTTPRequestHandler):
        def is_signed(self, body: bytes) -> bool:
            fields = dict(re.findall(r"(\w+)=([^,]+)", self.headers["Authorization"]))
            headers = {name: self.headers[name] for name in fields["SignedHeaders"].split(";")}
            request = AWSRequest(self.command, f"http://{headers['host']}{self.path}", headers, body)
            request.context["timestamp"] = headers["x-amz-date"]
            signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
            expected = (signature, hashlib.sha256(body).hexdigest())
            return (fields["Signature"], headers["x-amz-content-sha256"]) == expected

        def do_GET(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, answer = 403, b'{"message": "The signature does not match"}'
            if self.is_signed(body):
                login = {"Authorization": self.headers.get("Original-Authorization", "")}
                status, answer = send(catalog, self.command, self.path, body, login)
            self.send_response_only(status)
            self.end_headers()
            self.wfile.write(answer)

        do_POST = do_GET

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port
