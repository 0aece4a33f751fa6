"""Amazon's signatures as botocore computes them. It only signs: it has no session, and looks for no credentials."""

import hashlib
import json
import re
from http import HTTPStatus
from urllib.parse import urlencode

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from harness.proxy import Exchange, Proxy
from harness.web import send

FORM = {"Content-Type": "application/x-www-form-urlencoded"}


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
    answer = send(minio, "POST", "/", body, dict(request.headers), accepted=[200]).body
    found = dict(re.findall(r"<(\w+)>([^<]+)", answer.decode()))
    return {
        "s3.access-key-id": found["AccessKeyId"],
        "s3.secret-access-key": found["SecretAccessKey"],
        "s3.session-token": found["SessionToken"],
    }


class Gateway(Proxy):
    """Passes only requests with the right signature on to a catalog."""

    def __init__(self, catalog: str, signer: SigV4Auth) -> None:
        self.signer = signer
        super().__init__(catalog)

    def is_signed(self, exchange: Exchange, body: bytes) -> bool:
        fields = dict(re.findall(r"(\w+)=([^,]+)", exchange.headers["authorization"]))
        headers = {name: exchange.headers[name] for name in fields["SignedHeaders"].split(";")}
        request = AWSRequest(exchange.method, f"http://{headers['host']}{exchange.target}", headers, body)
        request.context["timestamp"] = headers["x-amz-date"]
        signed_text = self.signer.string_to_sign(request, self.signer.canonical_request(request))
        expected = (self.signer.signature(signed_text, request), hashlib.sha256(body).hexdigest())
        return (fields["Signature"], headers["x-amz-content-sha256"]) == expected

    def handle(self, exchange: Exchange) -> None:
        body = exchange.read_body()
        if self.is_signed(exchange, body):
            login = exchange.headers.get("original-authorization", "")
            exchange.forward_with({"Host": self.upstream, "Authorization": login}, body)
        else:
            exchange.answer(HTTPStatus.FORBIDDEN, b'{"message": "The signature does not match"}')


def gateway(catalog: str, secret: str, service: str, region: str) -> int:
    """Starts a gateway in front of a catalog, and returns its port."""
    return Gateway(catalog, SigV4Auth(Credentials("unused", secret), service, region)).port
