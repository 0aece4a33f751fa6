"""Generates nested types, their later versions, and values in the form in which a table must return them."""

import copy
import itertools
import math
import random
import struct
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND = timedelta(microseconds=1)
SYMBOLS = ["RED", "GREEN", "BLUE"]
# The kinds of scalars whose column has another type than their name.
COLUMNS = {
    "uint32": "long",
    "uint64": "decimal(20, 0)",
    "enum": "string",
    "fixed-decimal": "decimal({size}, {scale})",
    "decimal": "decimal({size}, {scale})",
    "fixed": "fixed[{size}]",
    "time-millis": "time",
    "timestamp-millis": "timestamp",
    "timestamptz-millis": "timestamptz",
}
RANGES = {"int": (-(2**31), 2**31), "long": (-(2**63), 2**63), "uint32": (0, 2**32), "uint64": (0, 2**64)}
# A bound has at most 16 characters or bytes, and the last one of an upper bound is raised.
TEXTS = ["", "a", "it's", "a/b=c %20+", "null", "é", "日本語", "😀" * 17, "\uffff", "\U0010ffff" * 17, "\ud7ff" * 17]
TEXTS += ["x" * 16, "x" * 17, "x" * 15 + "\x7fz", "x" * 15 + "\U0010ffffz", "../..", 'line\n"\\', "y" * 300]
BYTES = [b"", b"\0", b"\x7f", b"\x80", b"\xff" * 16, b"\xff" * 17, b"a" * 15 + b"\xff\xff", b"\xff" * 100]
FLOATS = [0.0, -0.0, 0.1, -1.5, 1e-45, 3.4028234663852886e38]


@dataclass
class Type:
    kind: str
    # It is unique, and becomes the name of a field or of a named type.
    number: int
    is_optional: bool = False
    # The fields of a struct, the branches of a union, or as "element" the values of a list or a map.
    parts: dict[str, Type] = field(default_factory=dict)
    size: int = 0
    scale: int = 0

    @property
    def column(self) -> str:
        return COLUMNS.get(self.kind, self.kind).format(size=self.size, scale=self.scale)

    def walk(self) -> Iterator[Type]:
        yield self
        for part in self.parts.values():
            yield from part.walk()

    def leaves(self) -> dict[str, Type]:
        """Returns the scalars that are in no list and no map, by their paths."""
        found = {name: it for name, it in self.parts.items() if not it.parts}
        for name, part in self.parts.items():
            if part.kind in ("struct", "union"):
                found |= {f"{name}.{path}": it for path, it in part.leaves().items()}
        return found


