"""Holds the schema of a table against its case, and each entry of its manifests against the rows of its file.

A reader skips a file by its entry alone. If all entries are right, no filter can miss a row.
"""

import math
import os
import uuid
from collections import Counter
from datetime import UTC, date, datetime, time
from typing import Any
from unittest.mock import patch

import pyarrow.parquet
from pyiceberg.avro.decoder import StreamingBinaryDecoder
from pyiceberg.conversions import from_bytes
from pyiceberg.manifest import DataFileContent

from .schemas import EPOCH, MICROSECOND, Type, at


def check_type(path: str, of: Type, column: Any) -> None:
    if of.kind in ("struct", "union"):
        assert {it.name for it in column.fields} == of.parts.keys(), f"{path} has other fields: {column}"
        for it in column.fields:
            check_type(f"{path}.{it.name}", of.parts[it.name], it.field_type)
    elif of.parts:
        check_type(f"{path}[]", of.parts["element"], column.element_type if of.kind == "list" else column.value_type)
    else:
        assert str(column) == of.column, f"{path} is {column} instead of {of.column}"


def internal(value: Any) -> Any:
    """Returns a value as pyiceberg's transforms and bounds have it."""
    match value:
        case datetime():
            return (value.replace(tzinfo=UTC) - EPOCH) // MICROSECOND
        case date():
            return (value - EPOCH.date()).days
        case time():
            return internal(datetime.combine(EPOCH, value))
        case uuid.UUID():
            return value.bytes
    return value


def is_nan(value: Any) -> bool:
    return isinstance(value, float) and math.isnan(value)


def check_bounds(what: str, of: Any, values: list[Any], lower: bytes | None, upper: bytes | None) -> None:
    if not (ordered := [it for it in values if it is not None and not is_nan(it)]):
        return
    # Engines order NaN and UUIDs differently, so their bounds can be wider than the values, or absent.
    is_disputed = str(of) == "uuid" or any(map(is_nan, values))
    for bound, extreme in [(lower, min), (upper, max)]:
        wanted = extreme(ordered)
        found = None if bound is None else internal(from_bytes(of, bound))
        if is_disputed or isinstance(wanted, str | bytes) and len(wanted) > 16:
            assert found is None or extreme(found, wanted) == found, f"{what}: {wanted!r} is beyond the bound {found!r}"
        else:
            assert found == wanted, f"{what}: the {extreme.__name__} is {wanted!r}, and its bound {found!r}"


def check_data(table: Any, file: Any, rows: list[Any], paths: list[str]) -> None:
    schema = table.schema()
    for path in paths:
        column, values = schema.find_field(path), [internal(at(row, path)) for row in rows]
        what, number, nulls = f"{path} of {file.file_path}", column.field_id, values.count(None)
        # A file has no statistics for a later column.
        if number in file.value_counts or nulls < len(rows):
            found = [
                (it or {}).get(number, 0) for it in (file.value_counts, file.null_value_counts, file.nan_value_counts)
            ]
            assert found == [len(rows), nulls, sum(map(is_nan, values))], f"{what} has the counts {found}: {values}"
            check_bounds(what, column.field_type, values, file.lower_bounds.get(number), file.upper_bounds.get(number))
    for position, field in enumerate(table.spec().fields):
        transform, path = (
            field.transform.transform(schema.find_type(field.source_id)),
            schema.find_column_name(field.source_id),
        )
        wanted, stated = [transform(internal(at(row, path))) for row in rows], internal(file.partition[position])
        assert all(it == stated or is_nan(it) and is_nan(stated) for it in wanted), f"{field} is {stated!r}: {wanted}"


def check_files(table: Any, of: Type) -> Counter[str]:
    """Returns the totals of the files, under the names that they have in the summary of a snapshot."""
    totals: Counter[str] = Counter()
    for manifest in table.current_snapshot().manifests(table.io):
        # The compiled decoder rounds a double to a float.
        with patch("pyiceberg.avro.file.new_decoder", StreamingBinaryDecoder):
            files = [entry.data_file for entry in manifest.fetch_manifest_entry(table.io)]
        assert len(files) == manifest.added_files_count + manifest.existing_files_count, f"{manifest} miscounts"
        for file in files:
            path = file.file_path.removeprefix("file://")
            rows = pyarrow.parquet.ParquetFile(path).read(use_threads=False).to_pylist()
            assert (file.record_count, file.file_size_in_bytes) == (len(rows), os.path.getsize(path)), path
            if file.content == DataFileContent.DATA:
                check_data(table, file, rows, list(of.leaves()))
                totals.update({"total-data-files": 1, "total-records": len(rows)})
            else:
                positions = [(row["file_path"], row["pos"]) for row in rows]
                assert positions == sorted(positions), f"{path} is not sorted"
                totals.update({"total-delete-files": 1, "total-position-deletes": len(rows)})
        if manifest.partitions:
            check_summaries(table, manifest, files)
    summary = table.current_snapshot().summary
    assert all(summary[key] == str(count) for key, count in totals.items()), f"{summary} differs from {totals}"
    return totals


def check_summaries(table: Any, manifest: Any, files: list[Any]) -> None:
    for position, field in enumerate(table.spec().partition_type(table.schema()).fields):
        summary = manifest.partitions[position]
        for value in (internal(file.partition[position]) for file in files):
            if value is None or is_nan(value):
                is_covered = summary.contains_null if value is None else summary.contains_nan
            else:
                bounds = [
                    internal(from_bytes(field.field_type, it)) for it in (summary.lower_bound, summary.upper_bound)
                ]
                is_covered = bounds[0] <= value <= bounds[1]
            assert is_covered, f"the summary of {manifest.manifest_path} lacks {value!r}"
