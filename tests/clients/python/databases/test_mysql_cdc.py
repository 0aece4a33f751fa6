"""mysql-cdc with one server: events, settings, migrations, and what the binlog lacks."""

import uuid

import pytest

from harness.web import Refused

from .broker import decoded
from .mysql import PASSWORD, USER, run
from .mysql_cdc import UNFINISHED, header, numbers, server, shop  # noqa: F401

# ruff: noqa: F811

CLASS = {"connector.class": "io.debezium.connector.mysql.MySqlConnector"}


@pytest.fixture
def orders(shop):
    """A shop whose connector has read the two rows of the table t."""
    shop.sql("CREATE TABLE t (id int PRIMARY KEY, note varchar(20)); INSERT INTO t VALUES (1, 'a'), (2, 'b')")
    shop.deploy()
    shop.settle()
    return shop


def test_a_snapshot_is_followed_by_the_changes(orders):
    orders.sql(
        "BEGIN; INSERT INTO t VALUES (3, 'c'); UPDATE t SET note = 'x' WHERE id = 1; COMMIT;"
        "UPDATE t SET id = 4 WHERE id = 2; TRUNCATE t"
    )
    orders.settle()
    records = orders.records("t")
    assert orders.operations("t") == "rrcud-ct"
    marks = [header(it, UNFINISHED) for it in records]
    assert marks == [b"snapshot", None, b"transaction", None, b"transaction", b"transaction", None, None]
    assert header(records[4], "__debezium.newkey") == records[6].key() == b'{"id":4}'
    update = decoded(records[3].value())
    assert [update["before"], update["after"]] == [{"id": 1, "note": "a"}, {"id": 1, "note": "x"}]
    source = update["source"]
    assert [source["db"], source["table"], source["server_id"]] == [orders.name, "t", orders.server.server_id]
    [logged] = orders.sql(f"SHOW BINLOG EVENTS IN '{source['file']}' FROM {source['pos']} LIMIT 1")
    assert logged[2].startswith("Update_rows")


def test_a_config_of_debezium_works_or_its_keys_are_named(shop):
    shop.sql("CREATE TABLE t (id int PRIMARY KEY, code int, price decimal(5,2), card text, secret int)")
    shop.sql("INSERT INTO t VALUES (1, 7, 1.28, '1234', 9)")
    settings = CLASS | {
        "database.server.id": "184054",
        "database.allowPublicKeyRetrieval": "true",
        "schema.history.internal.kafka.bootstrap.servers": "kafka:9092",
        "schema.history.internal.kafka.topic": "history",
        "column.exclude.list": ".*secret",
        "column.mask.with.3.chars": ".*card",
        "message.key.columns": f"{shop.name}.t:code",
    }
    with pytest.raises(Refused, match=r"include\.query"):
        shop.deploy(settings | {"include.query": "true"})
    shop.deploy(settings)
    shop.settle()
    shop.sql("TRUNCATE t; ALTER TABLE t ADD n int DEFAULT 1")
    shop.settle()
    [record] = shop.records("t")
    assert record.key() == b'{"code":7}'
    assert decoded(record.value())["after"] == {"id": 1, "code": 7, "price": "AIA=", "card": "***"}


def test_no_data_sends_only_changes(shop):
    shop.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
    shop.deploy({"snapshot.mode": "no_data"})
    shop.broker.until("the first offset", shop.offsets)
    shop.sql("INSERT INTO t VALUES (2); ALTER TABLE t ADD n int DEFAULT 1; DELETE FROM t WHERE id = 1")
    shop.settle()
    assert shop.operations("t") == "cd-"


@pytest.mark.parametrize(
    ("statements", "operations"),
    [
        ("ALTER TABLE t ADD n int FIRST, ADD INDEX (note); FLUSH TABLE; OPTIMIZE TABLE t", ""),
        ("ALTER TABLE t ADD n int NOT NULL DEFAULT 5", "rr"),
        ("ALTER TABLE t DROP note; ALTER TABLE t ADD note int", "rr"),
        ("ALTER TABLE t RENAME COLUMN note TO remark", "rr"),
        ("ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (note, id)", "trr"),
        ("ALTER TABLE t PARTITION BY HASH (id) PARTITIONS 2; ALTER TABLE t TRUNCATE PARTITION p1", "tr"),
        ("DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY)", "t"),
        ("CREATE TABLE IF NOT EXISTS t (id int); CREATE TEMPORARY TABLE t (a int); DROP TABLE t", ""),
        ("CREATE TABLE _t_new LIKE t; RENAME TABLE t TO _t_old, _t_new TO t", "t"),
        ("CREATE TABLE _t_gho LIKE t; INSERT INTO _t_gho SELECT * FROM t; RENAME TABLE t TO _t_del, _t_gho TO t", ""),
        ("CREATE TABLE `a-b` LIKE t; INSERT INTO `a-b` VALUES (7, ''); RENAME TABLE t TO u, `a-b` TO t", "tr"),
    ],
)
def test_a_table_is_read_again_only_if_a_migration_has_changed_its_rows(orders, statements, operations):
    orders.sql(statements)
    orders.check_copy("t")
    assert orders.operations("t") == "rr" + operations


