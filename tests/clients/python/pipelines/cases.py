"""A seed gives a case: a chain of steps, its topic files, its input, and the results that DuckDB computes."""

import collections
import dataclasses
import functools
import json
import random
import threading
from collections.abc import Iterable

import duckdb

import steps
from inputs import HORIZON, MARKED, MARKER_KEYS, MOST_PARTITIONS, Record, Topic, Traffic
from steps import Shape, Step

MOST_STEPS = 5
MOST_ROWS = 2000
# Each partition of each input gets markers, so no case needs idleness, and a slow machine must not cause any.
UPSTREAM_IDLE = "1h"
LOAD = """
    CREATE OR REPLACE TABLE {} AS
    SELECT it ->> 0 AS key, it ->> 1 AS value, (it ->> 2)::BIGINT AS ts,
        max((it ->> 2)::BIGINT) OVER (PARTITION BY it ->> 3 ORDER BY seq) AS clock, (it ->> 3)::BIGINT AS part, seq
    FROM (SELECT unnest(records) AS it, generate_subscripts(records, 1) AS seq
        FROM (SELECT ?::JSON::JSON[] AS records))"""
THREAD = threading.local()

# A key, a value in a canonical form, and a timestamp. A row of a table has no timestamp.
Results = collections.Counter[tuple[str, str | None, int | None]]


def database() -> duckdb.DuckDBPyConnection:
    """Returns the database of this thread."""
    if not hasattr(THREAD, "database"):
        THREAD.database = duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False})
    return THREAD.database


def canonical(value: str | None) -> str | None:
    try:
        return value and json.dumps(json.loads(value), sort_keys=True)
    except ValueError:
        return value


@dataclasses.dataclass
class Case:
    seed: int
    is_live: bool
    steps: list[Step]
    # The topic of the file, and then the other side of each join.
    inputs: list[Topic]
    output: Topic
    plugins: str
    expected: Results = dataclasses.field(default_factory=Results)
    expected_markers: Results = dataclasses.field(default_factory=Results)

    def files(self, *, with_plugins: bool) -> dict[str, str]:
        files = {
            f"{topic.name}.toml": f'[topic]\nname = "{topic.name}"\npartitions = {topic.partitions}\n'
            + '[topic.config]\n"retention.ms" = -1\n'
            + f'"cleanup.policy" = "{"compact" if topic.is_compacted else "delete"}"\n'
            for topic in [*self.inputs, self.output]
        }
        if with_plugins:
            files[f"{self.inputs[0].name}.toml"] += self.plugins
        return files

    def kinds(self) -> list[str]:
        return [step.kind for step in self.steps]

    def note_output(self, *, is_compacted: bool) -> str | None:
        """Takes what `apply` has made of the output, and returns what is wrong with that."""
        return "its output has become compacted" if is_compacted else None

    def is_table(self) -> bool:
        return self.steps[-1].shape.is_table

    def results(self, records: Iterable[Record]) -> tuple[Results, Results]:
        """Returns what is compared of the records of the output: the results, and those of the markers."""
        if self.is_table():
            rows = {it.key: it.value for it in records}.items()
            # The value of a marker's row depends on the last wave that has come through.
            markers = Results((key, None, None) for key, value in rows if value and key in MARKER_KEYS)
            return Results((key, canonical(it), None) for key, it in rows if it and key not in MARKER_KEYS), markers
        rows_ = [(it.key, canonical(it.value), it.timestamp) for it in records if it.timestamp < HORIZON]
        return Results(it for it in rows_ if it[2] < MARKED), Results(it for it in rows_ if it[2] >= MARKED)

    def compute(self) -> bool:
        """Sets the expected results. Returns false if there are none, or too many on the way."""
        db, others = database(), iter(self.inputs[1:])

        def load(table: str, topic: Topic) -> None:
            db.execute(LOAD.format(table), [json.dumps(topic.records + topic.markers)])

        load("input", self.inputs[0])
        for step in self.steps:
            if step.other:
                load("other", next(others))
            if db.execute(f"CREATE OR REPLACE TABLE input AS {step.query}").fetchall()[0][0] > MOST_ROWS:
                return False
        rows = db.execute("SELECT key, value, ts, 0 FROM input").fetchall()
        self.expected, self.expected_markers = self.results(map(Record._make, rows))
        return bool(self.expected and self.expected_markers)


def draw_steps(rng: random.Random, traffic: Traffic) -> list[Step]:
    kinds: list[steps.Kind] = [*[steps.filter_, steps.rekey, steps.window] * 2, steps.dedupe_by_value]
    windows: list[steps.Kind] = [steps.session_window, steps.sliding_window]
    chain: list[Step] = []
    windows.append(functools.partial(steps.calendar_window, zone=traffic.zone))
    interval_join = functools.partial(steps.interval_join, other_disorder=traffic.disorder)
    kinds += [interval_join, interval_join, steps.key_join, steps.foreign_key_join]
    length, shape = max(rng.randint(1, MOST_STEPS) for _ in range(2)), Shape(traffic.disorder)
    while len(chain) < length:
        ordered = [steps.dedupe_by_key] * 2
        roll_up = [steps.window, steps.window, *windows] if shape.window else []
        if step := rng.choice([*kinds, *windows, *ordered, *roll_up])(rng, shape):
            chain.append(step)
            shape = step.shape
            # Few steps can follow a table, so long chains of them would crowd out the others.
            if shape.is_table and rng.random() < 0.5:
                break
    return chain


def attachments(rng: random.Random, chain: list[Step], topics: list[Topic]) -> str:
    """Returns the plugins of the topic file. `topics` are the other sides of the joins, and then the output."""
    lines, names = [], (topic.name for topic in topics)
    for number, step in enumerate(chain, 1):
        lines += ["[[plugin]]", f'use = "{step.plugin}"', 'stage = "follow"', f'name = "step{number}"']
        lines += [f"config = {{ {step.config} }}", 'limits = { time = "5s" }']
        if step.is_aggregate:
            lines += ['state = "8MiB"', f'upstream-idle = "{UPSTREAM_IDLE}"']
            if rng.random() < 0.3:
                lines.append(f"partitions = {rng.randint(1, MOST_PARTITIONS)}")
        if step.other:
            lines.append(f'{step.other} = ["{next(names)}"]')
        if number == len(chain):
            lines.append(f'outputs = ["{next(names)}"]')
    return "\n".join(lines) + "\n"


def generate(seed: int) -> Case:
    rng, name = random.Random(seed), f"case{seed}"
    while True:
        traffic = Traffic.draw(rng)
        chain = draw_steps(rng, traffic)
        # An aggregate can hold back two waves: one in the merge before it, and one in its open windows.
        waves = 2 + 2 * sum(step.is_aggregate for step in chain)
        # Filters and dedupe pass tombstones on. They have no meaning for the other steps before a table.
        first = next((it for it in chain if it.plugin not in ("filter-fields", "dedupe")), chain[-1])
        inputs = [traffic.topic(rng, f"{name}-in", waves, deletes=first.shape.is_table)]
        for number, step in enumerate(chain, 1):
            if step.other:
                is_table = step.shape.is_table
                inputs.append(traffic.topic(rng, f"{name}-in{number}", waves, deletes=is_table, is_compacted=is_table))
        output = Topic(f"{name}-out", rng.randint(1, MOST_PARTITIONS), False, [], [])
        plugins = attachments(rng, chain, [*inputs[1:], output])
        case = Case(seed, rng.random() < 0.5, chain, inputs, output, plugins)
        if case.compute():
            return case
