"""Compares Millrace with Apache Kafka, or with another build, and with what the kernel alone costs.

README.md describes the workloads and the tables.
"""

import argparse
import os
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from . import programs, tables, workloads
from .broker import Broker
from .products import Kafka, Millrace, from_command
from .run import Run
from .workloads import steady


def parser() -> argparse.ArgumentParser:
    p = argparse.ArgumentParser(prog="compare", description=__doc__)
    p.add_argument(
        "--workloads",
        default=",".join(workloads.ANY_BROKER),
        help=f"default: %(default)s. Further ones: {', '.join(workloads.FURTHER)}. goals: all that have a goal",
    )
    p.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    p.add_argument("--scale", type=float, default=1.0, help="multiplies the amounts of data")
    p.add_argument("--warm-passes", type=int, default=3, help="unmeasured runs of the loads (default: %(default)s)")
    p.add_argument("--seed", type=int, default=1, help="of the events of nexmark and sql (default: %(default)s)")
    p.add_argument(
        "--cells",
        metavar="PATTERNS",
        default="*",
        help="the cells of steady, such as 'group-1000r-12p-1n,*-10r-*-3n' (default: all)",
    )
    p.add_argument("--seconds", type=float, default=20, help="measured in each cell of steady (default: %(default)s)")
    ours = p.add_mutually_exclusive_group()
    ours.add_argument(
        "--ours",
        metavar="COMMAND",
        help="starts a broker in the foreground, in place of $MILLRACE_BIN or target/release/millrace; "
        "{port} and {dir} (an empty directory) are filled in",
    )
    ours.add_argument("--twin", action="store_true", help="a second Kafka as ours, which shows the machine's noise")
    baseline = p.add_mutually_exclusive_group()
    baseline.add_argument("--before", metavar="BINARY", type=Path, help="another Millrace binary in place of Kafka")
    baseline.add_argument("--no-kafka", action="store_true", help="ours and the limit only")
    baseline.add_argument("--only-kafka", action="store_true", help="steady runs on Kafka alone")
    baseline.add_argument("--kafka-cluster", action="store_true", help="the loads of clusters also run on Kafka")
    p.add_argument("--perf", metavar="FILE", type=Path, help="profile ours with perf record -g, into FILE.WORKLOAD")
    p.add_argument("--ours-port", type=int, default=27192, help="default: %(default)s")
    p.add_argument("--kafka-port", type=int, default=27092, help="also that of --before (default: %(default)s)")
    p.add_argument("--scratch", type=Path, help="the directory in which a temporary one for the data is made")
    p.add_argument("--out", type=Path, default=programs.TARGET / "compare/results.json", help="default: %(default)s")
    return p


def parse() -> argparse.Namespace:
    p = parser()
    o = p.parse_args()
    o.workloads = [name for word in o.workloads.split(",") for name in (workloads.GOALS if word == "goals" else [word])]
    o.binary = None if o.ours or o.twin else Path(os.environ.get("MILLRACE_BIN", programs.TARGET / "release/millrace"))
    # `.ci/campaign measure` names the binary that it has just built with the unchanged release profile.
    o.is_release = o.binary == Path(os.environ.get("MILLRACE_RELEASE", ""))
    if unknown := [name for name in o.workloads if name not in workloads.ANY_BROKER + workloads.FURTHER]:
        p.error(f"unknown workloads: {', '.join(unknown)}; --help lists them")
    if not o.binary and (special := [name for name in o.workloads if name in workloads.FURTHER]):
        p.error(f"--ours and --twin cannot run {', '.join(special)}; name a Millrace binary with MILLRACE_BIN instead")
    if o.twin and (o.no_kafka or o.before):
        p.error("--twin compares Kafka with Kafka, so it excludes --no-kafka and --before")
    if o.rounds < 1 or not o.scale > 0:
        p.error("--rounds and --scale must be above 0")
    o.cells = o.cells.split(",")
    if unmatched := [pattern for pattern in o.cells if not steady.matching([pattern])]:
        p.error(f"no cell matches {', '.join(unmatched)}; a name is JOB-RATEr-PARTITIONSp-NODESn, as README.md lists")
    if not o.seconds >= 1:
        p.error("--seconds must be at least 1")
    if o.only_kafka:
        if o.workloads != ["steady"]:
            p.error("--only-kafka needs --workloads steady")
        o.binary = None
    for binary in filter(None, [o.binary, o.before]):
        if not (binary.is_file() and os.access(binary, os.X_OK)):
            p.error(
                f"{binary} is no program; run `cargo build --release` in the repository's root, or set MILLRACE_BIN"
            )
    if o.out.is_dir():
        p.error(f"--out {o.out} is a directory; name a file")
    if o.perf and not shutil.which("perf"):
        p.error("--perf needs perf on PATH; Debian has it in the package linux-perf")
    return o