def test_changes_between_migrations_have_the_columns_of_their_time(orders):
    orders.stop()
    orders.sql("INSERT INTO t VALUES (3, 'c'); ALTER TABLE t DROP note, ADD n int; INSERT INTO t VALUES (4, 4)")
    orders.sql("CREATE TABLE u AS SELECT id FROM t; DROP TABLE t")
    orders.resume()
    orders.settle()
    assert [it["after"] for it in orders.events("t")[2:]] == [{"id": 3, "note": "c"}, {"id": 4, "n": 4}]
    assert orders.operations("u") == "cccc"


@pytest.mark.parametrize(("change", "operations"), [("ADD INDEX (note)", "c"), ("ADD n int DEFAULT 5", "rrc")])
def test_pt_online_schema_change_keeps_the_topic_of_its_table(orders, change, operations):
    target = f"h={orders.server.host},P={orders.server.port},u={USER},p={PASSWORD},D={orders.name},t=t"
    options = ["--execute", "--recursion-method=none", "--no-version-check", "--alter", change]
    orders.server.processes.run("percona", ["pt-online-schema-change", *options, target])
    orders.settle()
    orders.sql("INSERT INTO t (id) VALUES (3)")
    orders.check_copy("t")
    assert orders.operations("t") == "rr" + operations
    assert orders.records("_t_new") == orders.records("_t_old") == []


def test_compressed_transactions_are_unpacked(orders):
    with orders.compression():
        orders.sql(f"INSERT INTO t SELECT n + 2, repeat('ä', 20) FROM {numbers(5000)}; UPDATE t SET note = id")
        orders.sql(f"DELETE FROM t WHERE id > 100; ALTER TABLE t ADD n int DEFAULT 1 COMMENT '{'x' * 300}'")
    orders.check_copy("t")
    file = orders.events("t")[2]["source"]["file"]
    kinds = {it[2] for it in orders.sql(f"SHOW BINLOG EVENTS IN '{file}'")}
    assert kinds & {"Transaction_payload", "Write_rows_compressed_v1"}


def test_tagged_gtids_and_several_domains_are_continued(orders):
    other = "gtid_domain_id = 7" if orders.server.is_mariadb else "gtid_next = 'AUTOMATIC:batch'"
    with orders.server.connect(database=orders.name) as session:
        run(session, f"SET {other}; INSERT INTO t VALUES (3, '')")
        orders.settle()
        orders.stop()
        run(session, "INSERT INTO t VALUES (4, '')")
    orders.resume()
    orders.settle()
    assert orders.operations("t") == "rrcc"
    assert orders.events("t")[-1]["source"]["gtid"].endswith((":batch:2", f"7-{orders.server.server_id}-2"))


XA = "XA START 'x'; DELETE FROM t WHERE id = 1; XA END 'x';"


@pytest.mark.parametrize(
    ("statements", "operations"),
    [
        (XA + "XA COMMIT 'x' ONE PHASE", "d-"),
        (XA + "XA PREPARE 'x'; XA COMMIT 'x'", "d-"),
        (XA + "XA PREPARE 'x'; XA ROLLBACK 'x'", "d-trr"),
        ("BEGIN; DELETE FROM t WHERE id = 1; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s; COMMIT", "d-"),
        ("SET sql_log_bin = 0; ALTER TABLE t ADD n int FIRST; SET sql_log_bin = 1; UPDATE t SET n = 1", "uu"),
        ("SET binlog_format = STATEMENT; UPDATE t SET note = 'x'", "trr"),
        ("SET binlog_row_image = MINIMAL; UPDATE t SET note = 'x'", "trr"),
    ],
)
def test_changes_that_the_binlog_misstates_are_repaired(orders, statements, operations):
    with orders.server.connect(database=orders.name) as session:
        run(session, statements)
    orders.check_copy("t")
    assert orders.operations("t") == "rr" + operations


def test_an_xa_transaction_that_is_prepared_before_the_snapshot_is_not_lost(shop):
    shop.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)")
    with shop.server.connect(database=shop.name) as session:
        run(session, XA + "XA PREPARE 'x'")
        shop.deploy()
        shop.settle()
        run(session, "XA COMMIT 'x'")
    shop.broker.at_least(shop.topic("t"), 4)
    assert shop.copy("t") == [{"id": 2}]


