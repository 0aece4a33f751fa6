"""Prints the outcome of a run, and writes it as JSON."""

import json
import os
import statistics
import time
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path

from .goals import GOALS, Goal
from .metrics import METRICS, Metric, number
from .results import Ratio, Result, Series, Summary, median, ratio, summarize
from .workloads import growth

PAIRS = [("ours", "kafka"), ("ours", "before"), ("kafka", "limit"), ("before", "limit"), ("ours", "limit")]


def print_table(alignment: str, heads: Sequence[str], rows: list[list[str]]) -> None:
    """Prints the columns that are not empty. `alignment` has a `<` or a `>` for each."""
    if not rows:
        return
    shown = [column for column in range(len(heads)) if any(row[column] for row in rows)]
    widths = [max(map(len, cells)) for cells in zip(heads, *rows, strict=True)]
    for row in [heads, *rows]:
        print("  ".join(f"{row[column]:{alignment[column]}{widths[column]}}" for column in shown).rstrip())
    print()


def cell(series: Series | None) -> str:
    return number(median(series)) if series else ""


def verdict(metric: Metric, against: Ratio) -> str:
    """All rounds must agree, and the difference must exceed the noise."""
    agreed = against.least > 1 or against.greatest < 1
    if not agreed or max(against.median, 1 / against.median) <= metric.noise:
        return "even"
    return "better" if (against.median > 1) == metric.more_is_better else "worse"


def print_comparison(summary: Summary, baseline: str) -> None:
    rows, last = [], None
    for (workload, key), by in summary.items():
        metric, against = METRICS[key], ratio(by.get("ours"), by.get(baseline))
        to_limit = [ratio(by.get(who), by.get("limit")) for who in (baseline, "ours")]
        rows.append(
            [workload if workload != last else "", metric.label, metric.unit]
            + [cell(by.get(baseline)), cell(by.get("ours")), str(against or "")]
            + [verdict(metric, against) if against and len(by["ours"]) >= 3 else "", cell(by.get("limit"))]
            + [f"{factor.median:.2f}" if factor else "" for factor in to_limit]
        )
        last = workload
    name = baseline.replace("kafka", "Kafka")
    heads = ["workload", "", "unit", name, "ours", f"ours/{name}", "", "limit", f"{name}/limit", "ours/limit"]
    print_table("<<<>>><>>>", heads, rows)


def goal_row(summary: Summary, goal: Goal, who: str) -> list[str] | None:
    series = summary.get((goal.workload, goal.metric), {}).get(who)
    if not series:
        return None
    # The reference is another broker in the same workload, or another workload on the same broker.
    workload, other = (goal.workload, goal.reference) if goal.reference in ("kafka", "limit") else (goal.reference, who)
    reference = summary.get((workload, goal.metric), {}).get(other)
    factor, metric = ratio(series, reference), METRICS[goal.metric]
    value = (min if goal.is_minimum else max)(series.values()) if goal.in_every_round else median(series)
    outcome = value if goal.is_absolute else factor and factor.median
    bound = f"{'at least ' if goal.is_minimum else ''}{number(goal.bound)}"
    return [
        *(goal.workload, metric.label, metric.unit, who, number(value), goal.reference, cell(reference)),
        *(str(factor or ""), f"{bound} {metric.unit if goal.is_absolute else 'times'}"),
        "not measured" if outcome is None else "met" if goal.is_met(outcome) else "missed",
    ]


def print_goals(summary: Summary) -> None:
    rows = [row for goal in GOALS for who in ("before", "ours") if (row := goal_row(summary, goal, who))]
    print_table("<<<<><>>><", ["goal of", "", "unit", "", "value", "beside", "value", "ratio", "goal", ""], rows)


def print_growth(summary: Summary, results: list[Result]) -> None:
    sizes = {result.workload: result.raw["size"] for result in results if "size" in result.raw}
    rows = []
    for dimension in growth.DIMENSIONS:
        usual, larger = growth.names(dimension)
        for who in ("before", "ours"):
            cells = []
            for metric in ("cpu_s", "wall_s", "rss_mb"):
                small, large = (summary.get((workload, metric), {}).get(who) for workload in (usual, larger))
                factor = ratio(large, small)
                cells += [cell(small), cell(large), f"{factor.median:.1f}" if factor else ""]
            if any(cells):
                rows.append([dimension, who, f"{sizes.get(usual, 0):,}", *cells])
    columns = [head for unit in ("CPU s", "wall s", "RSS MB") for head in (unit, f"at {growth.FACTOR}x", "factor")]
    print_table("<<" + ">" * 10, ["growth of", "", "usual size", *columns], rows)


def print_all(results: list[Result], baseline: str) -> None:
    summary = summarize(results)
    print_comparison(summary, baseline)
    print_goals(summary)
    print_growth(summary, results)
    for result in results:
        if result.failed:
            print(f"FAILED in round {result.round + 1}: {result.workload} on {result.who}: {result.failed}")
    if others := [result.raw["other_cores"] for result in results if "other_cores" in result.raw]:
        print(
            f"Other processes and the kernel's own threads took {statistics.median(others):.2f} cores "
            f"(median; at most {max(others):.2f}) of {os.cpu_count()} while loads ran."
        )


def write(file: Path, results: list[Result], options: dict[str, object]) -> None:
    medians = [
        {"workload": workload, "metric": metric, "unit": METRICS[metric].unit}
        | {who: median(series) for who, series in by.items()}
        | {f"{a}/{b}": ratio(by.get(a), by.get(b)) for a, b in PAIRS}
        for (workload, metric), by in summarize(results).items()
    ]
    content = {
        "time": time.strftime("%Y-%m-%dT%H:%M:%S%z"),
        "cores": os.cpu_count(),
        "kernel": os.uname().release,
        "options": options,
        "medians": medians,
        "results": [{key: value for key, value in asdict(it).items() if value is not None} for it in results],
    }
    file.write_text(json.dumps(content, indent=1, default=str) + "\n")