def contenders(o: argparse.Namespace, scratch: Path, nodes: int, with_kafka: bool) -> list[Broker]:
    """Returns the baseline, if there is one, and ours."""
    if o.only_kafka:
        return [Kafka("kafka", o.kafka_port, scratch / "kafka", nodes)]
    ours: Broker
    if o.binary:
        ours = Millrace("ours", o.ours_port, scratch / "ours", nodes, o.binary.resolve())
        ours.syncs_by_default = True
    elif o.twin:
        ours = Kafka("ours", o.ours_port, scratch / "ours", nodes)
    else:
        ours = from_command("ours", o.ours_port, scratch / "ours", o.ours)
    ours.perf = o.perf
    if o.before:
        return [Millrace("before", o.kafka_port, scratch / "before", nodes, o.before.resolve()), ours]
    return [Kafka("kafka", o.kafka_port, scratch / "kafka", nodes), ours] if with_kafka else [ours]


def measure(o: argparse.Namespace, run: Run) -> None:
    with_kafka = run.wanted(*workloads.BESIDE_KAFKA) and not o.no_kafka
    singles = contenders(o, run.scratch, 1, with_kafka)
    with_kafka_cluster = o.kafka_cluster or (with_kafka and run.wanted("steady"))
    clusters = contenders(o, run.scratch, 3, with_kafka_cluster) if run.wanted(*workloads.ON_CLUSTERS) else []
    try:
        programs.build()
        if any(isinstance(broker, Kafka) for broker in singles + clusters):
            subprocess.run([programs.KAFKA, "jars"], check=True)
    except (subprocess.CalledProcessError, FileNotFoundError) as error:
        sys.exit(f"compare: {error}. It needs cargo, and for Kafka also Java 25 and mvn")
    o.out.parent.mkdir(parents=True, exist_ok=True)
    try:
        workloads.run_all(run, singles, clusters, o.kafka_cluster)
    finally:
        for broker in singles + clusters:
            broker.stop()
        tables.write(o.out, run.results, vars(o))


def main() -> None:
    o = parse()
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    # The nodes have other working directories, and the script for Kafka finds its jars by this variable.
    os.environ["CARGO_TARGET_DIR"] = str(programs.TARGET)
    if o.scratch:
        o.scratch.mkdir(parents=True, exist_ok=True)
    scratch = Path(tempfile.mkdtemp(prefix="compare-", dir=o.scratch)).resolve()
    run = Run(o.workloads, o.rounds, o.scale, o.warm_passes, scratch, o.seed, o.cells, o.seconds)
    try:
        measure(o, run)
        status = int(any(result.failed for result in run.results))
        rounds = f"{o.rounds} round(s)"
    except KeyboardInterrupt:
        status, rounds = 128 + signal.SIGINT, "an interrupted run"
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
    tables.print_all(run.results, "before" if o.before else "kafka")
    print(f"{rounds} at scale {o.scale:g} in {time.monotonic() - programs.BEGAN:.0f} s; details in {o.out}")
    if o.binary and not o.is_release:
        print(f"{o.binary} may be any build; take figures for the manual from `.ci/campaign measure`")
    sys.exit(status)
