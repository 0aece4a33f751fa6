"""The goals for small batches, replication and the start."""

from typing import NamedTuple


class Goal(NamedTuple):
    workload: str
    metric: str
    # "kafka" or "limit" in the same workload, or another workload on the same broker.
    reference: str
    # The greatest ratio to the reference that meets the goal, or with `is_absolute` the greatest value.
    most: float
    is_absolute: bool = False


GOALS = [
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
]
