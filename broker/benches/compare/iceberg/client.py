"""Writes the records of the Iceberg workloads, and reads their tables. Answers each line of JSON with another one.

A record is a function of its number, which DuckDB computes. So the same query gives the rows that a table must have.
"""

import functools
import io
import json
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import fastavro
from confluent_kafka import Producer
from iceberg.readers import Table, database, literal
from pyiceberg.catalog.noop import NoopCatalog
from pyiceberg.table import CommitTableResponse
from pyiceberg.table import Table as WritableTable
from pyiceberg.table.metadata import new_table_metadata
from pyiceberg.table.update import update_table_metadata

ORDER = fastavro.parse_schema(json.loads(Path(__file__).with_name("order.avsc").read_text()))
MACROS = """
CREATE MACRO pick(n, salt, choices) AS (hash(n * 16 + salt) % choices::UBIGINT)::BIGINT;
CREATE MACRO orders(start, stop) AS TABLE SELECT
    n AS id, 1700000000000 + 10 * n + pick(n, 0, 10) AS placed, md5(n::TEXT) AS session,
    ['placed', 'paid', 'shipped', 'returned'][1 + pick(n, 1, 4)] AS status,
    (pick(n, 2, 100000) * 0.01)::DECIMAL(12, 2) AS total, pick(n, 3, 10) = 0 AS is_gift,
    if(pick(n, 4, 5) = 0, 'SPRING-' || pick(n, 5, 100), NULL) AS coupon,
    {id: c, email: 'customer.' || c || '@example.com', street: c % 200 || ' ' || md5(c::TEXT)[:8] || ' Street',
     city: 'City of ' || c % 2000} AS customer,
    [{sku: 'SKU-' || pick(8 * n + i, 7, 50000), quantity: 1 + pick(8 * n + i, 8, 5)::INT,
      weight: pick(8 * n + i, 9, 5000) / 100} FOR i IN range(1 + pick(n, 10, 4))] AS items,
    'https://shop.example.com/products/' || pick(n, 11, 50000) || '?campaign=' || pick(n, 12, 300) AS page,
    'Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 Chrome/' || 100 + pick(n, 13, 40) || '.0.0.0' AS agent
  FROM (SELECT n, pick(n, 6, 1000000) AS c FROM range(start, stop) numbers(n));
CREATE MACRO account_id(n, keys) AS if(n < keys, n, pick(n, 0, keys));
CREATE MACRO is_deletion(n, keys) AS n >= keys AND n % 20 = 19;
CREATE MACRO account(n, keys) AS {id: account_id(n, keys), version: n, balance: pick(n, 1, 10000000),
    email: 'customer.' || account_id(n, keys) || '@example.com', token: md5(n::TEXT)};
"""
# Records are encoded in chunks of this size.
CHUNK = 10_000
Record = tuple[bytes | None, bytes | None]


def rows(query: str) -> list[Any]:
    return list(database().execute(query).fetchall())


@functools.cache
def orders(start: int, stop: int) -> list[Record]:
    encoded: list[Record] = []
    for (row,) in rows(f"SELECT o FROM orders({start}, {stop}) o"):
        fastavro.schemaless_writer(buffer := io.BytesIO(), ORDER, row)
        encoded.append((None, buffer.getvalue()))
    return encoded


def long(value: int) -> bytes:
    value, digits = 2 * value, bytearray()
    while value > 127:
        digits.append(value & 127 | 128)
        value >>= 7
    return bytes((*digits, value))


@functools.lru_cache(maxsize=1)
def accounts(start: int, stop: int, keys: int) -> list[Record]:
    """Each key is first inserted. Later records update random keys, or delete them."""
    query = f"SELECT is_deletion(n, {keys}), unnest(account(n, {keys})) FROM range({start}, {stop}) numbers(n)"
    encoded: list[Record] = []
    for is_deletion, number, version, balance, email, token in rows(query):
        key, texts = long(number), f"{2 * len(email):c}{email}{2 * len(token):c}{token}"
        encoded.append((key, None if is_deletion else key + long(version) + long(balance) + texts.encode()))
    return encoded


def records(start: int, stop: int, keys: int) -> Iterator[Record]:
    for first in range(start - start % CHUNK, stop, CHUNK):
        chunk = accounts(first, first + CHUNK, keys) if keys else orders(first, first + CHUNK)
        yield from chunk[max(start - first, 0) : stop - first]


