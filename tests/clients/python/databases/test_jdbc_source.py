"""The plugin jdbc-source with real servers. "Report N" is an issue of confluentinc/kafka-connect-jdbc."""

import contextlib
import io
import itertools
import json
import random
import threading
import time
import uuid
from datetime import UTC, date, datetime
from decimal import Decimal

import fastavro
import psycopg
import pymysql
import pytest

from harness.ports import HOST
from harness.web import Refused
from iceberg.programs import postgres

from .broker import Broker, cases, decoded, seed
from .http_sinks import await_problem, tolerant
from .mysql import KINDS, MySql, run

MODES = ["incrementing", "timestamp", "timestamp+incrementing"]


class PostgresDatabase:
    """Its role `reader` can only select."""

    is_postgres = True
    namespace = "public"
    counter = "bigserial PRIMARY KEY"
    local = "timestamp"
    changed = "timestamptz NOT NULL DEFAULT now()"

    def __init__(self, server):
        self.server = server
        self.address = f"{HOST}:{server.port}"
        self.url = f"jdbc:postgresql://{self.address}/postgres?user=reader"
        server.sql("CREATE ROLE reader LOGIN; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO reader")

    def connect(self):
        return psycopg.connect(host=HOST, port=self.server.port, user="postgres", autocommit=True)

    @staticmethod
    def run(session, statements):
        cursor = session.execute(statements)
        return cursor.fetchall() if cursor.description else []

    def sql(self, statements):
        with self.connect() as session:
            return self.run(session, statements)

    def interrupt(self):
        self.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'reader'")


class MySqlDatabase:
    """Its account `reader` can only select, and see the other sessions."""

    is_postgres = False
    namespace = "shop"
    counter = "bigint AUTO_INCREMENT PRIMARY KEY"
    local = "datetime(6)"
    changed = "timestamp NOT NULL DEFAULT now()"
    run = staticmethod(run)

    def __init__(self, server):
        self.server = server
        self.address = server.address
        self.url = server.url("shop") + "?user=reader"
        server.sql("CREATE DATABASE shop; CREATE USER reader; GRANT SELECT, PROCESS ON *.* TO reader")

    def connect(self):
        return self.server.connect(database="shop")

    def sql(self, statements):
        with self.connect() as session:
            return run(session, statements)

    def interrupt(self):
        self.server.restart()


@pytest.fixture(scope="module", params=["postgres", *KINDS])
def database(processes, request):
    if request.param == "postgres":
        with postgres(processes, "--max_prepared_transactions=1") as server:
            yield PostgresDatabase(server)
    else:
        with MySql(processes, request.param) as server:
            yield MySqlDatabase(server)


def only_for(database, is_postgres):
    if database.is_postgres != is_postgres:
        pytest.skip("it concerns the other kind of server")


def create(database, columns=None):
    table = "t" + uuid.uuid4().hex[:10]
    database.sql(f"CREATE TABLE {table} ({columns or f'id {database.counter}, at {database.changed}, n int'})")
    return table


def deploy(broker, database, table, mode, settings=None):
    """Starts a source with the name of its table, and returns its topic."""
    broker.add("jdbc-source")
    config = {"connector.class": "jdbc-source", "connection.url": database.url, "grants.network": database.address}
    config |= {"mode": mode, "topic.prefix": "db-", "table.whitelist": table, "timestamp.column.name": "at"}
    config |= {"poll.interval.ms": 600_000 if mode == "bulk" else 100}
    broker.deploy(table, {key: it for key, it in (config | (settings or {})).items() if it is not None})
    return f"db-{table}"


def read(broker, topic, count):
    return [json.loads(message.value(), parse_float=Decimal) for message in broker.at_least(topic, count)]


def numbers(broker, topic, count):
    return [row["n"] for row in read(broker, topic, count)]


def restart(broker):
    broker.kill()
    broker.start()


