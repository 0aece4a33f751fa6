"""The kinds of steps. Each is a plugin with a config, and a query that says what the plugin must compute.

A query reads the table `input`, and for a join also `other`. It returns the same columns:

    key, value, ts    the record
    clock             the stream time at the record: the largest timestamp so far in its source partition
    part, seq         its source partition, and its place there

The last three have a meaning only as far as the `Shape` says. A function returns None if its step would have no defined
result on records of that shape.
"""

import dataclasses
import random
from collections.abc import Callable
from dataclasses import replace

from inputs import DAY, MARKED

WINDOW_SIZES = [1000, 2000, 5000, 10_000, 30_000, 60_000]
SOURCE_FIELDS = ("text", "integer")
PAIR = "json_object('left', l.value::JSON, 'right', r.value::JSON)::VARCHAR"


@dataclasses.dataclass(frozen=True)
class Shape:
    """What is known about the records between two steps."""

    # No record is further behind the stream time, in milliseconds.
    disorder: int
    # The paths of the fields that each value has, and of those that some have. All hold small numbers.
    fields: tuple[str, ...] = SOURCE_FIELDS
    optional_fields: tuple[str, ...] = ()
    # The size of the windows whose results these are. For sessions it is the gap, and for calendar windows a day.
    window: int | None = None
    # These are results of sessions, so two with the same count and timestamp can differ in their start.
    has_sessions: bool = False
    # The calendar windows that can follow. Each is longer than the last, so no marker moves into the next wave.
    units: tuple[str, ...] = ("day", "week", "month", "year")
    # `clock`, `part` and `seq` give the order in which the next aggregate gets the records of a key.
    has_merge_order: bool = True
    # The records of a key come from one partition, in the order of `seq`.
    has_key_order: bool = True
    # Records with equal values also have equal keys and timestamps.
    has_ids: bool = True
    # The markers still have keys of their own.
    has_marker_keys: bool = True
    # Only the last record of each key is defined.
    is_table: bool = False


@dataclasses.dataclass
class Step:
    kind: str
    plugin: str
    config: str
    query: str
    shape: Shape
    is_aggregate: bool = True
    # The key of the topic file that names the other side of a join.
    other: str | None = None


def field(path: str, value: str = "value") -> str:
    return f"({value} ->> '$.{path}')"


def filter_(rng: random.Random, shape: Shape) -> Step | None:
    bound = rng.randint(1, 4)
    # A condition on the value would keep an earlier row of a table, and which rows a join writes on its way is open.
    if shape.is_table or rng.random() < 0.2:
        where, condition = f"$key != '{bound}'", f"key != '{bound}'"
    else:
        path = rng.choice(shape.fields + shape.optional_fields)
        if path.endswith("text"):
            where, condition = f"{path} != '{bound}'", f"{field(path)} IS DISTINCT FROM '{bound}'"
        else:
            operator = rng.choice(["<=", ">="])
            where, condition = f"{path} {operator} {bound}", f"{field(path)}::BIGINT {operator} {bound}"
    config = f'where = "{where} or $timestamp >= {MARKED}"'
    query = f"FROM input WHERE value IS NULL OR {condition} OR ts >= {MARKED}"
    # With disorder, the order would depend on whether a dropped record advances the time of its partition.
    after = replace(shape, has_merge_order=shape.has_merge_order and shape.disorder == 0)
    return Step("filter", "filter-fields", config, query, after, is_aggregate=False)


def rekey(rng: random.Random, shape: Shape) -> Step | None:
    if shape.is_table or not shape.fields:
        return None
    path = rng.choice(shape.fields)
    after = replace(shape, has_key_order=False, has_marker_keys=shape.has_marker_keys and not path.endswith("count"))
    # Results of other windows with the same count and timestamp are equal, so their order does not matter.
    after = replace(after, has_merge_order=shape.has_merge_order and not shape.has_sessions)
    query = f"SELECT * REPLACE ({field(path)} AS key) FROM input"
    return Step("rekey", "set-key", f'field = "{path}"', query, after, is_aggregate=False)


