"""The records of the input topics."""

import dataclasses
import datetime
import itertools
import json
import random
from typing import NamedTuple

DAY = 86_400_000
# Later records are markers, which end a case. This is a midnight in 2007, after all windows of the other records.
MARKED = 13_545 * DAY
# The time between two waves of markers. It exceeds a day, a week, a month and a year together, so no window has two.
WAVE = 500 * DAY
# Of the markers' results, only those of the first wave are compared. The other waves drive it through the steps.
HORIZON = MARKED + WAVE
# The records of a case are in the minutes around one of these times, at which a day begins in the zone.
MIDNIGHTS = [
    ("UTC", "2005-08-01T00:00+00:00"),  # A week and a month begin.
    ("Europe/Berlin", "2005-03-28T00:00+02:00"),  # A day of 23 hours and its week end.
    ("America/New_York", "2005-10-31T00:00-05:00"),  # A day of 25 hours and its week end.
    ("Australia/Lord_Howe", "2005-10-31T00:00+11:00"),  # A day of 23.5 hours and its week end.
    ("America/Sao_Paulo", "2005-10-16T01:00-02:00"),  # The clocks skip midnight.
    ("Atlantic/Azores", "2005-10-30T00:00+00:00"),  # The first of two midnights.
    ("Asia/Kathmandu", "2005-03-01T00:00+05:45"),  # February ends.
    ("Pacific/Kiritimati", "2006-01-01T00:00+14:00"),  # A year begins.
]
MOST_PARTITIONS = 6
# The records of a topic are sent in so many rounds, and its markers in a further one.
ROUNDS = 4


class Record(NamedTuple):
    key: str
    value: str | None
    timestamp: int
    partition: int


@dataclasses.dataclass
class Topic:
    name: str
    partitions: int
    is_compacted: bool
    # Both lists are in the order in which they are sent.
    records: list[Record]
    markers: list[Record]
    # The number of records that have been sent at the end of each round. By default, each round has an equal part.
    ends_of_rounds: list[int] | None = None

    def round(self, number: int) -> list[Record]:
        ends = [0, *(self.ends_of_rounds or (len(self.records) * (it + 1) // ROUNDS for it in range(ROUNDS)))]
        return self.markers if number == ROUNDS else self.records[ends[number] : ends[number + 1]]


def murmur2(key: str) -> int:
    """Returns the hash by which Kafka's producer and the broker choose a partition, for a key of four bytes or less."""
    data, factor, mask = key.encode(), 0x5BD1E995, 0xFFFFFFFF
    assert 0 < len(data) <= 4
    word, state = int.from_bytes(data, "little"), 0x9747B28C ^ len(data)
    if len(data) == 4:
        word = word * factor & mask
        state = (state * factor ^ (word ^ word >> 24) * factor) & mask
    else:
        state = (state ^ word) * factor & mask
    state = (state ^ state >> 13) * factor & mask
    return (state ^ state >> 15) & 0x7FFFFFFF


def covering_keys() -> list[str]:
    """Returns keys that reach every partition, whatever their number is."""
    keys = (str(number) for number in itertools.count(1000))
    # 60 is a multiple of each number of partitions.
    return [next(key for key in keys if murmur2(key) % 60 == rest) for rest in range(MOST_PARTITIONS)]


MARKER_KEYS = covering_keys()


@dataclasses.dataclass
class Traffic:
    """What the topics of one case have in common. Times are in milliseconds."""

    keys: int
    # The records begin at this time, and a day of the zone begins in the middle of their span.
    begin: int
    span: int
    zone: str
    # Timestamps are multiples of this. A large tick makes ties, and records at the edges of windows and intervals.
    tick: int
    # No record is further behind the largest timestamp before it.
    disorder: int

    @classmethod
    def draw(cls, rng: random.Random) -> Traffic:
        spans, ticks, disorders = [30_000, 60_000, 120_000], [1, 100, 1000], [0, 0, 1000, 3000, 8000]
        span, (zone, midnight) = rng.choice(spans), rng.choice(MIDNIGHTS)
        begin = int(datetime.datetime.fromisoformat(midnight).timestamp()) * 1000 - span // 2
        return cls(rng.choice([2, 4, 8, 12, 30]), begin, span, zone, rng.choice(ticks), rng.choice(disorders))

    def topic(self, rng: random.Random, name: str, waves: int, *, deletes: bool, is_compacted: bool = False) -> Topic:
        partitions = rng.randint(1, MOST_PARTITIONS)
        # Each key has one partition, but usually not the one that the broker would choose.
        shift = rng.randrange(partitions)

        def record(key: str, value: dict[str, object] | None, timestamp: int) -> Record:
            return Record(key, json.dumps(value) if value else None, timestamp, (murmur2(key) + shift) % partitions)

        arrivals = []
        for number in range(rng.randint(20, 150)):
            key, text, integer = (rng.randrange(self.keys) for _ in range(3))
            value = {"id": f"{name}/{number}", "text": str(text), "integer": integer}
            timestamp = self.begin + rng.randrange(0, self.span, self.tick)
            made = record(str(key), None if deletes and rng.random() < 0.2 else value, timestamp)
            # Some records are sent twice, as by a producer that retries.
            for _ in range(2 if rng.random() < 0.15 else 1):
                arrivals.append((timestamp + rng.choice([0, self.disorder, rng.randint(0, self.disorder)]), made))
        rng.shuffle(arrivals)
        arrivals.sort(key=lambda it: it[0])
        # A marker keeps its key when a field becomes the key, and finds a marker of the other side in each join.
        markers = [
            record(key, {"id": f"{name}/{wave}/{key}", "text": key, "integer": int(key)}, timestamp)
            for wave, timestamp in enumerate(range(MARKED + DAY - 1, MARKED + waves * WAVE, WAVE), 1)
            for key in MARKER_KEYS
        ]
        return Topic(name, partitions, is_compacted, [made for _, made in arrivals], markers)
