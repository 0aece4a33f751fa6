"""A run: its rounds, the order of the brokers in them, and what they have measured."""

import subprocess
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from .broker import Broker
from .metrics import METRICS, number
from .programs import LIMIT, Failure, Report, call, note
from .results import Result

T = TypeVar("T")
B = TypeVar("B", bound=Broker)


@dataclass
class Run:
    workloads: list[str]
    round_count: int
    scale: float
    warm_passes: int
    scratch: Path
    seed: int
    # The patterns for the names of the steady loads, and the time for which each is measured.
    cells: list[str]
    seconds: float
    results: list[Result] = field(default_factory=list)
    round: int = 0

    def wanted(self, *names: str) -> bool:
        return any(name in self.workloads for name in names)

    def scaled(self, amount: int) -> int:
        return max(int(amount * self.scale), 1)

    def rounds(self, title: str) -> Iterator[int]:
        for number_of_round in range(self.round_count):
            self.round = number_of_round
            note(f"{title}, round {self.round + 1}")
            yield self.round
        self.round = 0

    def in_turn(self, items: Sequence[T]) -> Sequence[T]:
        """Reverses the order in every other round, so that no item always comes first."""
        return items if self.round % 2 == 0 else items[::-1]

    def each(self, brokers: Sequence[B], workload: str, step: Callable[[B], object]) -> None:
        """Runs a step on one broker after the other. A failure is recorded, and the run goes on."""
        for broker in self.in_turn(brokers):
            self.attempt(workload, broker.name, step, broker)

    def attempt(self, workload: str, who: str, step: Callable[[T], object], argument: T) -> bool:
        """Runs a step. Records its failure, and then returns false."""
        try:
            step(argument)
        except (Failure, subprocess.SubprocessError, OSError) as error:
            note(f"  {workload:22} {who:6} FAILED: {error}")
            self.results.append(Result(self.round, workload, who, failed=str(error)))
            return False
        return True

    def limit(self, workload: str, args: Sequence[object], values: Callable[[Report], dict[str, float]]) -> None:
        """Runs `limit`, and records the values of its report as the floor of a workload."""

        def step(args: Sequence[object]) -> None:
            report = call(LIMIT, *args, "--scratch", self.scratch)
            self.record(workload, "limit", report, **values(report))

        self.attempt(workload, "limit", step, args)

    def record(self, workload: str, who: str, raw: Report, /, **values: float) -> None:
        self.results.append(Result(self.round, workload, who, values, raw))
        shown = "  ".join(f"{number(value)} {METRICS[metric].unit}" for metric, value in values.items())
        note(f"  {workload:22} {who:6} {shown}")