def counted(kind: str, form: str, windows: str, size: int, rng: random.Random, shape: Shape) -> Step:
    """Returns a step that counts. `windows` has a row with `key`, `start` and `stop` for each record in each window."""
    query = f"""
        SELECT key, json_object('start', start, 'end', stop, 'count', count(*))::VARCHAR AS value,
            stop - 1 AS ts, stop - 1 AS clock, 0 AS part, start AS seq
        FROM ({windows}) GROUP BY key, start, stop"""
    after = Shape(0, ("count",), window=size, has_ids=False, has_marker_keys=shape.has_marker_keys, units=shape.units)
    config = f'window = {{ {form}, grace = "{shape.disorder + rng.choice([0, 0, 1500])}ms" }}'
    return Step(kind + ("roll-up" if shape.window else "window"), "count-by-window", config, query, after)


def window_size(rng: random.Random, shape: Shape) -> int | None:
    sizes = [size for size in WINDOW_SIZES if size > shape.window] if shape.window else WINDOW_SIZES[:4]
    return rng.choice(sizes) if sizes and not shape.is_table else None


def window(rng: random.Random, shape: Shape) -> Step | None:
    if not (size := window_size(rng, shape)):
        return None
    overlap = rng.choice([1, 1, 1, 2])
    every = size // overlap
    form = f'tumbling = "{size}ms"' if overlap == 1 else f'hopping = "{size}ms", every = "{every}ms"'
    windows = f"""
        SELECT key, (ts // {every} - back) * {every} AS start, start + {size} AS stop
        FROM input, range({overlap}) AS overlap(back)"""
    return counted("", form, windows, size, rng, shape)


def sliding_window(rng: random.Random, shape: Shape) -> Step | None:
    if not (size := window_size(rng, shape)):
        return None
    # Each timestamp of a key is the last millisecond of one window.
    windows = f"""
        SELECT w.* FROM (SELECT DISTINCT key, ts + 1 - {size} AS start, ts + 1 AS stop FROM input) w
        JOIN input r ON r.key = w.key AND r.ts >= w.start AND r.ts < w.stop"""
    return counted("sliding ", f'sliding = "{size}ms"', windows, size, rng, shape)


def session_window(rng: random.Random, shape: Shape) -> Step | None:
    if not (gap := window_size(rng, shape)):
        return None
    # A session excludes its end, so a record that comes exactly the gap after the last one begins the next.
    windows = f"""
        WITH pauses AS (SELECT key, ts, ts - lag(ts) OVER (PARTITION BY key ORDER BY ts) AS pause FROM input),
        numbered AS (
            SELECT key, ts, count(*) FILTER (pause >= {gap}) OVER (PARTITION BY key ORDER BY ts) AS n FROM pauses
        )
        SELECT key, min(ts) OVER own AS start, max(ts) OVER own + {gap} AS stop
        FROM numbered WINDOW own AS (PARTITION BY key, n)"""
    step = counted("session ", f'session = "{gap}ms"', windows, gap, rng, shape)
    return replace(step, shape=replace(step.shape, has_sessions=True))


def calendar_window(rng: random.Random, shape: Shape, zone: str) -> Step | None:
    if shape.is_table or not shape.units:
        return None
    unit = rng.choice([shape.units[0], *shape.units])

    def local(time: str) -> str:
        return f"timezone('{zone}', to_timestamp({time} // 1000))"

    def beginning(date: str) -> str:
        # A date begins when the clocks first show it. Offsets are multiples of 15 minutes, and at most 14 hours.
        times = f"SELECT epoch_ms({date}) + n * 900000 AS it FROM range(-56, 57) AS quarters(n)"
        return f"(SELECT min(it) FROM ({times}) WHERE {local('it')} >= {date})"

    windows = f"""
        SELECT key, {beginning("opening")} AS start, {beginning(f"opening + INTERVAL 1 {unit}")} AS stop
        FROM (SELECT key, date_trunc('{unit}', {local("ts")})::TIMESTAMP AS opening FROM input)"""
    form = f'calendar = "{unit}"' + ("" if zone == "UTC" else f', zone = "{zone}"')
    longer = shape.units[shape.units.index(unit) + 1 :]
    return counted("calendar ", form, windows, DAY, rng, replace(shape, units=longer))


