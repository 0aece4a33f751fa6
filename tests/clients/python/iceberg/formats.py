"""Writes generated types as schemas, and encodes their values with fastavro and Google's library for Protobuf."""

import base64
import io
import json
import math
from collections.abc import Callable
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any, NamedTuple

import fastavro
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory, timestamp_pb2

from .schemas import EPOCH, MICROSECOND, SYMBOLS, Type

AVRO_LOGICAL = {
    "date": ("int", "date"),
    "time": ("long", "time-micros"),
    "time-millis": ("int", "time-millis"),
    "timestamp": ("long", "local-timestamp-micros"),
    "timestamp-millis": ("long", "local-timestamp-millis"),
    "timestamptz": ("long", "timestamp-micros"),
    "timestamptz-millis": ("long", "timestamp-millis"),
    "uuid": ("string", "uuid"),
}
PROTOBUF_SCALARS = {
    "boolean": ["BOOL"],
    "int": ["INT32", "SINT32", "SFIXED32"],
    "long": ["INT64", "SINT64", "SFIXED64"],
    "uint32": ["UINT32", "FIXED32"],
    "uint64": ["UINT64", "FIXED64"],
    "float": ["FLOAT"],
    "double": ["DOUBLE"],
    "string": ["STRING"],
    "binary": ["BYTES"],
}
JSON_SCALARS = {
    "boolean": {"type": "boolean"},
    "long": {"type": "integer"},
    "double": {"type": "number"},
    "string": {"type": "string"},
    "date": {"type": "string", "format": "date"},
    "timestamptz": {"type": "string", "format": "date-time"},
    "uuid": {"type": "string", "format": "uuid"},
}
AVRO_OTHERS = ["boolean", "int", "long", "float", "double", "string", "binary", "enum", "fixed", "decimal"]
KINDS = {
    "avro": [*AVRO_LOGICAL, *AVRO_OTHERS, "fixed-decimal"],
    "protobuf": [*PROTOBUF_SCALARS, "enum", "timestamptz"],
    "json": list(JSON_SCALARS),
}


class Encoding(NamedTuple):
    schema: str
    # Returns what follows the id of the schema.
    encode: Callable[[Any], bytes]


def encoding(form: str, of: Type) -> Encoding:
    if form == "json":
        return Encoding(json.dumps(json_schema(of)), lambda value: json.dumps(as_json(value)).encode())
    return avro(of) if form == "avro" else protobuf(of)


def avro(of: Type) -> Encoding:
    parsed = fastavro.parse_schema(avro_schema(of))

    def encode(value: Any) -> bytes:
        fastavro.schemaless_writer(buffer := io.BytesIO(), parsed, avro_value(of, value))
        return buffer.getvalue()

    return Encoding(json.dumps(avro_schema(of)), encode)


def avro_schema(of: Type) -> Any:
    name, parts = {"name": f"T{of.number}"}, {name: avro_schema(it) for name, it in of.parts.items()}
    decimal = {"logicalType": "decimal", "precision": of.size, "scale": of.scale}
    schemas: dict[str, Any] = {kind: {"type": base, "logicalType": it} for kind, (base, it) in AVRO_LOGICAL.items()}
    schemas |= {
        "struct": {"type": "record", **name, "fields": [{"name": key, "type": it} for key, it in parts.items()]},
        "list": {"type": "array", "items": parts.get("element")},
        "map": {"type": "map", "values": parts.get("element")},
        "enum": {"type": "enum", **name, "symbols": SYMBOLS},
        "fixed": {"type": "fixed", **name, "size": of.size},
        "fixed-decimal": {"type": "fixed", **name, "size": 17, **decimal},
        "decimal": {"type": "bytes", **decimal},
        "binary": "bytes",
    }
    branches = list(parts.values()) if of.kind == "union" else [schemas.get(of.kind, of.kind)]
    if of.is_optional:
        branches.insert(of.number % 2, "null")
    return branches if len(branches) > 1 else branches[0]


