"""The plugin datagen. fastavro reads what it writes with a schema."""

import io
import json

import fastavro
import pytest

from harness.web import Refused

from .broker import decoded

CLASS = "io.confluent.kafka.connect.datagen.DatagenConnector"


def test_a_config_of_the_java_connector_numbers_its_records_without_a_gap_through_kills(broker):
    broker.add("datagen")
    config = {"connector.class": CLASS, "kafka.topic": "orders", "quickstart": "orders", "max.interval": 4}
    broker.deploy("orders", config | {"iterations": 2000})
    for count in (100, 600, 1100):
        broker.at_least("orders", count)
        broker.kill()
        broker.start()
    messages = broker.at_least("orders", 2000)
    assert sorted((int(it.key()), decoded(it.value())["orderid"]) for it in messages) == [(n, n) for n in range(2000)]


@pytest.mark.parametrize("key", ["id", "at", "digest"])
def test_avro_keeps_the_types_of_the_schema(broker, key):
    broker.add("datagen")
    types = {
        "id": {"type": "string", "logicalType": "uuid"},
        "at": {"type": "long", "logicalType": "timestamp-millis"},
        "day": {"type": "int", "logicalType": "date"},
        "total": {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2},
        "share": "float",
        "digest": {"type": "fixed", "name": "digest", "size": 4},
        "counts": {"type": "map", "values": "long"},
        "lines": {"type": "array", "items": {"type": "record", "name": "line", "fields": []}},
        "note": ["null", "string"],
    }
    schema = {"type": "record", "name": "shop.sale", "fields": [{"name": n, "type": t} for n, t in types.items()]}
    config = {"connector.class": "datagen", "topic": key, "schema.string": schema, "schema.keyfield": key}
    converters = {"key.converter": "AvroConverter", "value.converter": "AvroConverter"}
    broker.deploy(key, config | converters | {"iterations": 50, "records.per.second": "inf"})
    messages = broker.at_least(key, 50)

    def read(data):
        registered = broker.request("GET", f"/schemas/ids/{int.from_bytes(data[1:5])}")["schema"]
        return fastavro.schemaless_reader(io.BytesIO(data[5:]), json.loads(registered))

    rows = [read(it.value()) for it in messages]
    # Confluent's serializers write bytes at the top level without their length.
    assert [it.key()[5:] if key == "digest" else read(it.key()) for it in messages] == [row[key] for row in rows]
    found = {name: {type(row[name]).__name__ for row in rows} for name in types}
    expected = "str", "datetime", "date", "Decimal", "float", "bytes", "dict", "list", "NoneType str"
    assert found == {name: set(kinds.split()) for name, kinds in zip(types, expected, strict=True)}


def test_a_schema_that_it_lacks_is_refused_with_the_way_out(broker):
    broker.add("datagen")
    with pytest.raises(Refused, match="quickstart: write one of orders, "):
        broker.deploy("shoes", {"connector.class": "datagen", "topic": "shoes", "quickstart": "shoes"})
