"""Plants unique strings in rows, deletes those, and searches all files after the time that the broker states."""

import json
import os
import secrets
import subprocess
import time
from pathlib import Path
from typing import Any

import pyarrow.parquet
from confluent_kafka import Producer

from harness.waiting import until
from harness.web import request

from .programs import Run

HOUR_MS = 3_600_000
# The clock moves in steps of this size, so that the periodic work of the node takes its turns.
STEP_MS = HOUR_MS // 2
COLUMNS = "id BIGINT, email TEXT, city TEXT"
DECLARED = f'[columns]\ncustomers = "{COLUMNS}"\n'


def files(lake: Path) -> dict[str, str]:
    """Only the source has a deadline. The dead letters have a retention."""
    table = f'[iceberg]\nwarehouse = "{lake}"\ncommit.interval = "200ms"\n'
    compacted = '"cleanup.policy" = "compact"'
    follower = '[[plugin]]\nstage = "follow"\nuse = "{}"\nname = "{}"\noutputs = ["{}"]\n{}\n'
    plugins = follower.format("add-headers", "copy", "copy", "config.texts = { via = 'copy' }")
    plugins += follower.format("join-tables", "join", "joined", "inputs = ['cards']\nstate = '16MiB'")
    refusal = "config = { where = \"city == 'x'\", otherwise = 'reject' }\non-fault = 'dead-letter'"
    plugins += follower.format("filter-fields", "check", "checked", refusal)
    source = f'{compacted}, "max.compaction.lag.ms" = {6 * HOUR_MS}, "millrace.delete.scope" = "topic"'
    texts = {
        "customers": f'partitions = 2\nconfig = {{ {source} }}\n{plugins}{table}columns = "{COLUMNS}"\n',
        "customers-dead-letters": f'config = {{ "retention.ms" = {4 * HOUR_MS}, "segment.ms" = {HOUR_MS} }}\n',
        "addresses": f'query = "SELECT id, email FROM customers"\n{DECLARED}{table}',
        "cities": f'query = "SELECT city, count(DISTINCT email) AS n FROM customers GROUP BY city"\n{DECLARED}',
        "first": f'query = "SELECT city, min(email) AS email FROM customers GROUP BY city"\n{DECLARED}{table}',
    }
    texts |= dict.fromkeys(["copy", "cards", "joined", "checked"], f"config = {{ {compacted} }}\n")
    return {f"{name}.toml": f'[topic]\nname = "{name}"\n{text}' for name, text in texts.items()}


def content(path: Path) -> bytes:
    """The pages of Parquet are compressed."""
    try:
        rows = pyarrow.parquet.read_table(path).to_pylist() if path.suffix == ".parquet" else []
        return path.read_bytes() + repr(rows).encode()
    except OSError, pyarrow.ArrowInvalid:
        return b""


def places(home: Path, marker: str) -> set[str]:
    """Returns the folders with a file that has a string."""
    found = (it for it in home.rglob("*") if it.is_file() and "compiled" not in it.parts)
    return {str(it.parent.relative_to(home)) for it in found if marker.encode() in content(it)}


def main(run: Run) -> None:
    home, (erased, kept) = run.home / "all", (f"A{secrets.token_hex(12)}", f"B{secrets.token_hex(12)}")
    (home / "lake").mkdir(parents=True)
    command, environment = [run.binary, "sandbox", "--bucket"], os.environ | {"TMPDIR": str(home)}
    with run.processes.start("sandbox", command, stdout=subprocess.PIPE, env=environment) as sandbox:
        ready = json.loads(sandbox.read_line())
        http, control = (ready[it].removeprefix("http://") for it in ("http", "control"))
        bundle = [{"file": name, "text": text} for name, text in files(home / "lake").items()]
        request(http, "POST", "/v1/apply", {"files": bundle})
        producer = Producer({"bootstrap.servers": ready["bootstrap"], "enable.idempotence": True, "log_level": 2})
        for key in range(20):
            row: dict[str, Any] = {"id": key, "email": f"{erased if key < 4 else kept}-{key}", "city": "xy"[key % 2]}
            producer.produce("customers", json.dumps(row), str(key), partition=key % 2)
            producer.produce("cards", json.dumps({"number": key}), str(key))
        producer.flush()
        wanted = ["bucket", "lake/millrace/customers", "lake/millrace/addresses", "lake/millrace/first", "__state."]
        wanted += ["__repartition.", "dead-letters", "copy-", "joined-", "checked-"]
        until(
            "all copies",
            lambda: all(any(it in path for path in found) for found in [places(home, erased)] for it in wanted),
            1,
        )
        print(f"before: {len(places(home, erased))} folders have the strings", flush=True)

        # Two of the tombstones are in another partition than their rows. No record follows them.
        for key in range(4):
            producer.produce("customers", None, str(key), partition=key // 2)
        producer.flush()
        until("the readers", lambda: all(it.get("lag") == 0 for it in request(http, "GET", "/v1/groups")))
        copies = request(http, "GET", "/v1/topics/customers/copies")["copies"]
        # No plugin logs a value.
        stated = [it["erased_within_ms"] for it in copies if it["kind"] != "plugin-logs"]
        assert None not in stated, f"a place has no time: {json.dumps(copies, indent=1)}"
        for _ in range(max(stated) // STEP_MS):
            request(control, "POST", "/clock", {"advance_ms": STEP_MS})
            # This waits for nothing. It is the real time that the node gets for the work of half an hour.
            time.sleep(1)
        left = places(home, erased)
        assert not left, f"after {max(stated) / HOUR_MS:.2f} hours, these folders have a deleted row: {sorted(left)}"
        assert len(places(home, kept)) >= len(wanted), "the other rows have gone, too"
        print(f"after the stated {max(stated) / HOUR_MS:.2f} hours: none of the files of {len(copies)} places has them")