def test_a_row_that_commits_late_is_not_skipped(broker, database):
    """Reports 172 and 1015. A transaction that writes only later has an early time in PostgreSQL."""
    tables = [create(database) for _ in MODES]
    topics = [deploy(broker, database, table, mode) for table, mode in zip(tables, MODES, strict=True)]

    def insert(n):
        return "; ".join(f"INSERT INTO {table} (n) VALUES ({n})" for table in tables)

    database.sql(insert(0))
    assert [numbers(broker, topic, 1) for topic in topics] == [[0]] * 3
    with database.connect() as late:
        database.run(late, "BEGIN; " + insert(1))
        database.sql(insert(2))
        for table in tables:
            await_problem(broker, table, "new rows wait for the transaction")
        database.run(late, "COMMIT")
    assert [sorted(numbers(broker, topic, 3)) for topic in topics] == [[0, 1, 2]] * 3


def test_a_statement_that_waits_for_a_lock_is_not_skipped(broker, database):
    """InnoDB does not know it yet, although it has its time. Neither has PostgreSQL given it an id."""
    table, locked = create(database), create(database)
    database.sql(f"INSERT INTO {locked} (n) VALUES (1)")
    topic = deploy(broker, database, table, "timestamp")
    with database.connect() as holder:
        database.run(holder, f"BEGIN; LOCK {locked}" if database.is_postgres else f"LOCK TABLES {locked} WRITE")
        late = threading.Thread(target=database.sql, args=[f"INSERT INTO {table} (n) SELECT n FROM {locked}"])
        late.start()
        await_problem(broker, table, "new rows wait for")
        database.sql(f"INSERT INTO {table} (n) VALUES (2)")
        database.run(holder, "COMMIT" if database.is_postgres else "UNLOCK TABLES")
        late.join()
    assert numbers(broker, topic, 2) == [1, 2]


def test_a_prepared_transaction_is_awaited_after_its_session_has_ended(broker, database):
    table = create(database)
    form = (
        "BEGIN; {}; PREPARE TRANSACTION 'x'" if database.is_postgres else "XA START 'x'; {}; XA END 'x'; XA PREPARE 'x'"
    )
    database.sql(form.format(f"INSERT INTO {table} (n) VALUES (1)"))
    database.sql(f"INSERT INTO {table} (n) VALUES (2)")
    topic = deploy(broker, database, table, "incrementing")
    await_problem(broker, table, "new rows wait for")
    database.sql("COMMIT PREPARED 'x'" if database.is_postgres else "XA COMMIT 'x'")
    assert numbers(broker, topic, 2) == [1, 2]


def test_the_missing_right_is_named_and_can_be_done_without(broker, database):
    only_for(database, is_postgres=False)
    table = create(database)
    database.sql(f"INSERT INTO {table} (n) VALUES (1); CREATE USER {table}; GRANT SELECT ON shop.* TO {table}")
    url = {"connection.url": database.url.replace("reader", table)}
    topic = deploy(broker, database, table, "incrementing", url)
    assert "GRANT PROCESS" in broker.await_state(table, "FAILED")["trace"]
    deploy(broker, database, table, "incrementing", url | {"open.transactions": "ignore"})
    assert numbers(broker, topic, 1) == [1]


def test_a_replica_is_a_problem(broker, database):
    only_for(database, is_postgres=False)
    table = create(database)
    database.sql(f"INSERT INTO {table} (n) VALUES (1); SET GLOBAL read_only = 1")
    topic = deploy(broker, database, table, "incrementing")
    await_problem(broker, table, "replica")
    database.sql("SET GLOBAL read_only = 0")
    assert numbers(broker, topic, 1) == [1]


