"""Generates tables of MySQL with their changes and migrations."""

import itertools
import json
from collections.abc import Callable
from dataclasses import dataclass

from pymysql.converters import escape_string

INTEGERS = {"tinyint": 8, "smallint": 16, "mediumint": 24, "int": 32, "bigint": 64}
ALPHABETS = {"utf8mb4": "aZ '\"\\\nä€漢😀", "latin1": "aZ 'äÿ€", "utf16": "aä漢😀", "gbk": "a汉字", "cp1251": "aЖя"}


@dataclass
class Type:
    sql: str
    # Returns a value in SQL.
    value: Callable[[], str]


def quoted(text):
    return f"'{escape_string(text)}'"


def integer(dice):
    name, bits = dice.choice(list(INTEGERS.items()))
    # Debezium turns larger numbers negative.
    unsigned = (f"{name} unsigned", 0, 2 ** min(bits, 63) - 1)
    name, low, high = dice.choice([unsigned, (name, -(2 ** (bits - 1)), 2 ** (bits - 1) - 1)])
    return Type(name, lambda: str(dice.choice([low, high, 0, dice.randint(low, high)])))


def decimal(dice):
    precision = dice.randint(1, 65)
    scale = dice.randint(0, min(precision, 30))

    def digits(most):
        return "".join(dice.choices("0123456789", k=dice.choice([most, dice.randint(0, most)])))

    return Type(
        f"decimal({precision},{scale})", lambda: f"{dice.choice('+-')}0{digits(precision - scale)}.{digits(scale)}"
    )


def floating(dice):
    name, power = dice.choice([("float", 30), ("double", 300)])
    return Type(name, lambda: f"{dice.uniform(-1, 1):.17f}e{dice.choice([0, 3, dice.randint(-power, power)])}")


def bits(dice):
    length = dice.choice([1, 8, 64, dice.randint(2, 63)])
    return Type(f"bit({length})", lambda: f"b'{dice.getrandbits(length):b}'")


def temporal(dice):
    decimals = dice.randint(0, 6)

    def clock(hours):
        fraction = f"{dice.choice([0, dice.randrange(10**6)]):06}"[:decimals]
        return f"{dice.randint(0, hours):02}:{dice.randrange(60):02}:{dice.randrange(60):02}.{fraction}0"

    def date(first, last):
        return f"{dice.randint(first, last):04}-{dice.randint(1, 12):02}-{dice.randint(1, 28):02}"

    def or_zero(text):
        return quoted(text if dice.random() < 0.9 else "0000-00-00")

    # MySQL supports the dates from the year 1000 on.
    return dice.choice(
        [
            Type("year", lambda: str(dice.randint(1901, 2155))),
            Type("date", lambda: or_zero(date(1000, 9999))),
            Type(f"time({decimals})", lambda: quoted(dice.choice(["", "-"]) + clock(837))),
            Type(f"datetime({decimals})", lambda: or_zero(f"{date(1000, 9999)} {clock(23)}")),
            Type(f"timestamp({decimals})", lambda: or_zero(f"{date(1971, 2037)} {clock(23)}")),
        ]
    )


def text(dice):
    charset, alphabet = dice.choice(list(ALPHABETS.items()))
    name = dice.choice(["char(20)", "char(200)", "varchar(20)", "varchar(300)", "tinytext", "text", "longtext"])
    return Type(
        f"{name} CHARACTER SET {charset}", lambda: quoted("".join(dice.choices(alphabet, k=dice.randint(0, 20))))
    )


def binary(dice):
    name = dice.choice(["binary(8)", "binary(16)", "varbinary(8)", "varbinary(300)", "tinyblob", "mediumblob"])
    return Type(name, lambda: f"x'{bytes(dice.choices([0, 32, 97, 255], k=dice.randint(0, 8))).hex()}'")


def labelled(dice):
    labels = dice.sample(["a", "B", "two words", "é1", *(f"l{it}" for it in range(20))], dice.randint(1, 20))
    listed = ", ".join(map(quoted, labels))
    if dice.random() < 0.5:
        return Type(f"enum({listed})", lambda: quoted(dice.choice(labels)))
    return Type(f"set({listed})", lambda: quoted(",".join(dice.sample(labels, dice.randint(0, len(labels))))))


def document(dice):
    def value(depth):
        if depth and dice.random() < 0.6:
            items = [value(depth - 1) for _ in range(dice.randint(0, 3))]
            return dice.choice([items, {f"k{place}ä": item for place, item in enumerate(items)}])
        return dice.choice([None, True, 'a"\\\n😀', dice.randint(-(2**40), 2**40), 7, dice.uniform(-9, 9)])

    return Type("json", lambda: quoted(json.dumps(value(3))))