class Generator:
    def __init__(self, dice: random.Random, form: str, kinds: list[str]) -> None:
        self.dice, self.form, self.kinds, self.numbers = dice, form, kinds, itertools.count(1)

    def scalar(self, kind: str) -> Type:
        # Parquet changes the physical type of a decimal after 9 and 18 digits.
        size = self.dice.choice([2, 8, 9, 10, 17, 18, 19, 37, 38])
        return Type(kind, next(self.numbers), size=size, scale=self.dice.choice([0, 2, size]))

    def struct(self, depth: int, fields: int) -> Type:
        parts = [self.type(depth + 1) for _ in range(fields)]
        return Type("struct", next(self.numbers), parts={f"f{it.number}": it for it in parts})

    def type(self, depth: int, is_element: bool = False) -> Type:
        is_protobuf = self.form == "protobuf"
        nested = ["struct"] + ([] if is_protobuf and is_element else ["struct", "list", "list", "map"])
        nested += ["union"] if self.form == "avro" else []
        kind = self.dice.choice(nested if depth < 5 and self.dice.random() < 0.4 else self.kinds)
        made = self.struct(depth, self.dice.randint(1, 3)) if kind == "struct" else self.scalar(kind)
        if kind == "union":
            record = self.struct(depth + 1, 1)
            made.parts = {"long": self.scalar("long"), "string": self.scalar("string"), f"T{record.number}": record}
        elif kind in ("list", "map"):
            made.parts = {"element": self.type(depth + 1, is_element=True)}
        made.is_optional = self.dice.random() < 0.5 and not (is_protobuf and (is_element or "element" in made.parts))
        return made

    def evolve(self, earlier: Type) -> Type:
        """Returns a version with new, widened and reordered fields, at any depth."""
        later, wider = copy.deepcopy(earlier), {"int": "long"} | ({"float": "double"} if self.form == "avro" else {})
        for it in [it for it in later.walk() if it is later or self.dice.random() < 0.3]:
            it.kind = wider.get(it.kind, it.kind)
            if it.kind.endswith("decimal"):
                it.size = min(it.size + self.dice.choice([1, 10]), 38)
            if it.kind == "struct":
                fields = list((it.parts | self.struct(2, 1).parts).items())
                it.parts = dict(self.dice.sample(fields, len(fields)))
        return later

    def integer(self, start: int, stop: int) -> int:
        near = self.dice.choice([-1, 0, 1, 127, 128, -128, -129, self.dice.randint(-1000, 1000)])
        chosen = self.dice.choice([start, stop - 1, near, near, near, *[self.dice.randrange(start, stop)] * 5])
        return min(max(chosen, start), stop - 1)

    def moment(self, kind: str) -> Any:
        micros = self.integer(-62135596800 * 10**6, 253402300800 * 10**6)
        if self.dice.random() < 0.3:
            micros = self.dice.choice([-365 * 24, -24, -1, 24, 474_768]) * 3600 * 10**6 + self.dice.randint(-1, 0)
        moment = EPOCH + (micros - micros % 1000 if kind.endswith("-millis") else micros) * MICROSECOND
        forms = {"date": moment.date(), "time": moment.time(), "timestamp": moment.replace(tzinfo=None)}
        return forms.get(kind.removesuffix("-millis"), moment)

    def value(self, of: Type) -> Any:
        dice = self.dice
        if of.is_optional and dice.random() < 0.25:
            return None
        match of.kind:
            case "struct":
                return {name: self.value(it) for name, it in of.parts.items()}
            case "union":
                return {name: self.value(of.parts[name]) for name in dice.sample(list(of.parts), 1)}
            case "list":
                return [self.value(of.parts["element"]) for _ in range(dice.randrange(4))]
            case "map":
                return {key: self.value(of.parts["element"]) for key in dice.sample(TEXTS, dice.randrange(3))}
            case "boolean":
                return dice.random() < 0.5
            case "int" | "long" | "uint32":
                return self.integer(*RANGES[of.kind])
            case "uint64":
                return Decimal(self.integer(*RANGES[of.kind]))
            case "float" | "double":
                special = FLOATS + ([] if self.form == "json" else [math.nan, math.inf, -math.inf])
                special += [5e-324, -1.7976931348623157e308] if of.kind == "double" else []
                number = dice.choice([dice.choice(special), dice.uniform(-1000, 1000)])
                return struct.unpack("f", struct.pack("f", number))[0] if of.kind == "float" else number
            case "decimal" | "fixed-decimal":
                return Decimal(f"{self.integer(1 - 10**of.size, 10**of.size)}e-{of.scale}")
            case "string":
                return dice.choice([dice.choice(TEXTS), dice.randbytes(dice.randrange(12)).hex()])
            case "enum":
                return dice.choice(SYMBOLS)
            case "binary":
                return dice.choice([dice.choice(BYTES), dice.randbytes(dice.randrange(20))])
            case "fixed":
                return dice.choice([bytes(of.size), b"\xff" * of.size, *[dice.randbytes(of.size)] * 3])
            case "uuid":
                return uuid.UUID(int=self.integer(0, 2**128))
        return self.moment(of.kind)


def canonical(of: Type, value: Any, loses_null: Callable[[Type], bool]) -> Any:
    """Returns a value of a record or a reader with all fields of this type, in a form that can be compared exactly."""
    if value is None or not value and loses_null(of):
        return None
    match of.kind:
        case "struct" | "union":
            return {name: canonical(it, value.get(name), loses_null) for name, it in of.parts.items()}
        case "list":
            return [canonical(of.parts["element"], it, loses_null) for it in value]
        case "map":
            return {key: canonical(of.parts["element"], it, loses_null) for key, it in dict(value).items()}
        case "float" | "double":
            return repr(value)
        case "uuid":
            return str(uuid.UUID(bytes=value) if isinstance(value, bytes) else value)
    return value


def at(row: Any, path: str) -> Any:
    for name in path.split("."):
        row = None if row is None else row.get(name)
    return row
