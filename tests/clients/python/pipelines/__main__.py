"""Runs generated pipelines, and compares their results with those of DuckDB. README.md describes the cases."""

import argparse
import collections
import contextlib
import itertools
import os
import random
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

# Python puts only this folder on the path, and the package `harness` is beside it.
sys.path.append(str(Path(__file__).resolve().parents[1]))

import query_cases
from batch import Batch
from cases import generate
from harness.cluster import PIPELINE_TABLES, Cluster
from harness.processes import workspace

# The most failures that are described in full.
DESCRIBED = 3


class Setting(NamedTuple):
    nodes: int
    kills: bool

    def __str__(self) -> str:
        return ("one node" if self.nodes == 1 else "three nodes") + (" with kills" if self.kills else "")


# The seed chooses among these, so a case is repeated in its setting.
SETTINGS = [Setting(1, False), Setting(1, False), Setting(1, True), Setting(3, False), Setting(3, True)]


def batches(seeds: range, size: int) -> Iterator[tuple[Setting, list[int]]]:
    waiting = collections.defaultdict(list)
    for seed in seeds:
        setting = SETTINGS[seed % len(SETTINGS)]
        waiting[setting].append(seed)
        if len(waiting[setting]) == size:
            yield setting, waiting.pop(setting)
    yield from sorted(waiting.items())


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("binary", type=os.path.abspath, help="the millrace to test")
    add("--seed", type=int, default=random.randrange(2**32), help="of the first case; the next ones count up")
    add("--cases", type=int, default=40, help="default: %(default)s")
    add("--at-once", type=int, default=25, help="the cases that share a cluster (default: %(default)s)")
    add("--patience", type=float, default=60, help="the seconds without progress after which a case fails")
    add("--sql", action="store_true", help="generate queries instead of chains of plugins")
    add("--keep-going", action="store_true", help="go on after a cluster on which a case has failed")
    options = parser.parse_args()
    if options.cases < 1 or not 1 <= options.at_once <= 50:
        parser.error("--cases must be at least 1, and --at-once between 1 and 50")
    return options


def main() -> int:
    options, began, failed = parse(), time.monotonic(), list[int]()
    print(f"pipelines: --seed {options.seed}", flush=True)
    totals, kinds = collections.Counter[str](), collections.Counter[str]()
    with workspace("millrace-pipelines-", keep_after_failure=False) as processes:
        for setting, seeds in batches(range(options.seed, options.seed + options.cases), options.at_once):
            cases = [query_cases.generate(seed) if options.sql else generate(seed) for seed in seeds]
            print(f"{time.monotonic() - began:.0f} s: {setting}, seeds {' '.join(map(str, seeds))}", flush=True)
            with Cluster(processes, options.binary, setting.nodes, PIPELINE_TABLES) as cluster:
                cluster.start()
                with contextlib.closing(Batch(cluster, cases, options.patience)) as batch:
                    batch.run(kills=setting.kills)
                    # The shortest chains are the easiest to understand.
                    for case in sorted(
                        (it for it in cases if it.seed in batch.failures), key=lambda it: len(it.kinds())
                    ):
                        chain = ", ".join(case.kinds())
                        print(
                            f"=== FAILED seed {case.seed}, {'live' if case.is_live else 'backlog'}, {setting}: {chain}"
                        )
                        failed.append(case.seed)
                        if len(failed) <= DESCRIBED:
                            print(batch.describe(case), flush=True)
            totals.update(cases=len(cases), results=sum(case.expected.total() for case in cases), kills=batch.kills)
            kinds.update(itertools.chain.from_iterable(case.kinds() for case in cases))
            if failed and not options.keep_going:
                break
    print(", ".join(f"{count} {name}" for name, count in totals.items()))
    print("steps: " + ", ".join(f"{kind} {count}" for kind, count in sorted(kinds.items())))
    print(f"{time.monotonic() - began:.0f} s, and {sum(os.times()[:4]):.0f} s of processor time with the nodes")
    if failed:
        print(f"FAILED: the seeds {' '.join(map(str, sorted(failed)))}")
        print("To repeat one, run with --seed SEED --cases 1, or with MILLRACE_SEED=SEED MILLRACE_CASES=1.")
    return 1 if failed else 0


sys.exit(main())