def spatial(dice):
    def point():
        return f"point({dice.randint(-99, 99)}, {dice.random()})"

    return dice.choice([Type("point", point), Type("geometry", lambda: f"linestring({point()}, {point()})")])


TYPES = [integer, integer, decimal, floating, bits, temporal, temporal, text, text, binary, labelled, document, spatial]


class Case:
    """A table. Each method returns statements, and notes what they do to its columns."""

    def __init__(self, name, dice):
        self.name = name
        self.dice = dice
        self.numbers = itertools.count(1)
        self.columns = {}
        self.nullable = set()
        # The types of all columns that it has ever had.
        self.types = {}

    def new_column(self, is_nullable):
        name = f"c{next(self.numbers)}"
        self.columns[name] = self.types[name] = self.dice.choice(TYPES)(self.dice)
        if is_nullable:
            self.nullable.add(name)
        return self.definition(name)

    def definition(self, name):
        return f"{name} {self.columns[name].sql} {'NULL' if name in self.nullable else 'NOT NULL'}"

    def value(self, name):
        return "NULL" if name in self.nullable and self.dice.random() < 0.15 else self.columns[name].value()

    def create(self):
        columns = ", ".join(self.new_column(self.dice.random() < 0.7) for _ in range(self.dice.randint(2, 10)))
        key = self.dice.choice([", PRIMARY KEY (id)"] * 3 + [", PRIMARY KEY (code, id)", ", UNIQUE (id)", ""])
        return [f"CREATE TABLE {self.name} (id int NOT NULL, code varchar(9) NOT NULL, {columns}{key})", *self.insert()]

    def insert(self):
        def row():
            return f"({next(self.numbers)}, '{self.dice.choice('aä')}', {', '.join(map(self.value, self.columns))})"

        rows = ", ".join(row() for _ in range(self.dice.randint(1, 3)))
        return [f"INSERT INTO {self.name} (id, code, {', '.join(self.columns)}) VALUES {rows}"]

    def some_rows(self):
        return f"WHERE id % 3 = {self.dice.randrange(3)}"

    def update(self):
        column = self.dice.choice(list(self.columns))
        return [f"UPDATE {self.name} SET {column} = {self.value(column)} {self.some_rows()}"]

    def change_key(self):
        return [f"UPDATE {self.name} SET id = -id {self.some_rows()}"]

    def delete(self):
        return [f"DELETE FROM {self.name} {self.some_rows()}"]

    def transaction(self):
        return ["BEGIN", *self.insert(), *self.update(), *self.delete(), self.dice.choice(["COMMIT", "ROLLBACK"])]

    def truncate(self):
        return [f"TRUNCATE {self.name}"]

    def alteration(self):
        old = self.dice.choice(list(self.columns))
        place = self.dice.choice(["", "FIRST", "AFTER id"])
        match self.dice.choice(["add", "add", "drop", "rename", "move", "convert"]):
            case "drop" if len(self.columns) > 1:
                del self.columns[old]
                return f"DROP {old}"
            case "rename":
                new = f"c{next(self.numbers)}"
                self.columns[new] = self.types[new] = self.columns.pop(old)
                self.nullable |= {new} if old in self.nullable else set()
                return f"RENAME COLUMN {old} TO {new}"
            case "move":
                self.nullable.add(old)
                return f"MODIFY {self.definition(old)} {place}"
            case "convert" if self.columns[old].sql.split()[0] in INTEGERS:
                self.columns[old] = Type("decimal(22,2)", self.columns[old].value)
                return f"MODIFY {self.definition(old)}"
        return f"ADD {self.new_column(is_nullable=True)} {place}"

    def alter(self):
        return [f"ALTER TABLE {self.name} {self.alteration()}", *self.insert()]

    def alter_online(self):
        """These are the statements of pt-online-schema-change, without its triggers."""
        new, old = f"_{self.name}_new", f"_{self.name}_old"
        copy = [f"CREATE TABLE {new} LIKE {self.name}", f"INSERT INTO {new} SELECT * FROM {self.name}"]
        swap = [f"RENAME TABLE {self.name} TO {old}, {new} TO {self.name}", f"DROP TABLE {old}"]
        return [*copy, f"ALTER TABLE {new} {self.alteration()}", *swap, *self.insert()]

    def history(self):
        changes = [self.insert, self.update, self.change_key, self.delete, self.transaction]
        steps = self.dice.choices(
            [*changes, self.alter, self.alter_online, self.truncate], [3, 4, 2, 2, 2, 3, 1, 1], k=10
        )
        return [statement for step in steps for statement in step()]
