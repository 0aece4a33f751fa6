"""The inputs of a case: their records, and the relations that DuckDB computes from the same ones."""

import dataclasses
import datetime
import decimal
import io
import json
import random
from typing import Any, NamedTuple

import fastavro

BEGIN = 1_122_854_400_000
ROUNDS = 4
DEFAULT_G = 7
PLACEHOLDER = "__debezium_unavailable_value"
COLUMNS = "id BIGINT, k TEXT, g BIGINT, v BIGINT, d DECIMAL(18, 2), t TIMESTAMPTZ"
TEXTS = ["a", "b", None, "", "ä\"'\\", "😀", "A", "a b"]
INTEGERS = [None, 0, -1, 2**63 - 1, -(2**63), 2**53 + 1]
DECIMALS = [None, "0.00", "-0.01", "9999999999999999.99"]
Row = dict[str, Any]

# The records of a source. `seq` is the order in which they are sent, and `is_row` is false for a deletion.
LOAD = """
    CREATE OR REPLACE TABLE {} AS
    SELECT (it ->> 'id')::BIGINT AS id, it ->> 'k' AS k, (it ->> 'g')::BIGINT AS g, (it ->> 'v')::BIGINT AS v,
        (it ->> 'd')::DECIMAL(18, 2) AS d, epoch_ms((it ->> 'time')::BIGINT) AS t, (it ->> 'part')::INT AS part,
        (it ->> 'is_row')::BOOLEAN AS is_row, (it ->> 'seq')::INT AS seq, (it ->> 'version')::INT AS version
    FROM (SELECT unnest(?::JSON::JSON[]) AS it)"""
# Within a partition the last record of a key counts. Of those, the latest one that no other partition has deleted since.
CURRENT_ROWS = """
    SELECT * FROM (SELECT * FROM {0} QUALIFY seq = max(seq) OVER (PARTITION BY id, part)) AS own
    WHERE is_row AND NOT EXISTS (
        SELECT 1 FROM {0} AS other WHERE other.id = own.id AND other.part <> own.part AND other.t > own.t AND NOT is_row)
    QUALIFY t = max(t) OVER (PARTITION BY id)"""


class Message(NamedTuple):
    key: str | None
    value: bytes | None
    timestamp: int
    partition: int


@dataclasses.dataclass
class Change:
    """A row with its time, or the deletion of its key."""

    row: Row
    time: int
    partition: int
    is_row: bool = True
    # The position in `avro_versions` of the schema with which it is written.
    version: int = 2
    lacks_text: bool = False
    # The records are sent in the order of this.
    arrival: float = 0