def test_no_row_is_read_twice_or_left_out_at_the_edges(broker, database):
    """Reports 99 and 712: microseconds repeat the last row. Report 541: 1970. Reports 598 and 640: equal timestamps."""
    table = create(database, f"n int, at {database.local} NOT NULL")
    times = ["1960-01-01 00:00:00", "1970-01-01 00:00:00", "2020-01-01 00:00:00.000001", "2020-01-01 00:00:00.000001"]
    database.sql(f"INSERT INTO {table} VALUES " + ", ".join(f"({n}, '{at}')" for n, at in enumerate(times)))
    topic = deploy(broker, database, table, "timestamp")
    assert len(read(broker, topic, 4)) == 4
    restart(broker)
    database.sql(f"INSERT INTO {table} VALUES (4, '2020-01-01 00:00:00.000002')")
    broker.until("the last row", lambda: 4 in numbers(broker, topic, 5))
    assert sorted(numbers(broker, topic, 5)) == [0, 1, 2, 3, 4]
    (offset,) = broker.request("GET", f"/connectors/{table}/offsets")["offsets"]
    assert offset["partition"] == {"protocol": "1", "table": f"{database.namespace}.{table}"}
    assert offset["offset"] == {"timestamp": 1_577_836_800_000, "timestamp_nanos": 2000}


def test_a_table_that_is_larger_than_the_memory_is_streamed(broker, database):
    """Report 34. All rows have one timestamp, and the first number is negative."""
    table = create(database, f"n int NOT NULL, at {database.local} NOT NULL, pad text")
    digits = "(" + " UNION ALL ".join(f"SELECT {digit} AS d" for digit in range(10)) + ")"
    rows = "a.d + 10 * b.d + 100 * c.d + 1000 * e.d - 5, '2020-01-01', repeat('x', 6000)"
    database.sql(f"INSERT INTO {table} SELECT {rows} FROM {digits} a, {digits} b, {digits} c, {digits} e")
    topic = deploy(broker, database, table, "timestamp", {"limits.memory": "48MiB"})
    broker.until("the offset", lambda: broker.request("GET", f"/connectors/{table}/offsets")["offsets"])
    assert sorted(numbers(broker, topic, 10_000)) == list(range(-5, 9995))


def test_a_query_can_have_its_own_condition(broker, database):
    """Report 566. Report 31: the incrementing column is a decimal."""
    table = create(database, "id decimal(30) NOT NULL, n int")
    database.sql(f"INSERT INTO {table} VALUES (1, 1), (2, 2), ({10**25}, 3)")
    query = f"SELECT t.id, t.n FROM {table} t WHERE t.n <> 2 -- odd"
    settings = {"query": query, "table.whitelist": None, "topic.prefix": table, "incrementing.column.name": "t.ID"}
    deploy(broker, database, table, "incrementing", settings)
    assert numbers(broker, table, 2) == [1, 3]
    database.sql(f"INSERT INTO {table} VALUES ({10**25 + 1}, 4)")
    assert numbers(broker, table, 3) == [1, 3, 4]


def test_local_times_are_in_the_zone_of_the_config(broker, database):
    """Reports 103 and 242: in a zone ahead of UTC, new rows seem to be in the future."""
    table = create(database, f"n int, at {database.local} NOT NULL")
    now = int(time.time())
    local = datetime.fromtimestamp(now + 9 * 3600, UTC).strftime("%Y-%m-%d %H:%M:%S")
    database.sql(f"INSERT INTO {table} VALUES (0, '2020-01-01 00:00:00'), (1, '{local}')")
    settings = {"db.timezone": "Asia/Tokyo", "timestamp.granularity": "connect_logical"}
    topic = deploy(broker, database, table, "timestamp", settings | {"timestamp.initial": (now - 60) * 1000})
    assert read(broker, topic, 1) == [{"n": 1, "at": now * 1000}]


def test_a_server_that_is_behind_utc_needs_a_zone(broker, database):
    table = create(database, f"at {database.local} NOT NULL")
    setting = "ALTER ROLE reader SET TimeZone" if database.is_postgres else "SET GLOBAL time_zone"
    database.sql(f"{setting} = '{'America/Lima' if database.is_postgres else '-05:00'}'")
    try:
        deploy(broker, database, table, "timestamp")
        assert "db.timezone" in broker.await_state(table, "FAILED")["trace"]
    finally:
        database.sql(f"{setting} = '+00:00'")


