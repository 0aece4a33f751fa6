"""The plugin for pytest, which finds it through the wheel's entry point."""

import sys
from collections.abc import Iterator

import pytest

from . import Sandbox


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "millrace(nodes, topics, secure, config, timeout): the options of the sandbox")


@pytest.fixture
def millrace(request: pytest.FixtureRequest) -> Iterator[Sandbox]:
    """A new broker for this test. `@pytest.mark.millrace(nodes=3)` gives it options."""
    marker = request.node.get_closest_marker("millrace")
    with Sandbox(*marker.args, **marker.kwargs) if marker else Sandbox() as sandbox:
        yield sandbox
        # pytest shows this only for a test that has failed.
        sys.stderr.write(sandbox.log())
