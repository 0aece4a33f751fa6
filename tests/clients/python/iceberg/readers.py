"""Opens tables with pyiceberg and DuckDB. As a program, it answers the lines of tests/connectors/iceberg/support.rs."""

import contextlib
import functools
import importlib.resources
import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import duckdb
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.table import StaticTable


def literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


@functools.cache
def database() -> Any:
    """Returns DuckDB with the extensions from their Python packages. It downloads none."""
    connection = duckdb.connect(config={"autoinstall_known_extensions": False, "threads": 1})
    for name in ("avro", "httpfs", "iceberg"):
        folder = importlib.resources.files(f"duckdb_extension_{name}") / "extensions" / f"v{duckdb.__version__}"
        connection.load_extension(str(folder / f"{name}.duckdb_extension"))
    connection.execute("SET GLOBAL TimeZone = 'UTC'; SET GLOBAL enable_external_file_cache = false")
    return connection


@contextlib.contextmanager
def session() -> Iterator[Any]:
    """Yields a connection to DuckDB, and afterwards removes what it has attached."""
    with database().cursor() as cursor:
        try:
            yield cursor
        finally:
            cursor.execute("USE memory")
            attached = "SELECT database_name FROM duckdb_databases() WHERE type = 'iceberg'"
            for (name,) in cursor.execute(attached).fetchall():
                cursor.execute(f"DETACH {identifier(name)}")
            for (name,) in cursor.execute("SELECT name FROM duckdb_secrets() WHERE NOT persistent").fetchall():
                cursor.execute(f"DROP TEMPORARY SECRET {identifier(name)}")


@dataclass(frozen=True)
class Table:
    """The table `NAMESPACE.NAME` of the REST catalog at the property `uri`, or else a location with a version hint."""

    name: str
    properties: dict[str, str] = field(default_factory=dict)

    def load(self) -> Any:
        """Returns the table of pyiceberg."""
        if "uri" in self.properties:
            table = RestCatalog("lake", **self.properties).load_table(self.name)
            self.check_local(table.location())
            return table
        self.check_local(self.name)
        return StaticTable.from_metadata(self.name, self.properties)

    def check_local(self, location: str) -> None:
        # Without these properties, the readers would ask Amazon.
        has_store = location.startswith("s3:") and {"s3.endpoint", "s3.region"} <= self.properties.keys()
        assert location.startswith(("/", "file:")) or has_store, f"the reader has no endpoint for {location}"

    @contextlib.contextmanager
    def duckdb(self) -> Iterator[Any]:
        """Yields a connection in which the table has the name `t`."""
        self.load()
        quoted = {key: literal(it) for key, it in self.properties.items()}
        with session() as cursor:
            if "s3.endpoint" in quoted:
                cursor.execute(
                    f"CREATE SECRET (TYPE s3, ENDPOINT {quoted['s3.endpoint'].replace('http://', '')}, USE_SSL false, "
                    f"URL_STYLE 'path', KEY_ID {quoted['s3.access-key-id']}, SECRET {quoted['s3.secret-access-key']})"
                )
            source = f"iceberg_scan({literal(self.name)})"
            if "uri" in quoted:
                login = f"TOKEN {quoted['token']}" if "token" in quoted else "AUTHORIZATION_TYPE 'none'"
                options = f"TYPE iceberg, ENDPOINT {quoted['uri']}, {login}, ACCESS_DELEGATION_MODE 'none'"
                cursor.execute(f"ATTACH {quoted.get('warehouse', literal(''))} AS lake ({options})")
                source = ".".join(map(identifier, ["lake", *self.name.rsplit(".", 1)]))
            cursor.execute(f"CREATE TEMPORARY VIEW t AS FROM {source}")
            yield cursor


def answer(request: dict[str, Any]) -> Any:
    table = Table(request["name"], request["properties"]) if "name" in request else None
    if "sql" in request:
        with table.duckdb() if table else session() as cursor:
            return cursor.execute(request["sql"]).fetchall()
    names = {"table": table and table.load(), "json": json, "result": None}
    exec(request["python"], names)  # noqa: S102 - The code is part of the calling test.
    return names["result"]


def serve() -> None:
    for line in sys.stdin:
        try:
            with contextlib.redirect_stdout(sys.stderr):
                result = {"result": answer(json.loads(line))}
            text = json.dumps(
                result, default=lambda it: it.hex() if isinstance(it, bytes) else str(it), allow_nan=False
            )
        except Exception as error:  # noqa: BLE001 - The calling test judges it.
            text = json.dumps({"error": f"{type(error).__name__}: {error}"})
        print(text, flush=True)


if __name__ == "__main__":
    serve()
