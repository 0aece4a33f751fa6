"""The driver for Confluent's serializers in Python. See ../DRIVERS.md."""

import base64
import json
import pathlib
import sys

from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
)

HEADER = "__value_schema_id"


def message_class(command):
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(pathlib.Path(command["descriptors"]).read_bytes()).file:
        pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(command["message"]))


def schema(registry, command):
    """Registers all schemas but the last one, which the serializer registers."""
    references = []
    for used in command["schemas"][:-1]:
        name, inner = used["name"], Schema(used["text"], command["format"], references)
        registry.register_schema(name, inner)
        references = [SchemaReference(name, name, registry.lookup_schema(name, inner).version)]
    return Schema(command["schemas"][-1]["text"], command["format"], references)


def write(registry, command):
    value, config = command["value"], {"schema.id.serializer": header_schema_id_serializer} if command["in_header"] else {}
    if command["format"] == "PROTOBUF":
        message = message_class(command)
        serializer, value = ProtobufSerializer(message, registry, config), json_format.ParseDict(value, message())
    elif command["format"] == "AVRO":
        serializer = AvroSerializer(registry, schema(registry, command), conf=config)
    else:
        serializer = JSONSerializer(schema(registry, command), registry, conf=config)
    headers = {}
    payload = serializer(value, SerializationContext(command["topic"], MessageField.VALUE, headers))
    return {key: base64.b64encode(it).decode() for key, it in [("bytes", payload), ("header", headers.get(HEADER))] if it}


def read(registry, command):
    headers = {HEADER: base64.b64decode(command["header"])} if command.get("header") else {}
    arguments = base64.b64decode(command["bytes"]), SerializationContext(command["topic"], MessageField.VALUE, headers)
    if command["format"] == "PROTOBUF":
        return json_format.MessageToDict(ProtobufDeserializer(message_class(command), {}, registry)(*arguments))
    if command["format"] == "AVRO":
        return AvroDeserializer(registry)(*arguments)
    return JSONDeserializer(None, schema_registry_client=registry)(*arguments)


for line in sys.stdin:
    command = json.loads(line)
    try:
        # A new client has nothing in its cache.
        with SchemaRegistryClient({"url": sys.argv[1]}) as registry:
            answer = {"ok": {"write": write, "read": read}[command["op"]](registry, command)}
    except Exception as error:  # noqa: BLE001 (the test reads each error of the library)
        answer = {"error": f"{error!r}: {error}"}
    print(json.dumps(answer), flush=True)
