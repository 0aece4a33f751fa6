"""mysql-cdc through failovers and kills, and into SQL and Iceberg."""

import contextlib
import random
import threading
from collections import Counter

import pymysql
import pytest

from iceberg.readers import Table

from .broker import Broker, cases, seed
from .mysql import KINDS, MySql, run
from .mysql_cdc import AVRO, FULL, UNFINISHED, Shop, header, numbers, server, shop  # noqa: F401

# ruff: noqa: F811


@pytest.mark.parametrize("kind", KINDS)
def test_a_failover_continues_unless_the_new_primary_lacks_transactions(broker, processes, kind):
    with MySql(processes, kind, FULL) as primary, MySql(processes, kind, FULL) as replica:
        replica.follow(primary)
        replica.sql("FLUSH LOCAL BINARY LOGS")
        shop = Shop(broker, primary)
        shop.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        shop.deploy()
        shop.settle()
        shop.sql("INSERT INTO t VALUES (2)")
        shop.settle()
        position = f"SELECT @@global.{'gtid_binlog_pos' if primary.is_mariadb else 'gtid_executed'}"
        broker.until("the replica", lambda: replica.value(position) == primary.value(position))
        primary.kill()
        broker.await_state(shop.name, "RESTARTING")
        replica.sql("STOP REPLICA; RESET REPLICA ALL")
        shop.server = replica
        shop.sql("INSERT INTO t VALUES (3)")
        shop.deploy()
        shop.settle()
        assert shop.operations("t") == "rcc"

        # The old primary goes on with other transactions, and in MariaDB with the same numbers.
        primary.start()
        shop.server = primary
        shop.sql(";".join(f"INSERT INTO t VALUES ({key})" for key in range(10, 20)))
        shop.sql("SET GLOBAL read_only = ON")
        shop.deploy()
        broker.until("the wait for a replica", lambda: "waits for it to catch up" in str(broker.tasks(shop.name)))
        shop.sql("SET GLOBAL read_only = OFF")
        assert "the server lacks transactions that were already delivered" in shop.failure()
        assert shop.operations("t") == "rcc"


def interrupt(shop, is_under_way):
    """Kills the broker while its offsets show unfinished work. The rate of the connector keeps that time long."""
    shop.broker.until("unfinished work", lambda: is_under_way(shop.offsets()))
    shop.broker.kill()
    shop.broker.start()


SLOW = {"limits.rate": 4000}


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("bigint unsigned", "18446744073709500000 + n"),
        ("varchar(9) CHARACTER SET latin1", "concat(elt(n % 3 + 1, 'ä', 'Z', ''''), n)"),
        ("varchar(9) COLLATE utf8mb4_bin", "concat(elt(n % 3 + 1, 'ä', 'Z', 'a'), n)"),
    ],
)
def test_an_interrupted_snapshot_continues_at_its_key(shop, key, value):
    shop.sql(f"CREATE TABLE t (part int, id {key}, PRIMARY KEY (part, id))")
    shop.sql(f"INSERT INTO t SELECT n % 2, {value} FROM {numbers(12000)}")
    shop.deploy(SLOW)
    interrupt(shop, lambda offsets: offsets.get("t", {}).get("state") == "reading")
    shop.deploy()
    shop.check_copy("t")
    assert shop.operations("t") == "r" * 12000


def test_an_interrupted_transaction_continues_in_its_middle(shop):
    shop.sql("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u LIKE t")
    shop.deploy(SLOW)
    shop.settle()
    shop.sql(f"BEGIN; INSERT INTO u VALUES (1), (2); INSERT INTO t SELECT n FROM {numbers(12000)} ORDER BY n; COMMIT")
    interrupt(shop, lambda offsets: "partial" in offsets[None])
    shop.deploy()
    shop.settle()
    assert [it["after"]["id"] for it in shop.events("t")] == list(range(1, 12001))
    assert [header(it, UNFINISHED) for it in shop.records("u")] == [b"transaction", None]


@pytest.mark.parametrize("converters", [{}, AVRO])
def test_sql_applies_the_changes(shop, converters):
    shop.sql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1)")
    shop.deploy(converters | {"topic.creation.default.partitions": 3})
    shop.settle()
    shop.sql("TRUNCATE t; INSERT INTO t VALUES (2, 20), (3, 300), (4, 4000), (5, 0); UPDATE t SET n = 7 WHERE id = 5")
    shop.sql("UPDATE t SET id = 9 WHERE id = 2; DELETE FROM t WHERE id = 3")
    shop.settle()
    assert "4027" in shop.broker.command("sql", f"SELECT sum(n) FROM APPLY_CHANGES({shop.topic('t')})")


def deploy_lake(shop):
    lake = shop.server.processes.directory / f"{shop.name}-lake"
    lake.mkdir()
    sink = {"connector.class": "iceberg", "topics.regex": f"{shop.name}[.].*", "commit.interval": "500ms"}
    shop.broker.deploy(f"{shop.name}-lake", sink | AVRO | {"warehouse": str(lake), "grants.write": str(lake)})
    return lake