def avro_value(of: Type, value: Any) -> Any:
    if value is None:
        return None
    if of.kind == "list":
        return [avro_value(of.parts["element"], it) for it in value]
    if of.parts:
        parts = {key: avro_value(of.parts["element" if of.kind == "map" else key], it) for key, it in value.items()}
        return parts.popitem() if of.kind == "union" else parts
    if isinstance(value, datetime):
        return (value.replace(tzinfo=UTC) - EPOCH) // MICROSECOND // (1000 if of.kind.endswith("-millis") else 1)
    return value


def json_schema(of: Type) -> Any:
    parts = {name: json_schema(it) for name, it in of.parts.items()}
    required = [name for name, it in of.parts.items() if not it.is_optional]
    schemas: dict[str, Any] = {
        "struct": {"type": "object", "properties": parts, "required": required, "additionalProperties": False},
        "list": {"type": "array", "items": parts.get("element")},
        "map": {"type": "object", "additionalProperties": parts.get("element")},
        **JSON_SCALARS,
    }
    schema = schemas[of.kind]
    if not of.is_optional:
        return schema
    return {"oneOf": [{"type": "null"}, schema]} if of.number % 2 else schema | {"type": [schema["type"], "null"]}


def as_json(value: Any) -> Any:
    """Returns the JSON of a value, which is also that of Protobuf's mapping."""
    match value:
        case dict():
            return {key: as_json(it) for key, it in value.items()}
        case list():
            return [as_json(it) for it in value]
        case bytes():
            return base64.b64encode(value).decode()
        case date():
            return value.isoformat()
        case float() if not math.isfinite(value):
            return json.dumps(value)
        case Decimal():
            return int(value)
    return value if isinstance(value, int | float | None) else str(value)


def protobuf(of: Type) -> Encoding:
    file = descriptor_pb2.FileDescriptorProto(name="case.proto", syntax="proto3")
    file.dependency.append(timestamp_pb2.DESCRIPTOR.name)
    file.enum_type.add(name="Colour", value=[{"name": name, "number": at} for at, name in enumerate(SYMBOLS)])
    for struct in (it for it in of.walk() if it.kind == "struct"):
        message = file.message_type.add(name=f"T{struct.number}")
        for name, part in struct.parts.items():
            add_field(message, name, part.number, part)
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    pool.Add(file)
    new = message_factory.GetMessageClass(pool.FindMessageTypeByName(f"T{of.number}"))
    schema = base64.b64encode(file.SerializeToString()).decode()
    # The zero chooses the first message of the file.
    return Encoding(schema, lambda value: b"\0" + json_format.ParseDict(as_json(value), new()).SerializeToString())


def add_field(message: Any, name: str, number: int, of: Type) -> None:
    label = "LABEL_REPEATED" if "element" in of.parts else "LABEL_OPTIONAL"
    described: dict[str, object] = {"name": name, "number": number, "label": label}
    if of.is_optional:
        described |= {"proto3_optional": True, "oneof_index": len(message.oneof_decl)}
        message.oneof_decl.add(name=f"_{name}")
    of = of.parts["element"] if of.kind == "list" else of
    if of.kind == "map":
        entry = message.nested_type.add(name=f"{name.title()}Entry", options={"map_entry": True})
        add_field(entry, "key", 1, Type("string", 0))
        add_field(entry, "value", 2, of.parts["element"])
        message.field.add(**described, type="TYPE_MESSAGE", type_name=f".{message.name}.{entry.name}")
    elif of.kind == "enum":
        message.field.add(**described, type="TYPE_ENUM", type_name=".Colour")
    elif choices := PROTOBUF_SCALARS.get(of.kind):
        message.field.add(**described, type=f"TYPE_{choices[of.number % len(choices)]}")
    else:
        named = f".T{of.number}" if of.kind == "struct" else ".google.protobuf.Timestamp"
        message.field.add(**described, type="TYPE_MESSAGE", type_name=named)
