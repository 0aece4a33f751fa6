"""Sends random values of random schemas through the topics `same` and `masked` with Confluent's serializers, and reads them back.

Each schema is a record with the string `mark` and random other fields, of which some strings have the tag PII. `same` masks only the mark, and
`masked` only the tagged fields. The arguments are the bootstrap address, the URL of the registry, a seed, and the number of schemas in each format.
"""

import datetime
import decimal
import json
import random
import sys
import uuid

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    SchemaRegistryClient,
    record_subject_name_strategy,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.confluent import meta_pb2
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

bootstrap, url, seed, count = sys.argv[1:]
dice = random.Random(seed)
registry = SchemaRegistryClient({"url": url})
BY_RECORD = {"subject.name.strategy": record_subject_name_strategy}
VALUES = 8
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)


class Secret(str):
    """A string in a field with the tag."""


def text():
    return "".join(dice.choices('ab "\\\n\0é😀', k=dice.randrange(6)))


def integer(bits):
    limit = 2 ** (bits - 1)
    return dice.choice([0, -1, limit - 1, -limit, dice.randrange(-limit, limit)])


def double():
    return dice.choice([0.0, 0.1, 5e-324, 1.7976931348623157e308, float("inf"), dice.gauss(0, 1e9)])


def some(make):
    return [make() for _ in range(dice.randrange(3))]


def name(prefix):
    return f"{prefix}{dice.randrange(10**12)}"


def expected(value, topic):
    """Returns what a topic makes of a value of Avro or JSON Schema."""

    def masked(part):
        if isinstance(part, dict):
            return {key: masked(inner) for key, inner in part.items()}
        if isinstance(part, list):
            return [masked(inner) for inner in part]
        return "***" if isinstance(part, Secret) else part

    return masked(value) if topic == "masked" else {**value, "mark": "***"}


def avro_type(depth):
    """Returns a type and a function that makes its values."""

    def logical(base, kind, **more):
        return {"type": base, "logicalType": kind, **more}

    def amount():
        return decimal.Decimal(integer(64)).scaleb(-4)

    kind = dice.choice(["scalar"] * 3 + ["array", "map", "record", "union"] * (depth > 0))
    if kind == "record":
        return avro_record(depth - 1)
    if kind == "scalar":
        return dice.choice([
            ("boolean", lambda: dice.random() < 0.5),
            ("int", lambda: integer(32)),
            ("long", lambda: integer(64)),
            ("float", lambda: dice.randrange(-999, 999) / 8),
            ("double", double),
            ("string", text),
            ("bytes", lambda: dice.randbytes(dice.randrange(5))),
            ({"type": "fixed", "name": name("F"), "size": 3}, lambda: dice.randbytes(3)),
            ({"type": "enum", "name": name("E"), "symbols": ["A", "B"]}, lambda: dice.choice("AB")),
            (logical("bytes", "decimal", precision=24, scale=4), amount),
            (logical("fixed", "decimal", name=name("D"), size=10, precision=23, scale=4), amount),
            (logical("string", "uuid"), lambda: uuid.UUID(int=dice.getrandbits(128))),
            (logical("int", "date"), lambda: EPOCH.date() + datetime.timedelta(dice.randrange(-9999, 99999))),
            (logical("long", "timestamp-micros"), lambda: EPOCH + datetime.timedelta(microseconds=dice.getrandbits(52))),
        ])
    if kind == "union":
        record, make = avro_record(depth - 1)
        return ["null", "long", "string", "bytes", record], lambda: dice.choice([None, integer(64), "QQ==", b"A", make()])
    inner, make = avro_type(depth - 1)
    if kind == "array":
        return {"type": "array", "items": inner}, lambda: some(make)
    return {"type": "map", "values": inner}, lambda: {text(): value for value in some(make)}


def avro_record(depth):
    fields, makers = [{"name": "mark", "type": "string"}], {"mark": text}
    for _ in range(dice.randrange(1, 6)):
        field = {"name": name("f")}
        if dice.random() < 0.3:
            field |= {"type": ["null", "string"], "confluent:tags": ["PII"]}
            makers[field["name"]] = lambda: dice.choice([None, Secret(text())])
        else:
            field["type"], makers[field["name"]] = avro_type(depth)
        fields.append(field)
    return {"type": "record", "name": name("R"), "fields": fields}, lambda: {key: make() for key, make in makers.items()}


def avro():
    schema, make = avro_record(3)
    return AvroSerializer(registry, json.dumps(schema), conf=BY_RECORD), AvroDeserializer(registry, conf=BY_RECORD), make, expected


def json_object(depth):
    properties, makers = {"mark": {"type": "string"}}, {"mark": text}
    for _ in range(dice.randrange(1, 6)):
        key = name("f")
        choices = [
            ({"type": "integer"}, lambda: integer(70)),
            ({"type": "number"}, lambda: dice.gauss(0, 1e9)),
            ({"type": "string", "confluent:tags": ["PII"]}, lambda: Secret(text())),
        ]
        if depth > 0:
            inner, make = json_object(depth - 1)
            choices += [(inner, make), ({"type": "array", "items": inner}, lambda make=make: some(make))]
        properties[key], makers[key] = dice.choice(choices)
    return {"type": "object", "title": name("J"), "properties": properties}, lambda: {key: make() for key, make in makers.items()}


