"""Generated documents and changes.

The reference is the change stream as pymongo reads it, written by Java's library with the settings of Debezium.
"""

import os
import random
from pathlib import Path

import pytest
from bson import CodecOptions, DatetimeConversion, DatetimeMS, encode
from bson.raw_bson import RawBSONDocument

from . import mongodb
from .broker import cases, decoded, seed
from .mongodb_documents import change

JAVA = Path(__file__).parent / "mongodb_java"
RAW = CodecOptions(RawBSONDocument, datetime_conversion=DatetimeConversion.DATETIME_AUTO)
CHANGES = 25
# For each `json.serialization.mode`, Java's modes for documents and for updated fields.
MODES = {
    "legacy": ("STRICT", "DEFAULT"),
    "strict": ("STRICT", "STRICT"),
    "relaxed": ("RELAXED", "RELAXED"),
    "extended": ("EXTENDED", "EXTENDED"),
}
CODES = {"insert": "c", "update": "u", "replace": "u", "delete": "d"}


@pytest.fixture(scope="module")
def servers(processes):
    with mongodb.ReplicaSet(processes, "generated", w=1) as servers:
        yield servers


def written_by_java(processes, requests):
    """Takes pairs of a mode and a document."""
    jars = Path(os.environ["MILLRACE_SERVERS"], "mongodb-java")
    if not jars.exists():
        copy = ["dependency:copy-dependencies", f"-DoutputDirectory={jars}"]
        processes.run("maven", ["mvn", "-q", "-B", "-f", str(JAVA / "pom.xml"), *copy])
    bson, json = processes.directory / "bson.txt", processes.directory / "json.txt"
    bson.write_text("".join(f"{mode} {encode(document).hex()}\n" for mode, document in requests))
    java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{jars}/*"]
    processes.run("java", [*java, str(JAVA / "ToJson.java"), str(bson), str(json)])
    return json.read_text().split("\n")[:-1]


def pairs(message, change, modes):
    """Checks the plain fields of an event. Yields each JSON text of it with its mode and its document."""
    event = decoded(message.value())
    source = event["source"]
    yield f'{{"_id": {decoded(message.key())["id"]}}}', "RELAXED", change["documentKey"]
    assert event["op"] == CODES.get(change["operationType"], "r")
    if event["op"] != "r":
        assert source["ts_ms"] == source["wallTime"] == int(DatetimeMS(change["wallTime"]))
        assert (source["ord"], source["txnNumber"]) == (change["clusterTime"].inc, change.get("txnNumber"))
    parts = [
        (event["before"], modes[0], change.get("fullDocumentBeforeChange")),
        (event["after"], modes[0], change.get("fullDocument")),
        (source["lsid"], "STRICT", change.get("lsid")),
    ]
    ours, update = event["updateDescription"], change.get("updateDescription")
    assert (ours is None) == (update is None)
    if update is not None:
        truncated = [{"field": it["field"], "size": it["newSize"]} for it in update["truncatedArrays"]]
        assert (ours["removedFields"], ours["truncatedArrays"]) == (update["removedFields"] or None, truncated or None)
        parts.append((ours["updatedFields"], modes[1], update["updatedFields"]))
    assert [text is None for text, _, _ in parts] == [document is None for _, _, document in parts]
    yield from (part for part in parts if part[0] is not None)


@pytest.mark.parametrize("mode", MODES)
def test_events_have_the_text_of_javas_library_and_give_an_equal_copy(broker, servers, processes, mode):
    database = servers.client[mode]
    generators = {f"c{it}": random.Random(f"{seed()} {mode} {it}") for it in range(max(cases(8) // len(MODES), 1))}
    ids = {name: [] for name in generators}
    expected = {}
    for name, generator in generators.items():
        collection = database.create_collection(name, changeStreamPreAndPostImages={"enabled": True})
        for _ in range(CHANGES):
            change(generator, collection, ids[name])
        existing = collection.with_options(RAW).find(sort=["_id"])
        expected[name] = [
            {"operationType": "", "documentKey": {"_id": it["_id"]}, "fullDocument": it} for it in existing
        ]
    config = {
        "json.serialization.mode": mode,
        "capture.mode": "change_streams_update_full_with_pre_image",
        "capture.mode.full.update.type": "post_image",
        "tombstones.on.delete": False,
    }
    mongodb.deploy_source(broker, servers, mode, config)
    mongodb.await_streaming(broker, mode)

    images = {"full_document": "required", "full_document_before_change": "required"}
    with database.with_options(RAW).watch(max_await_time_ms=50, **images) as stream:
        for name, generator in generators.items():
            for _ in range(CHANGES - 5):
                change(generator, database[name], ids[name])
            with servers.client.start_session() as session, session.start_transaction():
                for _ in range(5):
                    change(generator, database[name], ids[name], session)
        servers.client[mode].fence.insert_one({})
        while (event := stream.next())["ns"]["coll"] != "fence":
            expected[event["ns"]["coll"]].append(event)

    broker.at_least(f"{mode}.{mode}.fence", 1)
    texts = []
    for name, changes in expected.items():
        for message, it in zip(broker.committed(f"{mode}.{mode}.{name}"), changes, strict=True):
            texts.extend(pairs(message, it, MODES[mode]))
    for (ours, *_), theirs in zip(texts, written_by_java(processes, [it[1:] for it in texts]), strict=True):
        assert ours == theirs
    print(f"{mode}: {len(expected)} cases, {sum(map(len, expected.values()))} events, {len(texts)} texts")

    # The relaxed form does not tell an int32 from an int64.
    if mode != "relaxed":
        sink = {"topics.regex": f"{mode}[.].*", "change.data.capture.handler": "mongodb-cdc"}
        mongodb.deploy_sink(broker, servers, f"{mode}-copy", sink)
        for name in generators:
            copy = servers.client[f"{mode}-copy"][f"{mode}.{mode}.{name}"]
            original = mongodb.stored(database[name])
            broker.until(f"an equal copy of {name}", lambda copy=copy, it=original: mongodb.stored(copy) == it)
