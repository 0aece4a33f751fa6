"""Generates filters, and asks each reader for the rows of a table."""

import math
import operator
import random
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from pyiceberg import expressions

from .audit import internal, is_nan
from .readers import Table, literal
from .schemas import Type, at
from .spark import Spark

COMPARISONS = {
    "=": (operator.eq, expressions.EqualTo),
    "<": (operator.lt, expressions.LessThan),
    "<=": (operator.le, expressions.LessThanOrEqual),
    ">": (operator.gt, expressions.GreaterThan),
    ">=": (operator.ge, expressions.GreaterThanOrEqual),
}
SPARK_TYPES = {"timestamp": "timestamp_ntz", "timestamptz": "timestamp", "uuid": "string"}


@dataclass(frozen=True)
class Filter:
    path: str
    column: str
    operator: str
    value: Any = None

    def matches(self, row: Any) -> bool | None:
        """Returns None where engines disagree: about the order of NaN, and about the sign of zero."""
        found = at(row, self.path)
        if self.value is None:
            return (found is None) == (self.operator == "IS NULL")
        if is_nan(found) or isinstance(found, float) and found == self.value == 0:
            return None
        return found is not None and COMPARISONS[self.operator][0](found, self.value)

    def expression(self) -> Any:
        if self.value is None:
            return (expressions.IsNull if self.operator == "IS NULL" else expressions.NotNull)(self.path)
        return COMPARISONS[self.operator][1](self.path, internal(self.value))

    def sql(self, is_spark: bool = False) -> str:
        if self.value is None:
            return f"{self.path} {self.operator}"
        if isinstance(self.value, bytes):
            return f"{self.path} {self.operator} unhex('{self.value.hex()}')"
        text = format(self.value, "f") if isinstance(self.value, Decimal) else str(self.value)
        if is_spark:
            text, column = f"CAST(X'{text.encode().hex()}' AS string)", SPARK_TYPES.get(self.column, self.column)
            return f"{self.path} {self.operator} CAST({text} AS {column})"
        return f"{self.path} {self.operator} {literal(text)}::{self.column}"


def new_filter(dice: random.Random, path: str, of: Type, rows: list[Any]) -> Filter:
    value = at(dice.choice(rows), path)
    if value is None or isinstance(value, float) and not math.isfinite(value):
        return Filter(path, of.column, dice.choice(["IS NULL", "IS NOT NULL"]))
    return Filter(path, of.column, dice.choice(["=", *COMPARISONS]), value)


def select(reader: str, spark: Spark | None, table: Table, where: Filter | None, prunes: bool = True) -> list[Any]:
    """Returns all rows, or the column `seq` of those that pass a filter. Without `prunes`, DuckDB reads all columns."""
    if reader == "pyiceberg":
        found = table.load().scan(*[where.expression(), ("seq",)] if where else []).to_arrow()
    elif reader == "DuckDB":
        with table.duckdb() as cursor:
            if not prunes:
                cursor.execute("SET disabled_optimizers = 'unused_columns'")
            try:
                found = cursor.sql(f"SELECT seq FROM t WHERE {where.sql()}" if where else "FROM t").to_arrow_table()
            finally:
                cursor.execute("RESET disabled_optimizers")
    else:
        assert spark
        found = spark.select(table, "seq", where.sql(is_spark=True)) if where else spark.select(table)
    return list(found.to_pylist())
