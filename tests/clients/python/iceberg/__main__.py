"""Tests the Iceberg tables of the binary in MILLRACE_BIN. README.md describes the drivers."""

import argparse
import os
from contextlib import ExitStack
from pathlib import Path

from harness.processes import workspace

from . import columns, erasure, generated, migrations, order, pgbench
from .programs import Run
from .spark import Spark


def main() -> None:
    parser = argparse.ArgumentParser("iceberg", description=__doc__)
    parser.add_argument("driver", choices=["columns", "erasure", "generated", "migrations", "order", "pgbench"])
    parser.add_argument("--seed", type=int, default=os.environ.get("MILLRACE_SEED", "1"))
    parser.add_argument("--cases", type=int, default=12, help="of generated and migrations (default: %(default)s)")
    parser.add_argument("--kills", type=int, default=3, help="of order and pgbench (default: %(default)s)")
    parser.add_argument("--spark", metavar="JAR", type=Path, help="Iceberg's runtime for the installed pyspark")
    options = parser.parse_args()
    with workspace("iceberg-") as processes, ExitStack() as stack:
        home = processes.directory
        print(f"seed {options.seed}; after a failure, the tables and logs stay in {home}", flush=True)
        spark = stack.enter_context(Spark(options.spark, home)) if options.spark else None
        run = Run(os.path.abspath(os.environ["MILLRACE_BIN"]), processes, options.seed, spark)
        if options.driver == "generated":
            generated.main(run, options.cases)
        elif options.driver == "columns":
            columns.main(run)
        elif options.driver == "erasure":
            erasure.main(run)
        elif options.driver == "migrations":
            migrations.main(run, options.cases)
        elif options.driver == "order":
            order.main(run, options.kills)
        else:
            pgbench.main(run, options.kills)


main()
