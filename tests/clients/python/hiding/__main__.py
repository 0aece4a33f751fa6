"""Checks that what a plugin hides stays hidden, and that all else stays what it was. README.md describes the cases."""

import argparse
import collections
import contextlib
import functools
import itertools
import os
import random
import sys
import time
from pathlib import Path

# Python puts only this folder on the path, and the package `harness` is beside it.
sys.path.append(str(Path(__file__).resolve().parents[1]))

from avro_format import Java
from broker import PATIENCE, Broker, of_setup
from harness.cluster import Cluster
from harness.processes import workspace
from harness.web import Refused
from judge import Judge, general
from setups import CASES, ROUTES, Setup

# A broker gets this many setups. A response may name only one refused file, so they are applied in groups.
BATCH, GROUP = 50, 10
# Refusals that are allowed must not stand in for results.
LEAST_CHECKED = 0.75


def register(broker, setup, until):
    subject = f"{setup.source}-value"
    if setup.changes_package() and not setup.ids:
        broker.request("PUT", f"/config/{subject}", {"compatibility": "NONE"})
    if setup.output and not setup.ids:
        setup.output_id = broker.register(f"{setup.visible}-value", setup.format, setup.output.text, {})
    for schema in setup.schemas[len(setup.ids) : until]:
        setup.ids.append(broker.register(subject, setup.format, schema.text, schema.version.patterns))


def reasons(broker, setup):
    """Returns the reasons of the broker's refusals by the numbers of the cases."""
    refusals = [it for topic in setup.topics() for it in broker.refusals(topic)]
    # An earlier step can have shifted the offsets, so a case without a refusal of its own gets any of its setup.
    found = dict.fromkeys(range(CASES), refusals[0]["reason"]) if refusals else {}
    first = int(any(it.stage == "produce" for it in setup.chain.plugins))
    return found | {it["record"] if it.get("offset") is None else it["offset"] - first: it["reason"] for it in refusals}


class Batch:
    """Setups that share a broker. Each one leaves `running` with its outcome."""

    def __init__(self, broker, setups):
        self.broker, self.running, self.outcomes = broker, list(setups), []

    def end(self, setup, outcome):
        self.running.remove(setup)
        self.outcomes.append((setup, outcome))

    def register(self, is_early):
        for setup in list(self.running):
            try:
                register(self.broker, setup, setup.early_versions if is_early else None)
            except Refused as refused:
                reason = refused.answer["message"]
                self.end(setup, Judge(setup).broken(f"a version is refused: {general(reason)}", reason))

    def apply(self):
        for group in [self.running[at : at + GROUP] for at in range(0, len(self.running), GROUP)]:
            self.apply_together(group)

    def apply_together(self, group):
        while files := [(setup, setup.files()) for setup in group if setup in self.running]:
            refused = self.broker.apply({name: text for _, own in files for name, text in own.items()})
            if not refused:
                return
            culprits = [(setup, [refused[name] for name in own if name in refused]) for setup, own in files]
            if not any(why for _, why in culprits):
                raise RuntimeError(f"the files are refused: {refused}")
            for setup, why in culprits:
                if why:
                    self.end(setup, Judge(setup).refused_file("; ".join(why)))

    def produce(self):
        errors = self.broker.produce(
            {it.source: [(it.ids[case.version], case.payload) for case in it.cases] for it in self.running}
        )
        for setup in [it for it in self.running if it.source in errors]:
            detail = f"{errors[setup.source]}: {self.broker.refusals(setup.source)}"
            self.end(setup, Judge(setup).broken(f"the producer gets an error: {general(errors[setup.source])}", detail))

    def judge(self):
        growing = {it.visible for it in self.running if it.route in ("follow", "repartition")}
        records = self.broker.read({it.visible for it in self.running} - growing, growing)
        for setup in list(self.running):
            if records[setup.visible] is None:
                self.end(
                    setup,
                    Judge(setup).broken(
                        "the records do not arrive", str(of_setup(self.broker.problems(), setup.visible))
                    ),
                )
            else:
                why = functools.cache(functools.partial(reasons, self.broker, setup))
                self.end(setup, Judge(setup).records(records[setup.visible], why))

    def run(self):
        self.register(is_early=True)
        self.apply()
        self.register(is_early=False)
        self.produce()
        self.judge()
        return self.outcomes