def avro_row(version: int) -> Row:
    """The second version adds `g` with a default, and the third one renames `n` to `v`."""
    money = {"type": "bytes", "logicalType": "decimal", "precision": 18, "scale": 2}
    fields: list[Row] = [
        {"name": "id", "type": "long"},
        {"name": "k", "type": ["null", "string"]},
        {"name": "v", "aliases": ["n"], "type": ["null", "long"]}
        if version == 2
        else {"name": "n", "type": ["null", "long"]},
        {"name": "d", "type": ["null", money]},
        {"name": "t", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    ]
    fields += [{"name": "g", "type": ["long", "null"], "default": DEFAULT_G}] if version > 0 else []
    return {"type": "record", "name": "Value", "fields": fields}


def avro_event(version: int) -> Row:
    source = {"type": "record", "name": "Source", "fields": [{"name": "connector", "type": "string"}]}
    types = {"before": ["null", avro_row(version)], "after": ["null", "Value"], "source": source}
    types |= {"op": "string", "ts_ms": "long"}
    return {"type": "record", "name": "Envelope", "fields": [{"name": it, "type": of} for it, of in types.items()]}


@dataclasses.dataclass
class Source:
    """`kind` is table, events or stream."""

    name: str
    kind: str
    partitions: int
    is_avro: bool
    changes: list[Change] = dataclasses.field(default_factory=list)

    def file(self) -> str:
        configs = ['"retention.ms" = -1']
        configs += ['"cleanup.policy" = "compact"'] if self.kind == "table" else []
        configs += ['"millrace.value.format" = "registry"'] if self.is_avro else []
        return f'[topic]\nname = "{self.name}"\npartitions = {self.partitions}\nconfig = {{ {", ".join(configs)} }}\n'

    def avro_versions(self) -> list[Row]:
        return [(avro_event if self.kind == "events" else avro_row)(it) for it in range(3)] if self.is_avro else []

    def records(self) -> str:
        """Returns the parameter of `LOAD`."""
        extras = (
            {"time": it.time, "part": it.partition, "is_row": it.is_row, "seq": seq, "version": it.version}
            for seq, it in enumerate(self.changes)
        )
        return json.dumps([it.row | extra for it, extra in zip(self.changes, extras, strict=True)])

    def messages(self, number: int, schema_ids: list[int]) -> list[Message]:
        """Returns those of one round."""
        begin, end = (len(self.changes) * it // ROUNDS for it in (number, number + 1))
        found = []
        for change in self.changes[begin:end]:
            key = json.dumps({"id": change.row["id"]}) if self.kind == "events" else str(change.row["id"])
            if change.is_row or self.kind == "events":
                found.append(Message(key, self.value(change, schema_ids), change.time, change.partition))
            if not change.is_row:
                found.append(Message(key, None, change.time, change.partition))
        return found

    def value(self, change: Change, schema_ids: list[int]) -> bytes:
        row = change.row | {"t": datetime.datetime.fromtimestamp(0, datetime.UTC) + change.time * MILLISECOND}
        row |= {"k": PLACEHOLDER} if change.lacks_text else {}
        if self.is_avro:
            row |= {"n": row["v"], "d": change.row["d"] and decimal.Decimal(change.row["d"])}
        value = row
        if self.kind == "events":
            images = {"before": None, "after": row} if change.is_row else {"before": row, "after": None}
            value = images | {"source": {"connector": "postgresql"}, "op": "u" if change.is_row else "d"}
            value |= {"ts_ms": change.time}
        if not self.is_avro:
            return json.dumps(value, default=datetime.datetime.isoformat).encode()
        payload = io.BytesIO()
        fastavro.schemaless_writer(payload, self.avro_versions()[change.version], value)
        return b"\0" + schema_ids[change.version].to_bytes(4) + payload.getvalue()


MILLISECOND = datetime.timedelta(milliseconds=1)


def draw_changes(rng: random.Random, source: Source, keys: int) -> list[Change]:
    """Returns changes in the order of their times, which all differ. Each goes to a random partition."""
    changes = []
    for offset in sorted(rng.sample(range(60_000), rng.randint(10, 80))):
        version = rng.randrange(3) if source.is_avro else 2
        row = {
            "id": rng.randrange(keys),
            "k": rng.choice(TEXTS),
            "g": rng.choice([None, 0, 1, 2, 3]) if version > 0 else DEFAULT_G,
            "v": rng.choice(INTEGERS) if rng.random() < 0.2 else rng.randint(-20, 50),
            "d": rng.choice(DECIMALS) if rng.random() < 0.2 else f"{rng.randint(-999, 999) / 100:.2f}",
        }
        is_row = source.kind == "stream" or rng.random() < 0.8
        changes.append(Change(row, BEGIN + offset, rng.randrange(source.partitions), is_row, version, arrival=offset))
    return changes


def delay_partitions(rng: random.Random, changes: list[Change]) -> None:
    """Makes whole partitions late, so that their records come after newer ones of the same keys."""
    delays = [rng.choice([0, 0, 10_000, 70_000]) for _ in range(1 + max(it.partition for it in changes))]
    for change in changes:
        change.arrival += delays[change.partition]


def delay_records(rng: random.Random, changes: list[Change]) -> None:
    for change in changes:
        change.arrival += rng.choice([0, 0, 0, 0, 500, 5000, 30_000])


def leave_out_texts(rng: random.Random, changes: list[Change]) -> None:
    """Gives some updates the text of their earlier row, for which their events have Debezium's placeholder."""
    rows: dict[int, Change] = {}
    for change in changes:
        earlier = rows.get(change.row["id"])
        if earlier and earlier.is_row and change.is_row and earlier.row["k"] and rng.random() < 0.3:
            change.row["k"], change.lacks_text = earlier.row["k"], True
        rows[change.row["id"]] = change