@functools.lru_cache(maxsize=1)
def producer(bootstrap: str) -> Any:
    # The producer outlives its broker, and must not create its topics on the next one.
    config = {"enable.idempotence": True, "allow.auto.create.topics": False, "linger.ms": 50, "log_level": 0}
    return Producer({"bootstrap.servers": bootstrap, **config})


def fill(bootstrap: str, topic: str, ids: list[int], start: int, stop: int, keys: int) -> dict[str, int]:
    """Writes accounts if there are keys, and else orders. The ids are those of the schemas of key and value."""
    if start == 0:
        producer.cache_clear()  # Another broker can have the same address.
    client, size = producer(bootstrap), 0
    key_id, value_id = (number.to_bytes(5, "big") for number in ids)
    for number, (key, value) in enumerate(records(start, stop, keys), 1):
        client.produce(topic, value and value_id + value, key and key_id + key)
        size += len(value or b"")
        if number % 50_000 == 0:
            client.flush()
    client.flush()
    return {"bytes": size}


def scan(location: str) -> str:
    return f"iceberg_scan({literal(location)})"


def check(location: str, stop: int, keys: int) -> dict[str, int]:
    """Compares the number of rows, and the sum of the hashes of all their values."""
    if keys:
        last = f"SELECT max(n) AS n FROM range({stop}) numbers(n) GROUP BY account_id(n, {keys})"
        wanted = f"SELECT unnest(account(n, {keys})) FROM ({last}) WHERE NOT is_deletion(n, {keys})"
        found = f"SELECT id, version, balance, email, token FROM {scan(location)}"
    else:
        wanted = f"FROM orders(0, {stop})"
        found = f"SELECT * REPLACE (epoch_ms(placed) AS placed, total::DECIMAL(12, 2) AS total) FROM {scan(location)}"
    sums = [rows(f"SELECT count(*), sum(hash(r)) FROM ({query}) r")[0] for query in (wanted, found)]
    assert sums[0] == sums[1], f"the records have the count and checksum {sums[0]}, and the table {sums[1]}"
    return {"rows": sums[0][0]}


def has_version(location: str, version: int) -> dict[str, bool]:
    return {"found": bool(rows(f"SELECT id FROM {scan(location)} WHERE version = {version}"))}


def files(location: str) -> dict[str, int]:
    table = Table(location).load()
    manifests = table.current_snapshot().manifests(table.io)
    return {
        "manifests": len(manifests),
        "files": sum(it.added_files_count + it.existing_files_count for it in manifests),
    }


class FileCatalog(NoopCatalog):  # type: ignore[misc]
    """Writes the metadata of a table to the same file at each commit."""

    def commit_table(self, table: Any, _requirements: Any, updates: Any) -> Any:
        metadata = update_table_metadata(table.metadata, updates)
        Path(table.metadata_location).write_text(metadata.model_dump_json())
        return CommitTableResponse(metadata=metadata, metadata_location=table.metadata_location)


def query_times(location: str, query: str) -> dict[str, float]:
    """Times a query on a table, and in turn on a copy that pyiceberg has written in one commit."""
    table = Table(location).load()
    with tempfile.TemporaryDirectory() as folder:
        metadata = new_table_metadata(table.schema(), table.spec(), table.sort_order(), folder, {})
        copy = f"{folder}/metadata/v1.metadata.json"
        WritableTable(("copy",), metadata, copy, table.io, FileCatalog("copy")).append(table.scan().to_arrow())
        times: dict[str, list[float]] = {"aged_s": [], "fresh_s": []}
        results = []
        for name, source in [("aged_s", location), ("fresh_s", copy)] * 5:
            began = time.monotonic()
            results.append(sorted(rows(query.format(scan(source)))))
            times[name].append(time.monotonic() - began)
    assert all(it == results[0] for it in results), "the table and its copy give different results"
    return {name: statistics.median(values) for name, values in times.items()}


def main() -> None:
    commands: list[Callable[..., object]] = [fill, check, has_version, files, query_times]
    database().execute(MACROS)
    for line in sys.stdin:
        request = json.loads(line)
        try:
            answer = {it.__name__: it for it in commands}[request.pop("command")](**request)
        except AssertionError as error:
            answer = {"error": str(error)}
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
