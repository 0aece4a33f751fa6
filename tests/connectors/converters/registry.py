"""Writes and reads records with Confluent's serializers.

    registry.py read URL FORMAT TOPIC PART BYTES    prints the JSON of each list of bytes
    registry.py write URL FORMAT TOPIC              prints the key, the value and the headers of two orders, of which the second has its id in a header
"""

import datetime
import decimal
import json
import sys
import uuid

from confluent_kafka.schema_registry import (
    Schema,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.common.protobuf import _init_pool, _str_to_proto
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import SerializationContext
from google.protobuf import descriptor_pool, json_format, message_factory

AT = datetime.datetime(2026, 1, 2, 3, 4, 5, 678901, datetime.UTC)
REF = "b68a35a7-17ad-35b3-af2a-000000000000"
AVRO = {
    "id": "long",
    "total": {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2},
    "raw": "bytes",
    "day": {"type": "int", "logicalType": "date"},
    "at": {"type": "long", "logicalType": "timestamp-micros"},
    "ref": {"type": "string", "logicalType": "uuid"},
    "note": ["null", "string"],
    "either": ["int", "string"],
}
PROTOBUF = """syntax = "proto3"; import "confluent/meta.proto"; import "confluent/type/decimal.proto";
import "google/type/date.proto"; import "google/protobuf/timestamp.proto";
message Order {
  int64 id = 1;
  confluent.type.Decimal total = 2 [(confluent.field_meta) = {params: [{key: "precision", value: "12"}, {key: "scale", value: "2"}]}];
  bytes raw = 3; google.type.Date day = 4; google.protobuf.Timestamp at = 5; optional string note = 6; uint64 big = 7;
}"""
JSON = {"id": {"type": "integer"}, "at": {"type": "string", "format": "date-time"}, "ref": {"type": "string", "format": "uuid"}}


def message_class(schema_id):
    pool = descriptor_pool.DescriptorPool()
    _init_pool(pool)
    file = _str_to_proto("default", registry.get_schema(schema_id, fmt="serialized").schema_str)
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindFileByName(file.name).message_types_by_name[file.message_type[0].name])


def read(data, context):
    if kind == "PROTOBUF":
        message = ProtobufDeserializer(message_class(int.from_bytes(data[1:5])), {}, registry)(data, context)
        return json_format.MessageToDict(message, preserving_proto_field_name=True)
    deserializer = AvroDeserializer(registry) if kind == "AVRO" else JSONDeserializer(None, schema_registry_client=registry)
    return deserializer(data, context)


def write(number, config):
    if kind == "AVRO":
        schema = {"type": "record", "name": "Order", "fields": [{"name": name, "type": it} for name, it in AVRO.items()]}
        value = {"id": number, "total": decimal.Decimal("-12.30"), "raw": b"\0\xff", "day": AT.date(), "at": AT, "ref": uuid.UUID(REF)}
        serializer, value = AvroSerializer(registry, json.dumps(schema), conf=config), value | {"note": None, "either": "a"}
    elif kind == "PROTOBUF":
        message = message_class(registry.register_schema(f"{topic}-value", Schema(PROTOBUF, kind)))
        serializer = ProtobufSerializer(message, registry, config | {"auto.register.schemas": False, "use.latest.version": True})
        total = {"value": (-1230).to_bytes(2, signed=True), "scale": 2}
        value = message(id=number, total=total, raw=b"\0\xff", day={"year": 2026, "month": 1, "day": 2}, at=AT, big=2**64 - 1)
    else:
        schema = {"title": "Order", "type": "object", "properties": JSON}
        serializer, value = JSONSerializer(json.dumps(schema), registry, conf=config), {"id": number, "at": AT.isoformat(), "ref": REF}
    headers = {}
    key = AvroSerializer(registry, '"long"')(number, SerializationContext(topic, "key"))
    value = serializer(value, SerializationContext(topic, "value", headers))
    return list(key), list(value), [(name, list(it)) for name, it in headers.items()]


action, url, kind, topic, *rest = sys.argv[1:]
registry = SchemaRegistryClient({"url": url})
if action == "write":
    print(json.dumps([write(1, {}), write(2**63 - 1, {"schema.id.serializer": header_schema_id_serializer})]))
else:
    values = [read(bytes(it), SerializationContext(topic, rest[0])) for it in json.loads(rest[1])]
    print(json.dumps(values, default=lambda it: it.hex() if isinstance(it, bytes) else str(it)))