def test_a_gap_that_may_not_be_repaired_stops_the_task(orders):
    orders.stop()
    with orders.server.connect(database=orders.name) as session:
        run(session, "SET binlog_format = STATEMENT; DELETE FROM t WHERE id = 1")
    orders.deploy(CLASS)
    orders.resume()
    assert "a session has logged a statement" in orders.failure()


def test_a_wrong_setting_of_the_server_is_named(orders):
    orders.sql("SET GLOBAL binlog_row_metadata = MINIMAL")
    try:
        orders.sql("DELETE FROM t WHERE id = 1")
        assert "set binlog_row_metadata to 'FULL' in place of 'MINIMAL'" in orders.failure()
    finally:
        orders.sql("SET GLOBAL binlog_row_metadata = FULL")
    orders.broker.request("POST", f"/connectors/{orders.name}/restart?includeTasks=true")
    orders.broker.await_state(orders.name, "RUNNING")
    orders.check_copy("t")


def test_a_purged_binlog_is_named(orders):
    orders.stop()
    orders.sql("DELETE FROM t; FLUSH BINARY LOGS")

    def is_purged():
        # The server keeps a file until its last reader has left.
        orders.sql(f"PURGE BINARY LOGS TO '{orders.sql('SHOW BINARY LOGS')[-1][0]}'")
        return len(orders.sql("SHOW BINARY LOGS")) == 1

    orders.broker.until("the purge", is_purged)
    orders.resume()
    assert "purged" in orders.failure()


def test_a_table_that_the_account_cannot_read_is_a_listed_problem(shop):
    shop.sql("CREATE TABLE t (id int PRIMARY KEY)")
    shop.sql(f"CREATE USER {shop.name} IDENTIFIED BY '{PASSWORD}'; GRANT SELECT ON fence TO {shop.name}")
    shop.sql(f"GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {shop.name}")
    shop.deploy({"database.user": shop.name})
    shop.settle()
    shop.sql("INSERT INTO t VALUES (1)")
    shop.broker.until("the problem", lambda: "the account cannot see" in str(shop.broker.problems()))


def test_the_changes_of_a_foreign_key_are_events_or_a_listed_problem(orders):
    orders.sql("CREATE TABLE u (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE)")
    orders.sql("INSERT INTO u VALUES (1), (2); DELETE FROM t WHERE id = 1")
    if orders.sql("SHOW VARIABLES LIKE 'innodb_native_foreign_keys'"):
        orders.check_copy("u")
    else:
        orders.broker.until("the problem", lambda: "u has a foreign key" in str(orders.broker.problems()))


def test_tables_without_transactions_or_a_key_are_captured(shop):
    shop.sql("CREATE TABLE t (n int) ENGINE = MyISAM; INSERT INTO t VALUES (1), (1), (2)")
    shop.deploy()
    shop.settle()
    shop.sql("DELETE FROM t WHERE n = 1 LIMIT 1; UPDATE t SET n = n + 1")
    shop.check_copy("t")
    assert shop.operations("t") == "rrrduu"


def test_two_tables_cannot_share_a_topic(shop):
    shop.sql("CREATE TABLE `ä` (id int); CREATE TABLE `ö` (id int)")
    shop.deploy()
    assert "would share the topic" in shop.failure()


def test_a_change_that_is_rolled_back_beside_one_to_myisam_is_in_no_copy(orders):
    if not orders.server.is_mariadb:
        pytest.skip("with GTIDs, MySQL refuses such a transaction")
    orders.sql("CREATE TABLE u (n int) ENGINE = MyISAM; BEGIN; DELETE FROM t WHERE id = 1; SAVEPOINT s")
    orders.sql("DELETE FROM t; INSERT INTO u VALUES (1); ROLLBACK TO s; COMMIT")
    orders.settle()
    orders.check_copy("t")


@pytest.mark.parametrize("right", ["LOCK TABLES", "RELOAD"])
def test_a_busy_mysql_is_locked_for_a_moment_if_that_is_allowed(shop, right):
    if shop.server.is_mariadb:
        pytest.skip("MariaDB needs no lock")
    shop.sql(f"CREATE USER {shop.name} IDENTIFIED BY '{PASSWORD}'")
    shop.sql(f"GRANT SELECT, {right}, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {shop.name}")
    shop.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
    # The certificate that the server has made for itself is checked.
    settings = {"database.user": shop.name, "database.ssl.truststore": (shop.server.data / "ca.pem").read_text()}
    with shop.server.connect() as session:
        # A session that owns a GTID looks like one that commits.
        run(session, f"SET gtid_next = '{uuid.uuid4()}:1'")
        shop.deploy(settings | {"snapshot.locking.mode": "none"})
        assert "a moment without commits" in shop.broker.await_state(shop.name, "RESTARTING")["trace"]
        shop.deploy(settings)
        shop.check_copy("t")
