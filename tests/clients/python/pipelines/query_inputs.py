"""The records of the topics that a generated query reads, and the order in which they arrive."""

import datetime
import enum
import functools
import gzip
import itertools
import json
import os
import pathlib
import random
import time
from typing import Any

from inputs import DAY, ROUNDS, Record, Topic, Traffic

MINUTE = 60_000
# The time of the record that ends each partition of a query with a grace period. The query leaves it out, but it
# closes the windows. It is in the past, because a time in the future would close none.
END = 1_600_000_000_000
# A time in 2072, as it comes from a wrong field.
FAR_FUTURE = 37_258 * DAY
TEXTS = ["a", "b", None, "", "ä\"'\\", "a\n", "😀", "A", "a b", "z" * 300]
INTEGERS = [None, 0, 1, -1, 2**63 - 1, -(2**63), 2**53 + 1]
DECIMALS = [None, "0", "-0.01", "1.5", "1.50", "9999999999999999.99", "-9999999999999999.99"]
PARTITIONS = [1, 1, 1, 2, 2, 2, 3, 3, 3, 6, 12]
FIELDS = "kgvdt"
Row = dict[str, Any]


class Mode(enum.Enum):
    """The settings of a query, which decide what its input may be like."""

    # Any order of arrival must give the result of all records.
    DEFAULT = "defaults"
    # The records span days, and the state holds only some of them, so those that arrive behind the floor are late.
    TINY_STATE = "tiny state"
    # The same records are a backlog in the order of time, so none may be late, however many floors they pass.
    HISTORY = "history"
    # The disorder is within the grace period, and markers close the windows.
    GRACE = "grace"

    def fills_state(self) -> bool:
        return self in (Mode.TINY_STATE, Mode.HISTORY)


@functools.cache
def flights() -> list[str]:
    """Returns all of nycflights13 in a campaign, and otherwise the flights of the quickstart."""
    if path := os.environ.get("MILLRACE_FLIGHTS"):
        return pathlib.Path(path).read_text().splitlines()
    sample = pathlib.Path(__file__).parents[4] / "examples/quickstart/flights.jsonl.gz"
    return gzip.decompress(sample.read_bytes()).decode().splitlines()


def flight(number: int) -> Row:
    fields = json.loads(flights()[number])
    second = int(datetime.datetime.fromisoformat(fields["time_hour"]).timestamp()) + 60 * fields["minute"]
    row = {"k": fields["carrier"], "g": fields["flight"] % 5, "v": fields["dep_delay"], "d": fields["distance"] / 100}
    return row | {"t": second * 1000}


