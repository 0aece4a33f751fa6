"""Writes generated cases to a sandbox, and compares what the readers get with the records."""

import json
import sys
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from confluent_kafka import Producer

from harness.waiting import until
from harness.web import Refused, request

from . import audit
from .cases import PARTITIONS, PHASES, Case
from .flaws import is_in_added_struct, known_flaw, loses_null
from .programs import Run
from .queries import Filter, new_filter, select
from .readers import Table
from .schemas import canonical

CASES_AT_ONCE = 12
HOUR_MS = 3_600_000


def difference(path: str, wanted: Any, found: Any) -> str:
    if isinstance(wanted, list) and isinstance(found, list) and len(wanted) == len(found):
        wanted, found = dict(enumerate(wanted)), dict(enumerate(found))
    if isinstance(wanted, dict) and isinstance(found, dict) and wanted.keys() == found.keys():
        return next(difference(f"{path}.{key}", it, found[key]) for key, it in wanted.items() if it != found[key])
    return f"{path} is {found!r:.300} instead of {wanted!r:.300}"


@dataclass
class Trial:
    run: Run
    http: str
    cases: list[Case]
    counts: Counter[str]
    failed: set[int] = field(default_factory=set)
    is_clock_ahead: bool = False

    def attempt(self, case: Case, what: str, step: Callable[[], object]) -> None:
        try:
            step()
        except Exception as error:  # noqa: BLE001 - Each reader has its own exceptions, and the other cases go on.
            print(f"FAILED seed {case.seed}, {what}: {type(error).__name__}: {error!s:.700}\n  {case.settings()}")
            self.failed.add(case.seed)

    def each(self, step: Callable[[Case], object]) -> None:
        for case in self.cases:
            if case.seed not in self.failed:
                self.attempt(case, case.form, partial(step, case))

    def table(self, case: Case) -> Table:
        return Table(f"millrace.{case.name}", {"uri": f"http://{self.http}/iceberg"})

    def deploy(self, case: Case) -> None:
        topic = f'[topic]\nname = "{case.name}"\npartitions = {PARTITIONS}\n'
        request(self.http, "POST", "/v1/apply", {"files": [{"file": "topic.toml", "text": topic}]})
        lake = str(self.run.home / "lake")
        config = {"connector.class": "iceberg", "warehouse": lake, "grants.write": lake, "commit.interval": "100ms"}
        request(self.http, "PUT", f"/connectors/{case.name}/config", config | case.settings())

    def await_commit(self, case: Case) -> None:
        def is_committed() -> bool:
            tasks = request(self.http, "GET", f"/connectors/{case.name}/status")["tasks"]
            assert not any(task.get("trace") for task in tasks), tasks
            offsets = request(self.http, "GET", f"/connectors/{case.name}/offsets")["offsets"]
            return bool(sum(it["offset"]["kafka_offset"] for it in offsets) == sum(case.ends))

        until("the commit", is_committed)

    def restart(self, case: Case) -> None:
        """A new task must read the schema and the keys from the table."""
        if case.dice.random() < 0.4:
            request(self.http, "POST", f"/connectors/{case.name}/restart?includeTasks=true", {})
            self.counts["restarts"] += 1

    def compare(self, case: Case, reader: str, where: Filter | None) -> None:
        rows = {row["seq"]: row for row in case.rows.values()}
        verdicts = {seq: where.matches(row) if where else True for seq, row in rows.items()}
        table = self.table(case)
        if reader == "DuckDB" and self.is_clock_ahead:
            # Through a catalog, DuckDB ignores the commits that are dated after its own time.
            table = Table(str(self.run.home / "lake/millrace" / case.name))
        prunes = where is None or not is_in_added_struct(case, where)
        found = select(reader, self.run.spark, table, where, prunes)
        numbers = sorted(row["seq"] for row in found if verdicts.get(row["seq"], True) is not None)
        wanted = sorted(seq for seq, verdict in verdicts.items() if verdict)
        assert numbers == wanted, f"it gets the rows {numbers} instead of {wanted}"
        for row in [] if where else found:
            written, read = (canonical(case.type, it, partial(loses_null, reader)) for it in (rows[row["seq"]], row))
            assert written == read, difference(f"row {row['seq']}", written, read)
        self.counts[f"{'filters' if where else 'tables'} of {reader}"] += 1

    def check(self, case: Case, filter_count: int = 3) -> None:
        table, leaves = self.table(case).load(), case.type.leaves()
        audit.check_type(case.name, case.type, table.schema())
        assert len(table.spec().fields) == len(case.partitioning), f"the table has the partitions {table.spec()}"
        totals = audit.check_files(table, case.type)
        self.counts.update(totals)
        # Only the files of the last commit can have the last row.
        planned = len(list(table.scan(f"seq = {sum(case.ends) - 1}").plan_files()))
        assert planned == 1, f"a query for the last row reads {planned} files"
        self.counts["skipped files"] += totals["total-data-files"] - planned
        paths = [*case.partitioning, *case.dice.choices(list(leaves), k=filter_count)][:filter_count]
        filters = [new_filter(case.dice, path, leaves[path], list(case.rows.values())) for path in paths]
        for reader in ["pyiceberg", "DuckDB", *["Spark"] * bool(self.run.spark)]:
            for where in [None, *filters]:
                if flaw := known_flaw(reader, case, where):
                    self.counts[f"left out: {reader} {flaw}"] += 1
                else:
                    self.attempt(case, f"{reader}, {where}", partial(self.compare, case, reader, where))

    def check_rewritten(self, case: Case) -> None:
        def is_rewritten() -> bool:
            if self.table(case).load().current_snapshot().summary["total-delete-files"] != "0":
                raise Refused(request(self.http, "GET", "/v1/problems"))
            return True

        until("the rewrite of the files with deleted rows", is_rewritten, 0.3)
        if any(it.summary.operation.value == "replace" for it in self.table(case).load().snapshots()):
            self.counts["rewritten tables"] += 1
            self.check(case, filter_count=1)


