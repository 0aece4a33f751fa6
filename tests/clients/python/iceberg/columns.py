"""The types of PostgreSQL, through postgres-cdc in each format, as DuckDB reads them from the table."""

from pyiceberg.exceptions import NoSuchTableError

from harness.cluster import Cluster
from harness.ports import HOST
from harness.waiting import until
from harness.web import Refused

from .programs import Run, postgres
from .readers import Table, literal

UUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
# The type in PostgreSQL, the declaration for plain JSON, the type in DuckDB, and a value that both databases can parse.
COLUMNS = [
    ("boolean", "BOOLEAN", "BOOLEAN", "true"),
    ("smallint", "SMALLINT", "INTEGER", "-32768"),
    ("bigint", "BIGINT", "BIGINT", "9223372036854775807"),
    ("real", "REAL", "FLOAT", "0.1"),
    ("float8", "DOUBLE", "DOUBLE", "1e300"),
    ("numeric(38, 9)", "NUMERIC(38, 9)", "DECIMAL(38,9)", "-" + "9" * 29 + ".000000001"),
    ("numeric", "NUMERIC", "VARCHAR", "1" * 50 + ".50"),
    ("bytea", "BYTEA", "BLOB", r"\xff"),
    ("date", "DATE", "DATE", "1500-02-28"),
    ("date", "DATE", "DATE", "infinity"),
    ("time(3)", "TIME", "TIME", "23:59:59.999"),
    ("timestamp", "TIMESTAMP", "TIMESTAMP", "1969-12-31 23:59:59.999999"),
    ("timestamp(3)", "TIMESTAMP", "TIMESTAMP", "-infinity"),
    ("timestamptz", "TIMESTAMPTZ", "TIMESTAMP WITH TIME ZONE", "12026-01-31 12:00:00.5+05:30"),
    ("jsonb", "JSON", "VARCHAR", '{"a": "é"}'),
    # These are too large for their row, so an update has placeholders for them.
    ("text", "TEXT", "VARCHAR", "x" * 3000),
    ("bytea", "BYTEA", "BLOB", "x" * 3000),
    ("int[]", "INT[]", "INTEGER[]", str(list(range(1000)))),
    ("numeric(9, 2)[]", "NUMERIC(9, 2)[]", "DECIMAL(9,2)[]", str([1.25] * 500)),
    ("date[]", "DATE[]", "DATE[]", "[" + ",".join(["2026-01-31"] * 1000) + "]"),
]
CONVERTERS = {"avro": "AvroConverter", "protobuf": "ProtobufConverter", "json": "JsonSchemaConverter", "plain": ""}
UNWRAP = {
    "mode": "upsert",
    "transforms": "unwrap",
    "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
    "transforms.unwrap.delete.tombstone.handling.mode": "tombstone",
}


def setup() -> str:
    """Returns the statements for a table in which row 0 has nulls, and rows 1 to 3 have the values."""
    statements = [
        f"CREATE TABLE kinds (id int, tenant uuid DEFAULT '{UUID}', edits int DEFAULT 0, PRIMARY KEY (tenant, id))",
        "INSERT INTO kinds (id) VALUES (0), (1), (2), (3)",
    ]
    for number, (of, _, _, value) in enumerate(COLUMNS):
        storage = f", ALTER c{number} SET STORAGE EXTERNAL" if len(value) > 1000 else ""
        text = literal(value.replace("[", "{").replace("]", "}"))
        statements += [
            f"ALTER TABLE kinds ADD c{number} {of}{storage}",
            f"UPDATE kinds SET c{number} = {text} WHERE id > 0",
        ]
    return ";".join(statements)


def deploy(run: Run, cluster: Cluster, port: object) -> None:
    declared = "id INT, tenant TEXT, edits INT" + "".join(f", c{at} {it[1]}" for at, it in enumerate(COLUMNS))
    for name, converter in CONVERTERS.items():
        common = {"key.converter": converter, "value.converter": converter} if converter else {}
        source = {"connector.class": "postgres-cdc", "topic.prefix": name, "grants.network": f"{HOST}:{port}"}
        source |= {"database.hostname": HOST, "database.port": str(port)}
        source |= {"database.user": "postgres", "database.dbname": "postgres"}
        cluster.request("PUT", f"/connectors/source-{name}/config", common | source)
        sink = {"connector.class": "iceberg", "topics.regex": f"{name}[.].*", "table": name, "commit.interval": "200ms"}
        sink |= {"infinity": "extreme"}
        sink |= dict.fromkeys(["warehouse", "grants.write"], str(run.home / "lake")) | (common or {"columns": declared})
        cluster.request("PUT", f"/connectors/{name}/config", sink)
        if name == "avro":
            cluster.request("PUT", "/connectors/unwrapped/config", sink | UNWRAP | {"table": "unwrapped"})


def expect(cluster: Cluster, name: str, rows: list[tuple[int, int]]) -> None:
    """Waits for the rows with these ids and edits, and checks their other columns."""
    table = Table(f"millrace.{name}", {"uri": f"http://{cluster.nodes[0].http}/iceberg"})

    def has_rows() -> bool:
        status = cluster.request("GET", "/connectors?expand=status")
        assert "FAILED" not in str(status), status
        try:
            with table.duckdb() as cursor:
                return bool(
                    cursor.sql(f"SELECT id, edits FROM t WHERE tenant = '{UUID}' ORDER BY id").fetchall() == rows
                )
        except NoSuchTableError as error:
            raise Refused(str(status)) from error

    until(f"the rows of {name}", has_rows, 1)
    with table.duckdb() as cursor:
        cursor.register("found", cursor.sql("FROM t").to_arrow_table())
        for number, (of, _, wanted, value) in enumerate(COLUMNS):
            is_equal = f"c{number} IS NOT DISTINCT FROM if(id > 0, {literal(value)}::{wanted}, NULL)"
            found = cursor.sql(f"SELECT DISTINCT typeof(c{number}), {is_equal} FROM found").fetchall()
            assert found == [(wanted, True)], f"{name}: the column c{number} of the type {of} gives {found}"


def main(run: Run) -> None:
    with postgres(run.processes) as database, run.cluster(1) as cluster:
        database.sql(setup())
        cluster.start()
        deploy(run, cluster, database.port)
        for name in [*CONVERTERS, "unwrapped"]:
            expect(cluster, name, [(0, 0), (1, 0), (2, 0), (3, 0)])
        database.sql("UPDATE kinds SET edits = 1; UPDATE kinds SET id = 4 WHERE id = 2; DELETE FROM kinds WHERE id = 3")
        for name in [*CONVERTERS, "unwrapped"]:
            expect(cluster, name, [(0, 1), (1, 1), (4, 1)])