def near_future() -> int:
    """Returns a time that is 40 to 50 minutes ahead. By default, a topic accepts timestamps of up to an hour ahead."""
    return (int(time.time() * 1000) // (10 * MINUTE) + 5) * 10 * MINUTE


class Inputs:
    """Makes the topics of one case."""

    def __init__(self, rng: random.Random, mode: Mode) -> None:
        self.rng = rng
        self.mode = mode
        self.traffic = Traffic.draw(rng)
        has_flights = not mode.fills_state() and rng.random() < 0.25
        self.first_flight = rng.randrange(len(flights()) - 300) if has_flights else None
        if mode.fills_state():
            self.traffic.span = rng.choice([2, 4]) * DAY
        # The furthest that a record is behind an earlier one.
        self.disorder = 0
        # What is special about the records and their arrival, for the report.
        self.traits: set[str] = set()

    def unit(self) -> int:
        """Returns the milliseconds of the shortest window."""
        return 1000 if self.first_flight is None and not self.mode.fills_state() else 10 * MINUTE

    def first_day(self) -> datetime.date:
        begin = self.traffic.begin if self.first_flight is None else flight(self.first_flight)["t"]
        return datetime.datetime.fromtimestamp(begin // 1000, datetime.UTC).date()

    def row(self, time_ms: int) -> Row:
        rng = self.rng
        return {
            "k": rng.choice(TEXTS[: self.traffic.keys + 1]),
            "g": rng.choice([None, 0, 1, 2, 3, -1]),
            "v": rng.choice(INTEGERS) if rng.random() < 0.3 else rng.randint(-20, 50),
            "d": rng.choice(DECIMALS) if rng.random() < 0.3 else rng.randint(-999, 999) / 100,
            "t": time_ms,
        }

    def rows(self, kind: str) -> list[Row]:
        rng, traffic = self.rng, self.traffic
        count = rng.randint(100, 250) if self.mode.fills_state() and kind == "stream" else rng.randint(10, 90)
        if self.first_flight is not None:
            return [flight(self.first_flight + number) for number in sorted(rng.sample(range(300), count))]
        rows = [self.row(traffic.begin + rng.randrange(0, traffic.span, traffic.tick)) for _ in range(count)]
        # Bursts give mini-batches several rows.
        for earlier, row in itertools.pairwise(rows if rng.random() < 0.5 else []):
            if rng.random() < 0.85:
                row["t"] = earlier["t"] + rng.choice([0, 0, 1, 100])
        return rows + [dict(row) for row in rng.sample(rows, count // 8)]

    def move_into_future(self, rows: list[Row], *, has_own_time: bool) -> None:
        """Gives a few rows the times of a wrong clock or a wrong field. They count like all others."""
        future = FAR_FUTURE if has_own_time and self.rng.random() < 0.5 else near_future()
        for row in self.rng.sample(rows, self.rng.randint(1, 4)):
            row["t"] = future + self.rng.randrange(0, 10_000, self.traffic.tick)
        self.traits.add("future times")

    def delays(self, count: int) -> list[int]:
        """Returns by how much of the rows' own time each one arrives late."""
        rng = self.rng
        is_ordered = self.mode in (Mode.GRACE, Mode.HISTORY)
        order = "nearly in order" if is_ordered else rng.choice(["shuffled", "shuffled", "stragglers"])
        self.traits.add(order)
        if order == "shuffled":
            return [rng.randrange(1000 * FAR_FUTURE) for _ in range(count)]
        share_of_stragglers = 0.2 if order == "stragglers" else 0
        longest = self.traffic.span if self.first_flight is None else DAY
        bounds = [longest if rng.random() < share_of_stragglers else self.traffic.disorder for _ in range(count)]
        return [rng.randint(0, bound) for bound in bounds]

    def topic(self, name: str, kind: str, spelled: dict[str, str], *, has_own_time: bool) -> Topic:
        """Returns a `stream`, a `table`, or the `versions` of a table. `spelled` has the names of the fields."""
        rng, rows = self.rng, self.rows(kind)
        topic = Topic(name, rng.choice(PARTITIONS), kind != "stream", [], [])
        arrivals = zip(rows, self.delays(len(rows)), strict=True)
        rows = [row for row, _ in sorted(arrivals, key=lambda arrival: arrival[0]["t"] + arrival[1])]
        if self.mode != Mode.GRACE and rng.random() < 0.4:
            self.move_into_future(rows, has_own_time=has_own_time)
        keys = [rng.randrange(12) for _ in rows]
        if kind == "versions":
            self.order_versions(rows, keys)

        latest, spread = 0, rng.choice([1000, 10**9])
        for row, key in zip(rows, keys, strict=True):
            latest = max(latest, row["t"])
            self.disorder = max(self.disorder, latest - row["t"])
            fields = {spelled[field]: value for field, value in row.items() if value is not None or rng.random() < 0.5}
            value = None if topic.is_compacted and rng.random() < 0.15 else json.dumps(fields)
            timestamp = END + rng.randrange(spread) if has_own_time else row["t"]
            topic.records.append(Record(str(key), value, timestamp, key % topic.partitions))

        if self.mode == Mode.GRACE:
            self.add_markers(topic, spelled["t"])
        elif self.mode == Mode.TINY_STATE and kind == "versions":
            # A late version still holds for later rows, so DuckDB could neither count it nor leave it out.
            topic.ends_of_rounds = [len(topic.records)] * ROUNDS
        else:
            self.schedule(topic)
        return topic

    def order_versions(self, rows: list[Row], keys: list[int]) -> None:
        """Sorts the versions of each key, because compaction takes the last one in the log for the newest."""
        groups = keys if self.mode == Mode.DEFAULT else [0] * len(keys)
        for group in set(groups):
            places = [place for place, own in enumerate(groups) if own == group]
            ordered = sorted((rows[place] for place in places), key=lambda row: row["t"])
            for place, row in zip(places, ordered, strict=True):
                rows[place] = row

    def add_markers(self, topic: Topic, time_field: str) -> None:
        marker = json.dumps({time_field: END, "ends": True})
        topic.markers = [Record(f"end{number}", marker, END, number) for number in range(topic.partitions)]
        if self.rng.random() < 0.3:
            # The query leaves this one out, too. It must not make the records after it late.
            early = Record("early", json.dumps({time_field: FAR_FUTURE, "ends": True}), near_future(), 0)
            topic.records.insert(self.rng.randrange(len(topic.records)), early)
            self.traits.add("future times")

    def schedule(self, topic: Topic) -> None:
        """Lets the topic, or each of its partitions, be quiet in some rounds."""
        if self.rng.random() < 0.2:
            topic.records.sort(key=lambda record: record.partition)
            self.traits.add("one partition after the other")
        count = len(topic.records)
        if self.rng.random() < 0.4:
            only_round = self.rng.choice([0, ROUNDS - 1])
            topic.ends_of_rounds = [count if number >= only_round else 0 for number in range(ROUNDS)]
            self.traits.add("a topic at once")
