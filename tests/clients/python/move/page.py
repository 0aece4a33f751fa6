"""Runs the shell blocks of the manual's page."""

import re
import shlex
import time
from pathlib import Path

from harness.processes import Processes

PAGE = Path(__file__).parents[4] / "broker/docs/start/move-a-cluster.md"


class Page:
    """The page, with other values for the variables of its first block."""

    def __init__(self, processes: Processes, variables: dict[str, str]) -> None:
        self.processes = processes
        self.sections: dict[str, list[str]] = {}
        for section in PAGE.read_text().split("\n## ")[1:]:
            if blocks := re.findall(r"^```sh\n(.*?)^```$", section, re.DOTALL | re.MULTILINE):
                self.sections[section.split("\n")[0]] = blocks
        examples, functions = self.sections.pop("Prepare")
        names = re.findall(r"^(\w+)=", examples, re.MULTILINE)
        assert names == list(variables), f"the page has the variables {names}"
        self.prelude = "".join(f"{name}={shlex.quote(value)}\n" for name, value in variables.items()) + functions

    def shell(self, commands: str) -> str:
        """Runs commands with the page's variables and functions. Fails if one of them fails."""
        return self.processes.run("page", ["bash", "-euo", "pipefail", "-c", self.prelude + commands])

    def follow(self, heading: str) -> None:
        """Runs the blocks of a section."""
        began = time.monotonic()
        printed = self.shell("".join(self.sections.pop(heading)))
        print(f"{heading}: {time.monotonic() - began:.0f} s", *re.findall("both clusters agree.*", printed), sep="; ")