def await_lake(shop, lake, table):
    """Waits until the copy in Iceberg has the columns and the rows of its original."""
    columns = [it[0] for it in shop.sql(f"SHOW COLUMNS FROM {table}")]
    expected = Counter(shop.sql(f"SELECT * FROM {table}"))

    def is_equal():
        tasks = shop.broker.tasks(shop.name) + shop.broker.tasks(f"{shop.name}-lake")
        assert all(task["state"] != "FAILED" for task in tasks), tasks
        for hint in lake.glob(f"**/*_{table}/metadata/version-hint.text"):
            with Table(str(hint.parents[1])).duckdb() as cursor:
                if {it[0] for it in cursor.execute("DESCRIBE t").fetchall()} != set(columns):
                    break
                found = Counter(cursor.execute(f"SELECT {', '.join(columns)} FROM t").fetchall())
            if found == expected:
                return True
            raise ConnectionError(f"it lacks {list(expected - found)[:3]}, and has {list(found - expected)[:3]}")
        raise ConnectionError(tasks)

    shop.broker.until(f"the copy of {table}", is_equal)


def test_iceberg_follows_migrations(shop):
    shop.sql("CREATE TABLE t (id int PRIMARY KEY, old int, price decimal(8,2), due date, made datetime(6), b blob)")
    shop.sql("INSERT INTO t VALUES (1, 1, 9.9, '2024-02-29', '1969-01-01 00:00:00.000001', x'ff')")
    shop.deploy(AVRO)
    lake = deploy_lake(shop)
    steps = ["DO 1", "ALTER TABLE t ADD n int DEFAULT 5 FIRST", "ALTER TABLE t RENAME COLUMN n TO m"]
    steps += ["ALTER TABLE t DROP old, ADD young int; INSERT INTO t (id) VALUES (2)"]
    for statements in [*steps, "TRUNCATE t; INSERT INTO t (id) VALUES (3)"]:
        shop.sql(statements)
        await_lake(shop, lake, "t")


class Load(threading.Thread):
    """Changes the tables of a shop, also while its server is killed."""

    def __init__(self, shop, dice):
        super().__init__()
        self.shop = shop
        self.dice = dice
        self.must_stop = threading.Event()

    def __enter__(self):
        self.start()

    def __exit__(self, *_):
        self.must_stop.set()
        self.join()

    def statements(self):
        one, other = self.dice.sample(range(1, ACCOUNTS), 2)
        transfer = f"BEGIN; UPDATE accounts SET total = total + 1.5 WHERE id IN ({one}, {other}); {APPEND}; COMMIT"
        choices = {
            transfer: 200,
            f"DELETE FROM accounts WHERE id = {one}; REPLACE INTO accounts (id, total) VALUES ({other}, 0)": 50,
            f"UPDATE IGNORE accounts SET id = -id WHERE id = {one}": 50,
            f"UPDATE accounts SET note = rand() WHERE id BETWEEN {one} AND {one + 3000}": 2,
            "ALTER TABLE accounts MODIFY note varchar(40)": 1,
        }
        return self.dice.choices(list(choices), list(choices.values()))[0]

    def run(self):
        while not self.must_stop.wait(0.02):
            with (
                contextlib.suppress(pymysql.OperationalError),
                self.shop.server.connect(database=self.shop.name) as session,
            ):
                while not self.must_stop.wait(0.02):
                    run(session, self.statements())


ACCOUNTS = 8000
APPEND = "INSERT INTO history (note) VALUES (rand())"
# The tables are compared after so many kills, because later changes could hide a wrong row.
KILLS_IN_ROUND = 10


@pytest.mark.parametrize("kind", KINDS)
def test_iceberg_equals_the_database_through_kills(processes, kind):
    dice = random.Random(seed())
    # Without these, the server itself can lose a transaction that it has sent.
    durable = ["--sync-binlog=1", "--innodb-flush-log-at-trx-commit=1"]
    with MySql(processes, kind, FULL, *durable) as server, Broker(processes, name=f"killed-{kind}") as broker:
        broker.start()
        shop = Shop(broker, server)
        shop.sql("CREATE TABLE accounts (id int PRIMARY KEY, total decimal(12,2), note varchar(40))")
        shop.sql(f"INSERT INTO accounts SELECT n, 0, '' FROM {numbers(ACCOUNTS)}")
        shop.sql(f"CREATE TABLE history (id int AUTO_INCREMENT PRIMARY KEY, note text); {APPEND}")
        shop.deploy(AVRO | {"topic.creation.default.partitions": 3})
        lake = deploy_lake(shop)

        for first in range(0, cases(3), KILLS_IN_ROUND):
            with Load(shop, random.Random(dice.random())):
                for _ in range(min(KILLS_IN_ROUND, cases(3) - first)):
                    for _ in range(dice.randint(1, 3)):
                        before = shop.offsets()
                        broker.until("progress", lambda before=before: shop.offsets() != before)
                    victim = dice.choice([broker, broker, server])
                    victim.kill()
                    victim.start()
            await_lake(shop, lake, "accounts")
            await_lake(shop, lake, "history")
        # Each row of this table has exactly one event.
        assert len(shop.records("history")) == shop.sql("SELECT count(*) FROM history")[0][0]
