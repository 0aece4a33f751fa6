"""Evaluates the value of each record. The build cannot see what that will import."""

import sys
from collections.abc import Iterable
from importlib import import_module

import millrace

MODULES = sorted(name for name in sys.stdlib_module_names if not name.startswith("_"))


def failing(names: Iterable[str]) -> list[str]:
    failed = []
    for name in names:
        try:
            import_module(name)
        except (ImportError, AttributeError):
            failed.append(name)
    return failed


def failing_modules() -> str:
    return " ".join(failing(MODULES))


def failing_parts() -> str:
    """Imports the public modules in all packages of the standard library."""
    failed, names = [], sorted(set(MODULES) - set(failing(MODULES)))
    for name in names:
        found = import_module("pkgutil").iter_modules(getattr(import_module(name), "__path__", []))
        parts = [f"{name}.{part.name}" for part in found if not part.name.startswith("_")]
        failed += failing(parts)
        names += [part for part in parts if part not in failed]
    return " ".join(sorted(failed))


def evaluate(record: millrace.Record, _config: dict) -> None:
    record.value = str(eval(record.value or b"", {**globals(), "module": import_module})).encode()


Lifecycle, Transform = millrace.transform_plugin(evaluate)