COMMON_VALUES = [
    ("decimal(20,4)", "-183.9382", Decimal("-183.9382"), None),
    ("double precision", "0.30000000000000004", Decimal("0.30000000000000004"), 0.30000000000000004),
    ("float4", "16777215", 16777215, None),
    ("text", "'\"\U0001f600'", '"\U0001f600', None),
    ("date", "'1969-12-31'", "1969-12-31", date(1969, 12, 31)),
    ("json", "'[1]'", "[1]", None),
]
# Each entry has a type, a constant, its JSON, and its value in Avro if that differs.
VALUES = {
    True: [
        *COMMON_VALUES,
        ("boolean", "true", True, None),
        ("bytea", r"'\x00ff'", "AP8=", b"\0\xff"),
        ("int[]", "'{1,2}'", "{1,2}", None),
        ("timestamptz", "'2020-01-01 01:00:00.000001+01'", "2020-01-01T00:00:00.000001Z", None),
    ],
    False: [
        *COMMON_VALUES,
        ("int unsigned", "3707109316", 3707109316, None),
        ("bigint unsigned", str(2**64 - 1), 2**64 - 1, None),
        ("int(5) zerofill", "42", 42, None),
        ("bit(10)", "513", 513, None),
        ("year", "2026", 2026, None),
        ("enum('a','b')", "'b'", "b", None),
        ("blob", "X'00ff'", "AP8=", b"\0\xff"),
        ("timestamp(6) NULL", "'2020-01-01 00:00:00.000001'", "2020-01-01T00:00:00.000001Z", None),
    ],
}


@pytest.mark.parametrize("is_typed", [False, True])
def test_values_are_exact(broker, database, is_typed):
    """Report 165: unsigned numbers. Reports 480 and 395: decimals."""
    values = VALUES[database.is_postgres]
    table = create(database, ", ".join(f"c{index} {it[0]}" for index, it in enumerate(values)))
    database.sql(
        f"INSERT INTO {table} VALUES ({', '.join(it[1] for it in values)}), ({', '.join('NULL' for _ in values)})"
    )
    topic = deploy(broker, database, table, "bulk", {"value.converter": "AvroConverter"} if is_typed else {})
    found = avro_rows(broker, topic, 2) if is_typed else read(broker, topic, 2)
    assert list(found[0].values()) == [avro if is_typed and avro else plain for *_, plain, avro in values]
    assert set(found[1].values()) == {None}


def avro_rows(broker, topic, count):
    def parse(data):
        schema = broker.request("GET", f"/schemas/ids/{int.from_bytes(data[1:5])}")["schema"]
        return fastavro.schemaless_reader(io.BytesIO(data[5:]), json.loads(schema))

    return [parse(message.value()) for message in broker.at_least(topic, count)]


def test_a_numeric_keeps_its_digits_or_is_mapped(broker, database):
    """Reports 101 and 1066."""
    only_for(database, is_postgres=True)
    table = create(database, f"id {database.counter}, free numeric, whole numeric(9), part numeric(9,2)")
    database.sql(f"INSERT INTO {table} VALUES (1, 183.9382, 7, 1.5)")
    topic = deploy(
        broker, database, table, "incrementing", {"value.converter": "AvroConverter", "numeric.mapping": "best_fit"}
    )
    (row,) = avro_rows(broker, topic, 1)
    assert Decimal(int.from_bytes(row["free"]["value"])).scaleb(-row["free"]["scale"]) == Decimal("183.9382")
    assert [(type(row[name]), row[name]) for name in ("whole", "part")] == [(int, 7), (float, 1.5)]
    database.sql(f"ALTER TABLE {table} ADD new text; INSERT INTO {table} (id, new) VALUES (2, 'x')")
    assert avro_rows(broker, topic, 2)[1]["new"] == "x"


def test_a_value_without_a_form_follows_the_fault_policy(broker, database):
    table = create(database, "n int, day date")
    odd = "'infinity'" if database.is_postgres else "'0000-00-00'"
    lenient = "" if database.is_postgres else "SET sql_mode = '';"
    database.sql(f"{lenient} INSERT INTO {table} VALUES (1, {odd}), (2, '1970-01-02')")
    topic = deploy(broker, database, table, "bulk", tolerant(table) | {"timestamp.granularity": "connect_logical"})
    assert read(broker, topic, 1) == [{"n": 2, "day": 1}]
    (letter,) = broker.at_least(f"{table}-dead", 1)
    assert decoded(letter.value()) == {"n": 1, "day": odd.strip("'")}
    assert b"the column day" in dict(letter.headers())["__connect.errors.exception.message"]


