"""Measures a node with mysql-cdc beside Kafka, Connect and Debezium. `pytest -s` shows the figures."""

import os

from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from .broker import Broker, decoded
from .kafka_connect import KafkaConnect, Meter, benchmark, comparison, plugin
from .mysql import MySql
from .mysql_cdc import CLASS, FULL, Shop, numbers

ROWS = int(os.environ.get("MILLRACE_CONNECTOR_ROWS", "200000"))
# The small defaults of the tests would make the server wait for its disk.
ROOMY = ["--innodb-buffer-pool-size=512M", "--innodb-redo-log-capacity=512M"]

COLUMNS = """id bigint PRIMARY KEY, customer int NOT NULL, state enum('open', 'paid', 'sent') NOT NULL,
    total decimal(12,2) NOT NULL, email varchar(80) NOT NULL, address varchar(200), note text,
    created datetime(3) NOT NULL, changed timestamp(6) NULL"""
# The values of the order with the number n. They have about 280 bytes.
ORDER = """n, n * 7919 % 100000, 'open', n % 99991 / 100, concat('customer', n, '@example.com'),
    concat(n % 200, ' Königstraße, ', sha2(n, 224)), sha2(n, 512), '2026-01-01' + INTERVAL n SECOND, NULL"""
# Each transaction has two changes.
TRADE = f"""CREATE PROCEDURE trade (n int, last int, delay int) WHILE n <= last DO
    START TRANSACTION;
    INSERT INTO orders VALUES ({ORDER});
    UPDATE orders SET state = 'paid', changed = created + INTERVAL 1 HOUR WHERE id = n - delay;
    COMMIT;
    SET n = n + 1;
END WHILE"""


def await_order(side, shop, count, order):
    """Waits until an order, which is the last of so many records, is committed. It fetches only the last records."""
    consumer = Consumer({"bootstrap.servers": side.bootstrap(), "group.id": "unused", "enable.auto.commit": False})
    partition = TopicPartition(shop.topic("orders"), 0, count - 1)

    def has_offset():
        try:
            return consumer.get_watermark_offsets(partition, timeout=1)[1] >= count
        except KafkaException as error:
            raise ConnectionError(error, side.tasks(shop.name)) from error

    def has_order():
        return any(decoded(it.key()) == {"id": order} for it in consumer.consume(10000, 0.05) if not it.error())

    try:
        side.until(f"{count} offsets", has_offset)
        # The markers of transactions have offsets too.
        consumer.assign([partition])
        side.until(f"the order {order}", has_order)
    finally:
        consumer.close()


def run_round(side, meter, shop, name, rows):
    """Measures a snapshot, and then changes while the server makes them."""
    shop.sql(f"CREATE TABLE orders ({COLUMNS}); INSERT INTO orders SELECT {ORDER} FROM {numbers(rows)} ORDER BY n")
    shop.sql(TRADE)
    history = {"bootstrap.servers": side.bootstrap(), "topic": f"{shop.name}-history"}
    settings = CLASS | {f"schema.history.internal.kafka.{key}": value for key, value in history.items()}
    settings |= {"database.server.id": 5400, "include.schema.changes": False, "decimal.handling.mode": "precise"}
    admin = AdminClient({"bootstrap.servers": side.bootstrap()})
    admin.create_topics([NewTopic(shop.topic("orders"), 1, 1)])[shop.topic("orders")].result()
    with meter.phase(f"{name}snapshot", rows):
        side.deploy(shop.name, shop.config(settings))
        await_order(side, shop, rows, rows)

    trades = rows // 4
    with meter.phase(f"{name}stream", 2 * trades):
        shop.sql(f"CALL trade({rows + 1}, {rows + trades}, {rows})")
        await_order(side, shop, rows + 2 * trades, trades)
    side.request("DELETE", f"/connectors/{shop.name}")


def run_side(side, meter, new_shop):
    """Returns a hash for each record of the measured round."""
    # The first round warms up the JVMs, and compiles the plugin.
    run_round(side, meter, new_shop(), "warm-up: ", ROWS // 2)
    shop = new_shop()
    run_round(side, meter, shop, "", ROWS)
    print(meter.name, meter.phases, flush=True)
    events = ((decoded(it.key()), decoded(it.value())) for it in side.committed(shop.topic("orders")))
    return [hash(repr([key, event["op"], event["before"], event["after"]])) for key, event in events]


@benchmark
def test_the_cost_of_mysql_cdc_beside_debezium(processes):
    debezium = plugin("debezium-mysql-plugin", "io.debezium:debezium-connector-mysql:3.8.0.Final")
    with MySql(processes, "mysql-9", FULL, *ROOMY) as server:
        with Broker(processes, name="measured") as broker:
            broker.start()
            ours = Meter("Millrace", [broker.nodes[0].process])
            our_records = run_side(broker, ours, lambda: Shop(broker, server))
        with KafkaConnect(processes, debezium) as kafka:
            theirs = Meter("Kafka and Connect", kafka.started)
            # The stopped node has the plugin already, so these shops send it no request.
            their_records = run_side(kafka, theirs, lambda: Shop(broker, server))
    print(comparison(ours, theirs))
    is_equal = our_records == their_records
    assert is_equal and len(our_records) == ROWS + ROWS // 4 * 2
