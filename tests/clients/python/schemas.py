"""Registers schemas with references in the registry whose URL is the argument, and serializes values with Confluent's serializers. Prints the
bytes of each value as a line of JSON. Writes generated code to the current directory."""

import json
import pathlib
import sys

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from grpc_tools import protoc

CONFIG = {"auto.register.schemas": False}
DRAFT = "http://json-schema.org/draft-07/schema#"
registry = SchemaRegistryClient({"url": sys.argv[1]})


def register(subject, kind, definition, *references):
    text = definition if kind == "PROTOBUF" else json.dumps(definition, ensure_ascii=False)
    schema = Schema(text, kind, [SchemaReference(name, name, 1) for name in references])
    return schema, registry.register_schema(subject, schema)


def serialize(topic, serializer, value):
    return serializer(value, SerializationContext(topic, "value"))


def avro():
    def record(name, **fields):
        return {"type": "record", "name": name, "doc": '"é😀"', "fields": [{"name": key, "type": it} for key, it in fields.items()]}

    register("Country", "AVRO", {"type": "enum", "name": "Country", "symbols": ["DE", "FR"]})
    register("Address", "AVRO", record("Address", country="Country"), "Country")
    for version in [(record("Order", id="long"),), (record("Order", id="long", to="Address"), "Address")]:
        schema, _ = register("avro-value", "AVRO", *version)
        yield serialize("avro", AvroSerializer(registry, schema, conf=CONFIG), {"id": 7, "to": {"country": "FR"}})


def json_schema():
    register("id.json", "JSON", {"$schema": DRAFT, "type": "integer"})
    order = {"$schema": DRAFT, "title": "Order", "type": "object", "properties": {"id": {"$ref": "id.json"}}}
    schema, _ = register("json-value", "JSON", order, "id.json")
    return serialize("json", JSONSerializer(schema, registry, conf=CONFIG), {"id": 7})


def protobuf():
    money = 'syntax = "proto3";\nmessage Money { int64 cents = 1; }'
    order = 'syntax = "proto3";\nimport "money.proto";\nmessage Cart {}\nmessage Order { message Item { Money price = 1; } }'
    pathlib.Path("money.proto").write_text(money)
    pathlib.Path("order.proto").write_text(order)
    assert protoc.main(["protoc", "-I.", "--python_out=.", "money.proto", "order.proto"]) == 0
    sys.path.append(".")
    from order_pb2 import Order

    register("money.proto", "PROTOBUF", money)
    _, id = register("protobuf-value", "PROTOBUF", order, "money.proto")
    # This serializer exchanges compiled descriptors, which Apicurio 2.3 does not serve. So it gets a mock, whose id is replaced.
    serializer = ProtobufSerializer(Order.Item, SchemaRegistryClient.new_client({"url": "mock://"}))
    value = serialize("protobuf", serializer, Order.Item(price={"cents": 250}))
    return value[:1] + id.to_bytes(4, "big") + value[5:]


for value in [*avro(), json_schema(), protobuf()]:
    print(list(value))