def run_cases(run: Run, seeds: range, counts: Counter[str]) -> set[int]:
    """Returns the seeds that have failed."""
    with run.start("sandbox", [run.binary, "sandbox", "--config", "log.retention.ms=-1"]) as sandbox:
        ready = json.loads(sandbox.read_line())
        trial = Trial(run, ready["http"].removeprefix("http://"), [Case(seed) for seed in seeds], counts)
        producer = Producer({"bootstrap.servers": ready["bootstrap"], "enable.idempotence": True, "log_level": 2})
        # The table must also take a new field without a default.
        request(trial.http, "PUT", "/config", {"compatibility": "NONE"})
        trial.each(trial.deploy)
        for phase in range(PHASES):
            trial.each(partial(Case.write, http=trial.http, producer=producer, phase=phase))
            producer.flush()
            trial.each(trial.await_commit)
            trial.each(trial.restart)
        trial.each(trial.check)
        request(ready["control"].removeprefix("http://"), "POST", "/clock", {"advance_ms": 24 * HOUR_MS})
        trial.is_clock_ahead = True
        trial.each(trial.check_rewritten)
    return trial.failed


def main(run: Run, cases: int) -> None:
    (run.home / "lake").mkdir()
    seeds, failed, counts = range(run.seed, run.seed + cases), set[int](), Counter[str]()
    for first in range(0, cases, CASES_AT_ONCE):
        failed |= run_cases(run, seeds[first : first + CASES_AT_ONCE], counts)
        print(f"{min(first + CASES_AT_ONCE, cases)} cases, of which {len(failed)} have failed", flush=True)
    print("\n".join(f"{count:8} {name}" for name, count in sorted(counts.items())))
    if failed:
        sys.exit(f"repeat a case with --cases 1 and --seed, which is one of {sorted(failed)}")
    for event in ("skipped files", "total-position-deletes", "rewritten tables", "restarts"):
        assert counts[event] or cases < CASES_AT_ONCE, f"the run has no {event}"
