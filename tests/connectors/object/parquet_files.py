"""Reads and writes Parquet with pyarrow, which shares no code with the connectors."""

import datetime, decimal, json, pathlib, sys

import pyarrow as pa
import pyarrow.parquet as pq


def read(directory):
    """Prints the types and the rows of each file."""
    files = []
    for path in sorted(pathlib.Path(directory).rglob("*.parquet")):
        table = pq.ParquetFile(path).read()
        table.validate(full=True)
        files.append({"types": {field.name: str(field.type) for field in table.schema}, "rows": table.to_pylist()})
    json.dump(files, sys.stdout, default=lambda time: time.isoformat())


def write(directory):
    """Writes a file with many types, three files with 2,000 numbers each, and one with a codec that is not supported."""
    time = datetime.datetime(2026, 1, 2, 3, 4, 5, 678000, datetime.timezone.utc)
    columns = {
        "bool": (True, pa.bool_()),
        "u64": (2**64 - 1, pa.uint64()),
        "float": (1.5, pa.float32()),
        "nan": (float("nan"), pa.float64()),
        "text": ('é"\n', pa.string()),
        "bytes": (b"\0\xff", pa.binary()),
        "decimal": (decimal.Decimal("-0.05"), pa.decimal128(20, 2)),
        "whole": (decimal.Decimal("120"), pa.decimal128(5, 0)),
        "date": (time.date(), pa.date32()),
        "time": (time.time(), pa.time64("us")),
        "instant": (time, pa.timestamp("us", "UTC")),
        "nanos": (time, pa.timestamp("ns", "UTC")),
        "list": ([[1, None], []], pa.list_(pa.list_(pa.int32()))),
        "struct": ({"a": "b"}, pa.struct([("a", pa.string())])),
        "map": ([(1, "one")], pa.map_(pa.int32(), pa.string())),
    }
    types = pa.table({name: pa.array([value, None], kind) for name, (value, kind) in columns.items()})
    pq.write_table(types, f"{directory}/0.parquet")
    variants = [{"compression": "gzip"}, {"data_page_version": "2.0"}, {"compression": "none", "use_dictionary": False}]
    for index, options in enumerate(variants):
        numbers = pa.table({"n": range(2000 * index, 2000 * index + 2000)})
        pq.write_table(numbers, f"{directory}/{index + 1}.parquet", row_group_size=700, **options)
    pq.write_table(types, f"{directory}/4.parquet", compression="brotli")


{"read": read, "write": write}[sys.argv[1]](sys.argv[2])
