"""A case: the versions of a schema, the settings of a connector, records, and the rows that they must give."""

import random
from typing import Any

from harness.web import request

from .formats import KINDS, Encoding, encoding
from .schemas import EPOCH, MICROSECOND, Generator, Type

PHASES = 4
PARTITIONS = 2
HEADER = Type("struct", 0, parts={"key": Type("string", 0), "value": Type("binary", 0)})
RECORD_COLUMNS = {
    "_headers": Type("list", 0, parts={"element": HEADER}),
    "_timestamp": Type("timestamptz", 0),
    "_kafka_partition": Type("int", 0),
    "_offset": Type("long", 0),
}


def transforms(of: Type) -> list[str]:
    # The broker refuses the identity of a fixed, which Iceberg's library for Java cannot read.
    found = [] if of.kind == "fixed" else ["{}"]
    found += [] if of.column in ("boolean", "float", "double") else ["bucket(3, {})"]
    # The greatest multiple of a power of two below an integer never overflows.
    found += ["truncate(4, {})"] if of.column.startswith(("int", "long", "string", "binary")) else []
    found += ["truncate(3, {})"] if of.column.startswith("decimal") else []
    found += ["year({})", "month({})", "day({})"] if of.column.startswith(("date", "timestamp")) else []
    return found + (["hour({})"] if of.column.startswith("timestamp") else [])


class Case:
    """Twelve successive seeds have each format with appends and upserts, with and without partitions."""

    def __init__(self, seed: int) -> None:
        self.seed, self.name, self.dice, self.form = seed, f"case_{seed}", random.Random(seed), list(KINDS)[seed % 3]
        # Spark cannot open a table with a time of day.
        kinds = [it for it in KINDS[self.form] if Type(it, 0).column != "time" or seed % 5 == 1]
        self.generator = generator = Generator(self.dice, self.form, kinds)
        first = generator.struct(0, self.dice.randint(4, 10))
        first.parts["seq"] = generator.scalar("long")
        self.key_names = ["id", "id2"][: self.dice.randint(1, 2)] if seed % 2 else []
        key_kinds = [it for it in kinds if it not in ("float", "double")]
        first.parts |= {name: generator.scalar(self.dice.choice(key_kinds)) for name in self.key_names}
        self.versions = [first]
        while len(self.versions) < PHASES:
            self.versions.append(generator.evolve(self.versions[-1]))
        keys = [generator.value(self.key_type(first)) for _ in range(30)]
        self.keys = list({repr(key): key for key in keys}.values())
        self.record_columns = RECORD_COLUMNS if self.dice.random() < 0.3 else {}
        self.type = Type("struct", 0, parts=self.versions[-1].parts | self.record_columns)
        sources = self.dice.sample(list(first.leaves().items()), min(self.dice.randint(1, 2), len(first.leaves())))
        self.partitioning = {path: self.dice.choice(transforms(of)) for path, of in sources if seed % 4 >= 2}
        self.encodings: list[dict[str, tuple[int, Encoding]]] = []
        self.ends = [0] * PARTITIONS
        self.rows: dict[int, Any] = {}

    def key_type(self, version: Type) -> Type:
        return Type("struct", 0, parts={name: version.parts[name] for name in self.key_names})

    def settings(self) -> dict[str, str]:
        converter = {"avro": "AvroConverter", "protobuf": "ProtobufConverter", "json": "JsonSchemaConverter"}[self.form]
        settings = {
            "topics": self.name,
            "key.converter": converter,
            "value.converter": converter,
            "key.columns": ",".join(self.key_names),
            "record.columns": ",".join(name.rsplit("_", 1)[1] for name in self.record_columns),
            "partition.by": ", ".join(term.format(path) for path, term in self.partitioning.items()),
        }
        return {key: value for key, value in settings.items() if value}

    def register(self, http: str, version: Type) -> None:
        self.encodings.append({})
        for part, of in ({"value": version} | ({"key": self.key_type(version)} if self.key_names else {})).items():
            made = encoding(self.form, of)
            body = {"schemaType": self.form.upper(), "schema": made.schema}
            self.encodings[-1][part] = request(http, "POST", f"/subjects/{self.name}-{part}/versions", body)["id"], made

    def encode(self, version: int, part: str, value: Any) -> bytes | None:
        if not value:
            return None
        number, made = self.encodings[version][part]
        return number.to_bytes(5) + made.encode(value)

    def write(self, http: str, producer: Any, phase: int) -> None:
        """Registers the next version, and writes records of it among those of earlier ones."""
        self.register(http, self.versions[phase])
        count = self.dice.choice([2, 5, 12] if self.partitioning else [2, 10, 60])
        for left in reversed(range(count)):
            version = self.dice.choice([phase, self.dice.randint(0, phase)]) if left else phase
            identity = self.dice.randrange(len(self.keys)) if self.key_names else sum(self.ends)
            key, partition = self.keys[identity] if self.key_names else {}, identity % PARTITIONS
            row = self.generator.value(self.versions[version]) | key | {"seq": sum(self.ends)}
            headers = [(self.dice.choice("ab"), it) for it in self.dice.sample([None, b"", b"\xff"], left % 3)]
            timestamp = self.dice.randrange(1, 10**12)
            self.rows[identity] = row | {
                "_headers": [{"key": name, "value": it} for name, it in headers],
                "_timestamp": EPOCH + 1000 * timestamp * MICROSECOND,
                "_kafka_partition": partition,
                "_offset": self.ends[partition],
            }
            if key and left and self.dice.random() < 0.2:
                del self.rows[identity]
                row = None
            parts = {"key": self.encode(version, "key", key), "value": self.encode(version, "value", row)}
            producer.produce(self.name, **parts, partition=partition, headers=headers, timestamp=timestamp)
            self.ends[partition] += 1
