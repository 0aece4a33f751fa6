"""Builds and runs the programs that load a broker: loadgen, limit, and the script for Kafka."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent.parent
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", HERE.parents[2] / "target")).resolve()
LOADGEN = TARGET / "compare/release/loadgen"
LIMIT = TARGET / "compare/release/limit"
KAFKA = HERE / "kafka"
BEGAN = time.monotonic()

# The line of JSON that loadgen or limit prints.
Report = dict[str, Any]


class Failure(Exception):
    """One workload has failed on one broker."""


def build() -> None:
    command = ["cargo", "build", "--release", "--quiet", "--locked", "--target-dir", str(TARGET / "compare")]
    subprocess.run(command, cwd=HERE, check=True)


def call(*command: object, accepted: tuple[int, ...] = (0,)) -> Report:
    """Runs a command and returns its last line of JSON. Fails unless its exit code is accepted."""
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, timeout=300, check=False)
    if done.returncode not in accepted:
        output = (done.stderr.strip() or done.stdout.strip())[-300:]
        raise Failure(f"{Path(words[0]).name} {' '.join(words[1:3])}: {output}")
    report: Report = json.loads(done.stdout.splitlines()[-1])
    return report


@contextmanager
def background(*command: object) -> Iterator[subprocess.Popen[str]]:
    """Runs a command during the block, and kills it if it has not ended by then."""
    words = [str(word) for word in command]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def finish(process: subprocess.Popen[str], job: str, timeout: float = 60, accepted: tuple[int, ...] = (0,)) -> Report:
    """Waits for a command in the background, and returns its last line of JSON."""
    output, errors = process.communicate(timeout=timeout)
    if process.returncode not in accepted:
        raise Failure(f"{job} failed: {(errors.strip() or output.strip())[-300:]}")
    report: Report = json.loads(output.splitlines()[-1])
    return report


def check_count(report: Report, records: int) -> None:
    if report["records"] != records:
        raise Failure(f"{records} records were expected, {report['records']} came back")


def note(text: str) -> None:
    """Prints a line of progress."""
    print(f"{time.monotonic() - BEGAN:4.0f} s  {text}", file=sys.stderr, flush=True)
