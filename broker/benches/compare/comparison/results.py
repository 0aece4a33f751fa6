"""The measurements of a run, and the medians and ratios over its rounds."""

import statistics
from dataclasses import dataclass, field
from typing import NamedTuple

from .programs import Report

# The value of each round.
Series = dict[int, float]


@dataclass
class Result:
    round: int
    workload: str
    # "ours", "kafka", "before" or "limit".
    who: str
    values: dict[str, float] = field(default_factory=dict)
    raw: Report = field(default_factory=dict)
    failed: str | None = None


class Ratio(NamedTuple):
    least: float
    median: float
    greatest: float

    def __str__(self) -> str:
        return f"{self.median:.2f} [{self.least:.2f}-{self.greatest:.2f}]"


# For each workload and metric, the series of each broker.
Summary = dict[tuple[str, str], dict[str, Series]]


def summarize(results: list[Result]) -> Summary:
    rows: Summary = {}
    for result in results:
        for metric, value in result.values.items():
            rows.setdefault((result.workload, metric), {}).setdefault(result.who, {})[result.round] = value
    return rows


def median(series: Series) -> float:
    return statistics.median(series.values())


def ratio(a: Series | None, b: Series | None) -> Ratio | None:
    """Divides a by b in each round in which both are above zero; memory can also shrink."""
    ratios = [value / b[turn] for turn, value in a.items() if value > 0 and b.get(turn, 0) > 0] if a and b else []
    return Ratio(min(ratios), statistics.median(ratios), max(ratios)) if ratios else None
