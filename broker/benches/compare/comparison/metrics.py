"""The quantities that are measured."""

from typing import NamedTuple

MB, GB, MILLION = 10**6, 10**9, 10**6


class Metric(NamedTuple):
    label: str
    unit: str
    more_is_better: bool
    # A smaller factor between two brokers counts as noise. These factors come from runs of two copies of Kafka against
    # each other (--twin) on two shared cores.
    noise: float


METRICS = {
    "mb_s": Metric("throughput", "MB/s", True, 1.35),
    "krec_s": Metric("records", "k/s", True, 1.35),
    "cpu_gb": Metric("server CPU", "s/GB", False, 1.15),
    "cpu_mrec": Metric("server CPU", "µs/record", False, 1.15),
    "p50_ms": Metric("latency p50", "ms", False, 1.35),
    "p99_ms": Metric("latency p99", "ms", False, 2),
    "p999_ms": Metric("latency p99.9", "ms", False, 2),
    "disk": Metric("on disk", "B/B", False, 1.05),
    "create_s": Metric("create topic", "s", False, 1.6),
    "first_s": Metric("first writes", "s", False, 1.6),
    "start_s": Metric("until Metadata", "s", False, 1.35),
    "cpu_s": Metric("server CPU", "s", False, 1.15),
    "rss_mb": Metric("RSS", "MB", False, 1.05),
    "peak_mb": Metric("RSS peak", "MB", False, 1.05),
    "kb_conn": Metric("RSS growth", "KB/conn", False, 2),
    "idle_cores": Metric("idle CPU", "cores", False, 2),
    # These have the factor of the most similar metric above.
    "acked_s": Metric("until Produce", "s", False, 1.35),
    "fetched_s": Metric("until Fetch", "s", False, 1.35),
    "wall_s": Metric("wall time", "s", False, 1.35),
    "write_ms": Metric("longest write", "ms", False, 2),
    "stopped_ms": Metric("machine stopped", "ms", False, 2),
    "leader_changes": Metric("leader changes", "", False, 2),
    "equal": Metric("same as Flink", "queries", True, 1),
    "mib_core": Metric("for each core", "MiB/s", True, 1.15),
    "visible_s": Metric("until visible", "s", False, 1.35),
    "gap_s": Metric("between commits", "s", False, 1.35),
    "files": Metric("live files", "", False, 1.35),
    "manifests": Metric("manifests", "", False, 1.35),
    "stored": Metric("stored files", "", False, 1.35),
    "query": Metric("query, to fresh", "times", False, 1.35),
    "cores": Metric("server CPU", "cores", False, 1.15),
    "log_bytes": Metric("logs", "B/record", False, 1.05),
    "overloaded_s": Metric("overloaded, behind", "s", False, 1.35),
    "unfinished": Metric("without a result", "%", False, 1.35),
    "disk_mb": Metric("on disk, final", "MB", False, 2),
    "peak_disk_mb": Metric("on disk, peak", "MB", False, 1.35),
    "day_mb": Metric("bound for a day", "MB", False, 1.35),
    "cycles": Metric("reached its bound", "times", True, 2),
    "growth_mb": Metric("memory growth", "MB", False, 2),
    "state_mb": Metric("memory of states", "MB", False, 1.05),
    "shrinks": Metric("in-sync shrinks", "", False, 2),
}


def number(value: float) -> str:
    return f"{value:.0f}" if abs(value) >= 999.5 else f"{value:.3g}"