def dedupe_by_key(rng: random.Random, shape: Shape) -> Step | None:
    if shape.is_table or not shape.has_merge_order:
        return None
    within = rng.choice([1000, 3000, 10_000]) + (shape.window or 0)
    # The walk takes the records of each key in order. The time of one that is out of order is the stream time.
    query = f"""
        WITH RECURSIVE numbered AS MATERIALIZED (
            SELECT *, row_number() OVER (PARTITION BY key ORDER BY clock, part, seq) AS n
            FROM input WHERE value IS NOT NULL
        ), walk(key, n, passes, expiry) AS (
            SELECT DISTINCT key, 0::BIGINT, false, 0::BIGINT FROM numbered
            UNION ALL
            SELECT r.key, r.n, r.clock >= expiry, if(r.clock >= expiry, r.clock + {within}, expiry)
            FROM walk JOIN numbered r ON r.key = walk.key AND r.n = walk.n + 1
        )
        SELECT numbered.* EXCLUDE (n) FROM numbered JOIN walk USING (key, n) WHERE passes
        UNION ALL FROM input WHERE value IS NULL"""
    return Step("dedupe by key", "dedupe", f'within = "{within}ms"', query, after_dedupe(shape))


def dedupe_by_value(rng: random.Random, shape: Shape) -> Step | None:
    if shape.is_table or not shape.has_ids:
        return None
    config = f'within = "{shape.disorder + rng.choice([1, 5000])}ms", by = "value"'
    query = "FROM input QUALIFY value IS NULL OR row_number() OVER (PARTITION BY value ORDER BY seq) = 1"
    return Step("dedupe by value", "dedupe", config, query, after_dedupe(shape))


def after_dedupe(shape: Shape) -> Shape:
    # The results have new source partitions, which would break the ties. Results of windows have no ties that matter.
    return replace(shape, has_merge_order=shape.has_merge_order and shape.window is not None)


def joined(shape: Shape, kind: str) -> Shape:
    left, right = (
        tuple(f"{side}.{it}" for it in of) for side, of in [("left", shape.fields), ("right", SOURCE_FIELDS)]
    )
    fields = {"inner": left + right, "left": left, "outer": ()}[kind]
    optional = tuple(it for it in left + right if it not in fields) + tuple(
        f"left.{it}" for it in shape.optional_fields
    )
    return replace(shape, fields=fields, optional_fields=optional, window=None, has_merge_order=False)


def sql_join(kind: str) -> str:
    return {"inner": "JOIN", "left": "LEFT JOIN", "outer": "FULL JOIN"}[kind]


def interval_join(rng: random.Random, shape: Shape, other_disorder: int) -> Step | None:
    if shape.is_table:
        return None
    kind, within = rng.choice(["inner", "left", "outer"]), rng.choice([500, 1000, 3000])
    disorder = max(shape.disorder, other_disorder)
    grace = disorder + rng.choice([1, 1500])
    query = f"""
        SELECT coalesce(l.key, r.key) AS key, {PAIR} AS value, greatest(l.ts, r.ts) AS ts,
            0 AS clock, 0 AS part, 0 AS seq
        FROM input l {sql_join(kind)} other r ON l.key = r.key AND abs(l.ts - r.ts) <= {within}"""
    # A record without a match is written only when the time for one has passed.
    after = replace(
        joined(shape, kind), disorder=disorder if kind == "inner" else within + grace + 1, has_key_order=False
    )
    config = f'kind = "{kind}", within = "{within}ms", grace = "{grace}ms"'
    return Step(f"{kind} interval join", "join", config, query, after, other="inputs")


def table_join(shape: Shape, kind: str, path: str | None) -> Step | None:
    # A marker would replace a row if it had the key of one.
    if not shape.has_key_order or not shape.has_marker_keys:
        return None
    rows = "(FROM (FROM {} QUALIFY row_number() OVER (PARTITION BY key ORDER BY seq DESC) = 1) WHERE value IS NOT NULL)"
    query = f"""
        SELECT coalesce(l.key, r.key) AS key, {PAIR} AS value, 0 AS ts, 0 AS clock, 0 AS part, 0 AS seq
        FROM {rows.format("input")} l {sql_join(kind)} {rows.format("other")} r
        ON r.key = {field(path, "l.value") if path else "l.key"}"""
    name, after = f"{kind} join by {'foreign key' if path else 'key'}", replace(joined(shape, kind), is_table=True)
    config = f'kind = "{kind}"' + (f', foreign-key = "{path}"' if path else "")
    return Step(name, "join-tables", config, query, after, other="broadcast" if path else "inputs")


def key_join(rng: random.Random, shape: Shape) -> Step | None:
    return table_join(shape, rng.choice(["inner", "left", "outer"]), None)


def foreign_key_join(rng: random.Random, shape: Shape) -> Step | None:
    return table_join(shape, rng.choice(["inner", "left"]), rng.choice(shape.fields)) if shape.fields else None


Kind = Callable[[random.Random, Shape], Step | None]