class Report:
    def __init__(self):
        self.setups, self.secrets = 0, 0
        self.cases, self.checked, self.refusals = collections.Counter(), collections.Counter(), collections.Counter()
        self.seeds, self.smallest = collections.defaultdict(set), {}

    def add(self, setup, outcome):
        self.setups += 1
        self.secrets += outcome.secrets
        self.refusals.update(outcome.refusals)
        for group in ["all", setup.format, setup.route, setup.result]:
            self.cases[group] += CASES
            self.checked[group] += outcome.checked
        for failure in outcome.failures:
            if setup.seed not in self.seeds[failure.kind]:
                print(f"seed {setup.seed}: {failure.kind}", file=sys.stderr)
            self.seeds[failure.kind].add(setup.seed)
            text = f"seed {setup.seed}: {failure.detail}\n{setup.describe(failure.case)}"
            self.smallest[failure.kind] = min(text, self.smallest.get(failure.kind, text), key=len)

    def is_thorough(self):
        groups = [group for group, count in self.cases.items() if count >= 20 * CASES]
        return all(self.checked[it] >= LEAST_CHECKED * self.cases[it] for it in groups) and (self.secrets or not groups)

    def print(self):
        kinds = sorted(self.seeds)
        for kind in kinds:
            print(f"=== {kind}\n{self.smallest[kind]}\n")
        print(
            f"{self.cases['all']} cases in {self.setups} setups; {self.checked['all']} checked, with {self.secrets} hidden markers"
        )
        groups = sorted(set(self.cases) - {"all"}, key=lambda it: (not it.isupper(), it not in ROUTES, it))
        print("checked: " + ", ".join(f"{it} {self.checked[it]}/{self.cases[it]}" for it in groups))
        for reason, count in self.refusals.most_common():
            print(f"{count} cases refused, as they may be: {reason}")
        for kind in kinds:
            print(f"FAILED in {len(self.seeds[kind])} setups, such as {self.smallest[kind].split(':')[0]}: {kind}")
        if not self.is_thorough():
            print(
                f"FAILED: less than {LEAST_CHECKED:.0%} of the cases of some group were checked, or nothing was hidden"
            )
        if kinds:
            print(
                f"To repeat one setup, run with --seed SEED --cases {CASES}, or with MILLRACE_SEED=SEED MILLRACE_CASES={CASES}."
            )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath, help="the millrace to test")
    parser.add_argument("--jars", required=True, help="a directory with the dependencies of java-avro/pom.xml")
    parser.add_argument(
        "--seed", type=int, default=random.randrange(2**32), help="of the first setup; the next ones count up"
    )
    parser.add_argument("--cases", type=int, default=600, help=f"the number of records; a setup has {CASES}")
    options, report, began = parser.parse_args(), Report(), time.monotonic()
    print(f"hiding: --seed {options.seed}", flush=True)
    seeds = iter(range(options.seed, options.seed + -(-options.cases // CASES)))
    with (
        contextlib.closing(Java(options.jars)) as java,
        workspace("millrace-hiding-", keep_after_failure=False, patience=PATIENCE) as processes,
    ):
        while setups := [Setup(seed, java) for seed in itertools.islice(seeds, BATCH)]:
            with Cluster(processes, options.binary, 1, {"plugins": {"memory": "2GiB"}}) as cluster:
                cluster.start()
                outcomes = Batch(Broker(cluster), setups).run()
            for setup, outcome in outcomes:
                report.add(setup, outcome)
            print(f"{report.cases['all']} cases, {len(report.seeds)} kinds of failure", file=sys.stderr)
    report.print()
    print(
        f"{time.monotonic() - began:.0f} s, and {sum(os.times()[:4]):.0f} s of processor time with the broker and Java"
    )
    return 0 if report.is_thorough() and not report.seeds else 1


sys.exit(main())