def test_new_tables_are_found_and_missing_ones_are_a_problem(broker, database):
    name = "t" + uuid.uuid4().hex[:10]
    settings = {"table.whitelist": None, "table.include.list": f".*[.]{name}.*", "table.exclude.list": ".*_no"}
    deploy(broker, database, name, "incrementing", settings | {"table.poll.interval.ms": 100, "tasks.max": 2})
    await_problem(broker, name, "no table matches")
    quote = '"' if database.is_postgres else "`"
    for suffix in ["_no", "_a", "_b", " c"]:
        table = f"{quote}{name}{suffix}{quote}"
        database.sql(f"CREATE TABLE {table} (id {database.counter}, n int); INSERT INTO {table} (n) VALUES (1)")
    assert [numbers(broker, f"db-{name}_{suffix}", 1) for suffix in "abc"] == [[1]] * 3
    assert broker.committed(f"db-{name}_no") == []


def test_columns_that_would_lose_rows_stop_the_source(broker, database):
    broken = [("n int", "incrementing", "no counter"), (f"at {database.local}", "timestamp", "validate.non.null")]
    broken += [("at date NOT NULL", "timestamp", "no timestamp")]
    if database.is_postgres:
        broken += [("id int GENERATED ALWAYS AS IDENTITY (CACHE 9)", "incrementing", "CACHE 1")]
    for columns, mode, words in broken:
        table = create(database, columns)
        deploy(broker, database, table, mode)
        assert words in broker.await_state(table, "FAILED")["trace"]
    with pytest.raises(Refused, match=r"query\.suffix"):
        deploy(broker, database, "t", "timestamp", {"query.suffix": "LIMIT 10"})


@contextlib.contextmanager
def writers(database, tables):
    """Runs transactions of random lengths in several sessions, so that they commit in another order than they begin."""
    has_ended = threading.Event()
    counter = itertools.count()

    def write(chance):
        while not has_ended.wait(0.05):
            with contextlib.suppress(pymysql.OperationalError, pymysql.InterfaceError), database.connect() as session:
                while not has_ended.is_set():
                    database.run(session, "BEGIN")
                    for table in tables:
                        rows = ", ".join(f"({next(counter)})" for _ in range(chance.randint(1, 20)))
                        database.run(session, f"INSERT INTO {table} (n) VALUES {rows}")
                    has_ended.wait(chance.choice([0.01, 0.05, 0.05, 0.2, 2]))
                    database.run(session, chance.choice(["COMMIT"] * 9 + ["ROLLBACK"]))

    threads = [threading.Thread(target=write, args=[random.Random(seed() + index)]) for index in range(4)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        has_ended.set()
        for thread in threads:
            thread.join()


def test_each_row_arrives_once_through_kills_and_late_commits(processes, database):
    print(f"seed {seed()}")
    chance = random.Random(seed())
    tables = [create(database) for _ in MODES]
    with Broker(processes, 3, f"killed-{uuid.uuid4().hex[:6]}") as cluster:
        cluster.start()
        topics = [deploy(cluster, database, table, mode) for table, mode in zip(tables, MODES, strict=True)]
        with writers(database, tables):
            for turn in range(1, cases(3) + 1):
                topic = chance.choice(topics)
                cluster.at_least(topic, len(cluster.committed(topic)) + 1)
                if turn % 3 == 0:
                    database.interrupt()
                else:
                    node = chance.choice(cluster.ids)
                    cluster.kill(node)
                    cluster.start(node)
        for table, topic in zip(tables, topics, strict=True):
            expected = [n for (n,) in database.sql(f"SELECT n FROM {table} ORDER BY n")]
            print(f"{len(expected)} rows")
            assert sorted(numbers(cluster, topic, len(expected))) == expected
