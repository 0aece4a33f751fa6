"""A seed gives a case: a query that depends on the stream time, and records that arrive out of order between pauses."""

import collections
import dataclasses
import itertools
import json
import random
from typing import Any

ROUNDS = 5
# The seconds after a round. The longer ones exceed the defaults of `upstream-idle` and `idle-timeout` together.
PAUSES = [0.0, 1.0, 3.0, 6.5, 6.5]
BEGIN = 1_714_521_600_000
KEYS = "abcd"
COLUMNS = "n BIGINT, k TEXT, t TIMESTAMPTZ"

Row = dict[str, Any]
Rows = collections.Counter[str]

# Each relation has the columns n, k, v and `at`. It reads another one, or also the rows of a second source.
HOLDING = {
    "lag": "SELECT n, k, lag(n) OVER (PARTITION BY k ORDER BY at) AS v, at FROM {0}",
    "running sum": "SELECT n, k, sum(n) OVER (PARTITION BY k ORDER BY at ROWS 2 PRECEDING)::bigint AS v, at FROM {0}",
    "range": "SELECT n, k, count(*) OVER (PARTITION BY k ORDER BY at RANGE INTERVAL '3' SECOND PRECEDING) AS v, at "
    "FROM {0}",
    "deduplication": "SELECT n, k, v, at FROM {0} QUALIFY row_number() OVER (PARTITION BY n / 2 ORDER BY at) = 1",
    "temporal join": "SELECT a.n, a.k, b.n AS v, a.at FROM {0} a LEFT JOIN {1} FOR SYSTEM_TIME AS OF a.at b "
    "ON a.k = b._key",
}
WINDOW = "SELECT sum(n)::bigint AS n, k, count(*) AS v, window_time AS at FROM {} GROUP BY k, window_start, window_end"
OTHERS = {
    "tumble": WINDOW.format("TUMBLE({0}, at, INTERVAL '2' SECOND)") + ", window_time",
    "hop": WINDOW.format("HOP({0}, at, INTERVAL '1' SECOND, INTERVAL '4' SECOND)") + ", window_time",
    "session": WINDOW.format("SESSION({0} PARTITION BY (k), at, INTERVAL '1' SECOND)") + ", window_time",
    "interval join": "SELECT a.n, a.k, b.n AS v, a.at FROM {0} a LEFT JOIN {1} b "
    "ON a.k = b.k AND b._timestamp BETWEEN a.at - INTERVAL '1' SECOND AND a.at",
}


@dataclasses.dataclass
class Record:
    round: int
    partition: int
    row: Row


@dataclasses.dataclass
class Source:
    name: str
    partitions: int
    is_table: bool
    # Whether the query reads the results of another one, which copies it.
    is_copied: bool
    records: list[Record]

    @property
    def read_as(self) -> str:
        return f"{self.name}-copy" if self.is_copied else self.name

    def files(self) -> dict[str, str]:
        table = ', "cleanup.policy" = "compact", "min.compaction.lag.ms" = 9000000000000' * self.is_table
        files = {self.name: topic_file(self.name, self.partitions, table)}
        if self.is_copied:
            files[self.read_as] = topic_file(self.read_as, 2) + f"query = 'SELECT * FROM \"{self.name}\"'\n"
        return files


def topic_file(name: str, partitions: int, config: str = "") -> str:
    return f'[topic]\nname = "{name}"\npartitions = {partitions}\nconfig = {{ "retention.ms" = -1{config} }}\n'


class Case:
    def __init__(self, seed: int) -> None:
        self.seed, self.rng = seed, random.Random(seed)
        self.sources: list[Source] = []
        self.numbers = itertools.count()
        # No two records have the same time, because SQL leaves their order open.
        self.times: set[int] = set()
        self.partitions = self.rng.randint(1, 3)
        first = self.rng.choice([*HOLDING, *HOLDING, *OTHERS])
        self.kinds = [first] + [self.rng.choice([*HOLDING, *OTHERS])] * (self.rng.random() < 0.4)
        self.text = self.draw_query()
        has_windows = not set(self.kinds) <= set(HOLDING)
        self.settings = "idle-timeout = '2s'\n" * (has_windows and self.rng.random() < 0.7)
        self.settings += self.rng.choice(["", "", "", "grace = '0s'\n"])

    def draw_source(self, *, is_table: bool = False) -> Source:
        rng, partitions = self.rng, self.rng.randint(1, 3)
        records = []
        for number in range(ROUNDS):
            # A partition can be quiet for a round, or continue with old times.
            delays = {it: rng.choice([0, 0, 2500, 8000]) for it in range(partitions) if rng.random() < 0.7}
            for _ in range(rng.randint(1, 8) if delays else 0):
                key = rng.choice(KEYS)
                partition = KEYS.index(key) % partitions if is_table else rng.choice(list(delays))
                time = BEGIN + number * 3000 + rng.randrange(3000) - delays.get(partition, 0)
                while time in self.times:
                    time += 1
                self.times.add(time)
                records.append(Record(number, partition, {"n": next(self.numbers), "k": key, "t": time}))
        is_copied = not is_table and rng.random() < 0.25
        self.sources.append(Source(f"case{self.seed}-in{len(self.sources)}", partitions, is_table, is_copied, records))
        return self.sources[-1]

    def draw_query(self) -> str:
        source, time = self.draw_source(), self.rng.choice(["t", "_timestamp"])
        # A step that is partitioned by `_key` runs on a source with one partition, without an internal topic.
        key = self.rng.choice(["k", "_key"])
        relations = [f'SELECT n, {key} AS k, 0::bigint AS v, {time} AS at FROM "{source.read_as}"']
        for at, kind in enumerate(self.kinds):
            other = self.draw_source(is_table=kind == "temporal join").read_as if "join" in kind else ""
            relations.append((HOLDING | OTHERS)[kind].format(f"r{at}", f'"{other}"'))
        named = ",\n".join(f"r{at} AS ({text})" for at, text in enumerate(relations))
        return f"WITH {named}\nSELECT n, k, v FROM r{len(self.kinds)}"

    def topic(self, role: str) -> str:
        return f"case{self.seed}-{role}"

    def file(self, role: str, settings: str = "") -> dict[str, str]:
        """Returns the file of a topic that has the query."""
        columns = "".join(f'{source.read_as} = "{COLUMNS}"\n' for source in self.sources)
        tables = f"[query]\n{self.settings}{settings}[columns]\n{columns}"
        text = topic_file(self.topic(role), self.partitions) + f"query = '''\n{self.text}\n'''\n{tables}"
        return {self.topic(role): text}

    def wrong_rows(self, results: Rows) -> str:
        """Says what is wrong with the results of a simple query, whichever of its records were late."""
        rows, sent = [json.loads(it) for it in results.elements()], [it.row for it in self.sources[0].records]
        if self.kinds == ["deduplication"] and sorted(it["n"] // 2 for it in rows) != sorted(
            {it["n"] // 2 for it in sent}
        ):
            return "a unique row is missing, or a duplicate has stayed"
        if self.kinds == ["lag"] and sent:
            if max(sent, key=lambda it: it["t"])["n"] not in (it["n"] for it in rows):
                return "the newest row is missing"
            earlier: dict[str, int] = {}
            for row in sorted(rows, key=lambda it: next(own["t"] for own in sent if own["n"] == it["n"])):
                if row["v"] != earlier.get(row["k"]):
                    return f"{row} does not follow the row before it"
                earlier[row["k"]] = row["n"]
        return ""