def json_schema():
    schema, make = json_object(2)
    writer = JSONSerializer(json.dumps(schema), registry, conf=BY_RECORD)
    return writer, JSONDeserializer(json.dumps(schema), schema_registry_client=registry, conf=BY_RECORD), make, expected


Field = descriptor_pb2.FieldDescriptorProto
PROTO_VALUES = {
    Field.TYPE_BOOL: lambda: dice.random() < 0.5,
    Field.TYPE_INT32: lambda: integer(32),
    Field.TYPE_SINT64: lambda: integer(64),
    Field.TYPE_SFIXED64: lambda: integer(64),
    Field.TYPE_UINT64: lambda: integer(64) + 2**63,
    Field.TYPE_FIXED32: lambda: integer(32) + 2**31,
    Field.TYPE_FLOAT: lambda: dice.gauss(0, 1e9),
    Field.TYPE_DOUBLE: double,
    Field.TYPE_STRING: text,
    Field.TYPE_BYTES: lambda: dice.randbytes(dice.randrange(5)),
}


def is_tagged(field):
    return bool(field.GetOptions().Extensions[meta_pb2.field_meta].tags)


def fill(message):
    for field in message.DESCRIPTOR.fields:
        held = getattr(message, field.name)
        if field.type == Field.TYPE_MESSAGE:
            for _ in range(dice.randrange(3)):
                fill(held.add() if field.is_repeated else held)
        elif field.is_repeated:
            held.extend(some(PROTO_VALUES[field.type]))
        elif dice.random() < 0.8:
            setattr(message, field.name, PROTO_VALUES[field.type]())
    # The field 1000, which no schema has.
    message.MergeFromString(b"\xc0\x3e" + bytes([dice.randrange(128)]))
    return message


def expected_message(message, topic):
    def mask(part):
        for field in part.DESCRIPTOR.fields:
            held = getattr(part, field.name)
            if is_tagged(field):
                setattr(part, field.name, "***")
            elif field.type == Field.TYPE_MESSAGE:
                for inner in held if field.is_repeated else [held] * part.HasField(field.name):
                    mask(inner)

    copy = type(message).FromString(message.SerializeToString())
    if topic == "masked":
        mask(copy)
    else:
        copy.mark = "***"
    return copy


def protobuf():
    package = name("p")
    file = descriptor_pb2.FileDescriptorProto(name=f"{package}.proto", package=package, syntax="proto3")
    file.dependency.append(meta_pb2.DESCRIPTOR.name)
    for level in range(3):
        message = file.message_type.add(name=f"M{level}")
        message.field.add(name="mark", number=1, type=Field.TYPE_STRING, label=Field.LABEL_OPTIONAL)
        for number in dice.sample(range(2, 300), dice.randrange(1, 6)):
            field = message.field.add(name=f"f_{number}", number=number, label=dice.choice([Field.LABEL_OPTIONAL, Field.LABEL_REPEATED]))
            field.type = dice.choice([*PROTO_VALUES, Field.TYPE_STRING, *[Field.TYPE_MESSAGE] * 4 * level])
            if field.type == Field.TYPE_MESSAGE:
                field.type_name = f".{package}.M{level - 1}"
            elif (field.type, field.label) == (Field.TYPE_STRING, Field.LABEL_OPTIONAL):
                field.options.Extensions[meta_pb2.field_meta].tags.append("PII")
    kind = message_factory.GetMessageClass(descriptor_pool.Default().AddSerializedFile(file.SerializeToString()).message_types_by_name["M2"])
    return ProtobufSerializer(kind, registry, BY_RECORD), ProtobufDeserializer(kind, BY_RECORD), lambda: fill(kind()), expected_message


def check(topic, cases):
    context, producer, failures = SerializationContext(topic, MessageField.VALUE), Producer({"bootstrap.servers": bootstrap}), []
    for writer, _, value, _ in cases:
        producer.produce(topic, writer(value, context), on_delivery=lambda error, _: failures.extend([error] * bool(error)))
    assert producer.flush(120) == 0 and not failures, failures[:3]
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    for _, reader, value, expect in cases:
        found, wanted = reader(consumer.poll(60).value(), context), expect(value, topic)
        assert found == wanted, f"{topic}: {found!r} is not {wanted!r}"
    consumer.close()


schemas = [make() for make in (avro, protobuf, json_schema) for _ in range(int(count))]
cases = [(writer, reader, make(), expect) for writer, reader, make, expect in schemas for _ in range(VALUES)]
for topic in ("same", "masked"):
    check(topic, cases)
print(f"{len(cases)} values of {len(schemas)} schemas have passed both topics")
