"""The queries that a reader gets wrong, or cannot run, on tables that follow the specification."""

from .cases import Case
from .queries import Filter
from .schemas import Type


def loses_null(reader: str, of: Type) -> bool:
    """pyiceberg returns a list or a map of structs as empty if it is null."""
    return reader == "pyiceberg" and "element" in of.parts and of.parts["element"].kind in ("struct", "union")


def has_constant_struct(case: Case) -> bool:
    """Returns true if the partition values have all fields of a struct, so that a reader needs none of its columns."""
    constant = {path for path, term in case.partitioning.items() if term == "{}"}
    for path in constant:
        struct, outer = case.versions[0], path.split(".")[:-1]
        for name in outer:
            struct = struct.parts[name]
        if outer and all(".".join([*outer, name]) in constant for name in struct.parts):
            return True
    return False


def exceeds_first_precision(case: Case, where: Filter) -> bool:
    first = next(it.leaves()[where.path] for it in case.versions if where.path in it.leaves())
    return first.column != where.column and len(where.value.as_tuple().digits) > first.size


def is_in_added_struct(case: Case, where: Filter) -> bool:
    """DuckDB fails with an internal error if it reads a single field of a struct that an older file lacks."""
    struct = case.versions[0]
    for name in where.path.split(".")[:-1]:
        if name not in struct.parts:
            return True
        struct = struct.parts[name]
    return False


def known_flaw(reader: str, case: Case, where: Filter | None) -> str | None:
    if reader == "Spark" and any(it.column == "time" for it in case.type.walk()):
        return "has no time of day"
    if reader == "Spark" and has_constant_struct(case):
        return "misses that a struct of partition values is null"
    if where is None or where.value is None:
        return None
    transform = case.partitioning.get(where.path, "").partition("(")[0]
    match reader, transform, where.column.partition("(")[0]:
        case "pyiceberg", "{}", "uuid":
            return "cannot compare a partition value that is a UUID"
        case "pyiceberg", "{}", "double":
            return "rounds a partition value to a float"
        case "pyiceberg", "year" | "month", _ if where.value.year in (1, 9999):
            return "overflows at the limits of Python's calendar"
        case "pyiceberg", _, "decimal" if exceeds_first_precision(case, where):
            return "gives a literal the precision of a file from before the column was widened"
        case "Spark", _, "uuid" if where.operator != "=":
            return "orders UUIDs as text, but skips files in the order of Java"
        case "DuckDB", "bucket", "uuid":
            return "computes another bucket for a UUID"
        case "DuckDB", "truncate", "decimal":
            return "cannot truncate a decimal"
        case "DuckDB", "year" | "month" | "day" | "hour", _ if where.value.year < 1970:
            return "computes another partition for a time before 1970"
    return None
