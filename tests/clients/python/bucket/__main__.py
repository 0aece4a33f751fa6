"""Tests and measures tiered storage and restores against real stores, with 100 ms more for a PUT and 30 ms for a GET.

The drivers print their figures beside the goals, and fail on wrong results. Only burn also fails on a missed goal.
Their files go to a new directory below TMPDIR, which is kept after a failure. They read these variables:

  MILLRACE_BIN       the binary
  MILLRACE_MINIO     minio, from conda-forge's minio-server
  MILLRACE_AZURITE   azurite-blob, from npm's azurite (stores)
  MILLRACE_LOADGEN   loadgen, from broker/benches/compare (cost, cold)
  KAFKA_CLASS_PATH   Kafka, with the test fixtures of kafka-storage (kafka)
  MILLRACE_SEED      repeats the random choices
  BUCKET_PATIENCE    the seconds after which a wait fails, by default 300
"""

import argparse
import io
import os
import random
import sys
from pathlib import Path

# Python puts only this folder on the path, and the package `harness` is beside it.
sys.path.append(str(Path(__file__).resolve().parents[1]))

import burn
import cold
import cost
import kafka
import stores
from harness.processes import workspace
from programs import PATIENCE


def main() -> None:
    parser = argparse.ArgumentParser("bucket", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    commands = parser.add_subparsers(required=True)
    for driver in (stores, kafka, cost, cold, burn):
        about = str(driver.__doc__)
        command = commands.add_parser(driver.__name__, help=about.splitlines()[0], description=about)
        driver.options(command)
        command.set_defaults(run=driver.run)
    arguments = parser.parse_args()
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    seed = int(os.environ.get("MILLRACE_SEED", random.getrandbits(32)))
    random.seed(seed)
    with workspace("bucket-", patience=PATIENCE) as processes:
        # The programs inherit no credentials.
        home = str(processes.directory)
        processes.environment = {"PATH": os.environ["PATH"], "HOME": home, "AWS_EC2_METADATA_DISABLED": "true"}
        print(f"seed {seed}; the files and logs are in {processes.directory}")
        arguments.run(processes, arguments)


if __name__ == "__main__":
    main()
