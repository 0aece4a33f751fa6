"""Writes and reads values in Confluent's wire format with fastavro and protobuf. Writes generated code to the current directory.

    formats.py write FORMAT               prints the values as JSON, each with its bytes
    formats.py read FORMAT BYTES          fails unless the lists of bytes are these values
    formats.py register FORMAT COMMAND    runs a command, in which URL stands for a registry that has the schemas
"""

import datetime
import decimal
import http.server
import io
import json
import pathlib
import subprocess
import sys
import threading

import fastavro
from grpc_tools import protoc

DECIMAL = {"logicalType": "decimal", "precision": 20, "scale": 3}
FIELDS = {
    "id": "long",
    "count": "int",
    "paid": "boolean",
    "ratio": "float",
    "weight": "double",
    "note": ["null", "string"],
    "raw": "bytes",
    "total": {"type": "bytes", **DECIMAL},
    "tax": {"type": "fixed", "name": "Tax", "size": 9, **DECIMAL},
    "created": {"type": "long", "logicalType": "timestamp-millis"},
    "items": {"type": "array", "items": {"type": "map", "values": ["int", "Country"]}},
}
COUNTRY = {"type": "enum", "name": "Country", "symbols": ["DE", "FR"]}
ORDER = {"type": "record", "name": "Order", "fields": [{"name": name, "type": it} for name, it in FIELDS.items()]}
MONEY_PROTO = 'syntax = "proto3"; message Money { sint64 cents = 1; }'
ORDER_PROTO = """syntax = "proto3"; package shop; import "money.proto"; import "google/protobuf/timestamp.proto";
message Cart {}
message Order {
  enum State { NEW = 0; PAID = 1; }
  message Item {
    int64 item_id = 1; Money price = 2; repeated string tags = 3; map<string, double> sizes = 4; bytes raw = 5; State state = 6;
    optional bool gift = 7; google.protobuf.Timestamp created = 8; oneof place { string shelf = 9; int32 box = 10; }
  }
}"""
SCHEMAS = {
    "avro": ("AVRO", json.dumps(ORDER), "Country", json.dumps(COUNTRY)),
    "protobuf": ("PROTOBUF", ORDER_PROTO, "money.proto", MONEY_PROTO),
}
HEADER = bytes([0, 0, 0, 1, 7])
CREATED = datetime.datetime(2026, 1, 1, tzinfo=datetime.timezone.utc)


def avro():
    """Returns pairs of JSON and a value, and the functions that write and read a value."""
    named = {}
    fastavro.parse_schema(COUNTRY, named)
    schema = fastavro.parse_schema(ORDER, named)
    first = {"id": -(2**63), "count": 2**31 - 1, "paid": True, "ratio": 1.5, "weight": 0.1 + 0.2, "note": 'é"😀', "raw": "AP8="}
    first |= {"total": "-12345678901234567.890", "tax": "-0.001", "created": 1767225600000, "items": [{"a": 1, "b": "FR"}, {}]}
    second = first | {"note": None, "total": "0.128", "tax": "0.000", "items": []}

    def native(it):
        return it | {"raw": b"\0\xff", "total": decimal.Decimal(it["total"]), "tax": decimal.Decimal(it["tax"]), "created": CREATED}

    def write(value):
        out = io.BytesIO()
        fastavro.schemaless_writer(out, schema, value)
        return out.getvalue()

    return [(it, native(it)) for it in (first, second)], write, lambda data: fastavro.schemaless_reader(io.BytesIO(data), schema)


def protobuf():
    pathlib.Path("money.proto").write_text(MONEY_PROTO)
    pathlib.Path("order.proto").write_text(ORDER_PROTO)
    known = pathlib.Path(protoc.__file__).parent / "_proto"
    assert protoc.main(["protoc", "-I.", f"-I{known}", "--python_out=.", "money.proto", "order.proto"]) == 0
    sys.path.append(".")
    from order_pb2 import Order

    empty = {"item_id": 0, "price": None, "tags": [], "sizes": {}, "raw": "", "state": "NEW", "gift": None, "created": None}
    empty |= {"shelf": None, "box": None}
    plain = {"item_id": 2**63 - 1, "price": {"cents": -250}, "tags": ["é", ""], "sizes": {"w": 0.1 + 0.2}, "state": "PAID", "gift": False, "box": 0}
    full = empty | plain | {"raw": "AP8=", "created": "2026-01-01T00:00:00Z"}
    # The message indexes are 1 and 0.
    indexes = bytes([4, 2, 0])

    def read(data):
        assert data.startswith(indexes), data
        return Order.Item.FromString(data[3:])

    values = [(full, Order.Item(**plain, raw=b"\0\xff", created=CREATED)), (empty, Order.Item())]
    return values, lambda value: indexes + value.SerializeToString(), read


def register(name, command):
    kind, text, used, used_text = SCHEMAS[name]
    schema = {"id": 263, "schemaType": kind, "schema": text, "references": [{"name": used, "subject": "used", "version": 1}]}
    answers = {f"{name}-value/versions": [1], f"{name}-value/versions/1": schema, "used/versions/1": {"id": 1, "schema": used_text}}

    class Registry(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(answers[self.path.removeprefix("/subjects/")]).encode())

    server = http.server.HTTPServer(("127.0.0.1", 0), Registry)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    subprocess.run([f"http://127.0.0.1:{server.server_port}" if word == "URL" else word for word in command], check=True)


action, name, *rest = sys.argv[1:]
if action == "register":
    register(name, rest)
    sys.exit()
values, write, read = {"avro": avro, "protobuf": protobuf}[name]()
if action == "write":
    print(json.dumps([(plain, list(HEADER + write(value))) for plain, value in values]))
else:
    found = [bytes(it) for it in json.loads(rest[0])]
    assert all(it.startswith(HEADER) for it in found), found
    assert [read(it[5:]) for it in found] == [value for _, value in values], found
