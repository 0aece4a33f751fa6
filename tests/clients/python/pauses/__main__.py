"""Compares the results of queries whose sources have paused with those of their rebuilds. README.md describes the cases."""

import argparse
import collections
import os
import sys
import time

from harness.cluster import PIPELINE_TABLES, Cluster
from harness.processes import workspace

from .batch import Batch
from .cases import Case

# The most failures that are described in full.
DESCRIBED = 3
# One cluster in so many has three nodes.
THREE_NODES = 4


def describe(case: Case) -> str:
    lines = [*case.file("live").values()]
    for source in case.sources:
        lines += [*source.files().values(), *map(str, source.records)]
    return "\n".join(lines)


def main() -> int:
    parser = argparse.ArgumentParser("pauses", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, default=os.environ.get("MILLRACE_SEED", "1"), help="of the first case")
    add("--cases", type=int, default=20, help="default: %(default)s")
    add("--at-once", type=int, default=20, help="the cases that share a cluster (default: %(default)s)")
    options, began = parser.parse_args(), time.monotonic()
    binary, end = os.path.abspath(os.environ["MILLRACE_BIN"]), options.seed + options.cases
    counts, failed = collections.Counter[str](), list[int]()
    with workspace("millrace-pauses-", keep_after_failure=False) as processes:
        for number, first in enumerate(range(options.seed, end, options.at_once), 1):
            cases = [Case(seed) for seed in range(first, min(first + options.at_once, end))]
            nodes, kills = 1 if number % THREE_NODES else 3, number % 2 == 0
            print(f"{time.monotonic() - began:.0f} s: seeds from {first} on {nodes} nodes", flush=True)
            with Cluster(processes, binary, nodes, PIPELINE_TABLES) as cluster:
                cluster.start()
                batch = Batch(cluster, cases, kills=kills)
                batch.run()
            for case in (it for it in cases if it.seed in batch.failures):
                failed.append(case.seed)
                print(f"FAILED seed {case.seed}, {', '.join(case.kinds)}: {batch.failures[case.seed]}", flush=True)
                if len(failed) <= DESCRIBED:
                    print(describe(case), flush=True)
            counts.update(kind for case in cases for kind in case.kinds)
            counts.update({"cases": len(cases), "changed by pauses": batch.changed, "kills": 2 * kills})
    print(", ".join(f"{name} {count}" for name, count in sorted(counts.items())))
    print(
        f"{time.monotonic() - began:.0f} s; " + (f"FAILED: the seeds {failed}" if failed else "all results are equal")
    )
    if not failed and not counts["changed by pauses"]:
        print("FAILED: no pause has changed a result, so the cases show nothing")
        return 1
    return 1 if failed else 0


sys.exit(main())
