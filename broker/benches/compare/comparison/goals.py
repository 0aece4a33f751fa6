"""The goals of the workloads."""

from typing import NamedTuple

from .workloads.day import LOGS, MIN_CYCLES
from .workloads.nexmark import QUERIES, WITHOUT_GRACE
from .workloads.steady import CELLS, NODES, Cell
from .workloads.streams import STREAMS


class Goal(NamedTuple):
    workload: str
    metric: str
    # "kafka" or "limit" in the same workload, or another workload on the same broker. It is empty if there is none.
    reference: str
    # The greatest ratio to the reference that meets the goal, or with `is_absolute` the greatest value.
    bound: float
    is_absolute: bool = False
    # The bound is the least ratio or value instead.
    is_minimum: bool = False
    # The worst round must meet an absolute goal, and not only the median.
    in_every_round: bool = False

    def is_met(self, outcome: float) -> bool:
        return outcome >= self.bound if self.is_minimum else outcome <= self.bound


def sustained(workload: str) -> list[Goal]:
    return [
        # A broker must not meet the other goals by taking less than the load.
        Goal(workload, "mb_s", "limit", 190, is_absolute=True, is_minimum=True),
        Goal(workload, "p99_ms", "kafka", 0.1),
        # This goal holds only on a machine whose limit meets it.
        Goal(workload, "p99_ms", "limit", 20, is_absolute=True),
        Goal(workload, "cpu_gb", "kafka", 1 / 3),
    ]


def steady(cell: Cell) -> list[Goal]:
    return [
        Goal(cell.name, "cpu_mrec", "kafka", 1 / 3),
        Goal(cell.name, "p50_ms", "kafka", 1),
        Goal(cell.name, "p99_ms", "kafka", 1),
    ]


def steady_group(nodes: int) -> list[Goal]:
    cell = Cell("group", 1000, 12, nodes)
    load = cell._replace(job="load")
    return [
        Goal(cell.name, "cpu_mrec", load.name, 3),
        Goal(cell.name, "log_bytes", load.name, 400, is_absolute=True),
        Goal(cell.name, "p50_ms", "", 50, is_absolute=True),
    ]


GOALS = [
    *(Goal(f"{kind}-{stream.name}", "cpu_gb", "kafka", 1 / 3) for kind in ("synced", "produce") for stream in STREAMS),
    Goal("headers", "cpu_mrec", "headers-plain", 1.25),
    Goal("headers", "p50_ms", "headers-plain", 1.25),
    Goal("latency", "cpu_mrec", "kafka", 0.2),
    Goal("view", "cpu_mrec", "view-source", 1, is_absolute=True),
    Goal("latency-load-50MB", "p99_ms", "limit", 3, is_absolute=True),
    Goal("replication", "cpu_gb", "limit", 1.3),
    Goal("large-start-clean", "start_s", "large-start-empty", 2, is_absolute=True),
    Goal("large-start-clean", "fetched_s", "large-start-empty", 2, is_absolute=True),
    Goal("large-start-killed", "start_s", "large-start-empty", 2, is_absolute=True),
    Goal("large-start-killed", "fetched_s", "large-start-empty", 2, is_absolute=True),
    Goal("first-start", "acked_s", "first-start-plain", 1, is_absolute=True),
    *sustained("sustained"),
    *sustained("sustained-cold"),
    *sustained("sustained-cleaner"),
    Goal("synced-100", "mb_s", "synced-1", 0.7, is_minimum=True),
    Goal("synced-100", "mb_s", "kafka", 5, is_minimum=True),
    Goal("sustained-cluster", "leader_changes", "kafka", 0, is_absolute=True, in_every_round=True),
    Goal("sustained-cluster", "shrinks", "kafka", 0, is_absolute=True, in_every_round=True),
    *(Goal(name, "cpu_mrec", "kafka", 0.2) for name in ("chain", "interval-join", "foreign-key-join")),
    *(goal for nodes in NODES for goal in steady_group(nodes)),
    *(goal for cell in CELLS if cell.job != "load" for goal in steady(cell)),
    Goal("nexmark", "equal", "", 18, is_absolute=True, is_minimum=True, in_every_round=True),
    Goal("nexmark", "cpu_s", "kafka", 1 / 3),
    Goal("nexmark", "peak_mb", "kafka", 0.1),
    *(Goal(query, metric, "kafka", 1) for query in QUERIES for metric in ("cpu_s", "wall_s")),
    *(Goal(name, "cpu_s", query, 2) for query, name in WITHOUT_GRACE.items()),
    Goal("where-produce", "cpu_mrec", "filter-produce", 1.2),
    Goal("where-follow", "cpu_mrec", "filter-follow", 1.2),
    Goal("group-by-window", "cpu_mrec", "count-by-window", 1.2),
    Goal("iceberg-append", "mib_core", "kafka", 50, is_absolute=True, is_minimum=True),
    Goal("iceberg-sink", "cpu_s", "kafka", 0.2),
    Goal("iceberg-upsert", "krec_s", "", 50, is_absolute=True, is_minimum=True),
    *(Goal(name, "peak_mb", "", 512, is_absolute=True) for name in ("iceberg-append", "iceberg-upsert")),
    Goal("iceberg-upsert", "visible_s", "", 10, is_absolute=True, in_every_round=True),
    *(Goal(f"iceberg-day-{table}", "query", "", 2, is_absolute=True) for table in ("orders", "accounts")),
    Goal("idle", "idle_cores", "", 0.02, is_absolute=True),
    Goal("idle-connectors", "idle_cores", "", 0.02, is_absolute=True),
    Goal("idle-queries", "idle_cores", "", 0.05, is_absolute=True),
    Goal("steady-day-offsets", "day_mb", "", 50, is_absolute=True),
    *(Goal(f"steady-day-{log}", "cycles", "", MIN_CYCLES, is_absolute=True, is_minimum=True) for log in LOGS),
    *(Goal(f"segments-{stop}", "fetched_s", "", 1, is_absolute=True) for stop in ("clean", "killed")),
    Goal("segments-check", "idle_cores", "", 0.02, is_absolute=True),
    Goal("large-stop", "wall_s", "", 10, is_absolute=True),
]
