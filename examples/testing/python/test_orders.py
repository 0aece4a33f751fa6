from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer


def send(millrace, value):
    """Returns the error of the delivery, if there is one."""
    errors = []
    producer = Producer(millrace.client_config)
    producer.produce("orders", value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(60)
    return errors[0]


def receive(millrace):
    consumer = Consumer({**millrace.client_config, "group.id": "billing", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    value = consumer.poll(60).value()
    consumer.close()
    return value


def test_an_order_arrives(millrace):
    assert send(millrace, b"first") is None
    assert receive(millrace) == b"first"


@pytest.mark.millrace(topics=Path(__file__).parent.parent / "topics")
def test_the_address_is_masked(millrace):
    assert send(millrace, b'{"email":"ada@example.com"}') is None
    assert receive(millrace) == b'{"email":"***"}'


def test_a_refusal_reaches_the_application(millrace):
    millrace.fail("Produce", "TOPIC_AUTHORIZATION_FAILED")
    assert send(millrace, b"first").name() == "TOPIC_AUTHORIZATION_FAILED"
    assert send(millrace, b"second") is None
