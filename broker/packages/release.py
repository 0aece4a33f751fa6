"""The binary that is packaged, and what it says about itself."""

import errno
import json
import os
import re
import struct
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

import licences
from archives import ROOT, Files, PackageError, licence, run

# The machine in an ELF header, with its names for Linux, Debian and Node.
MACHINES = {62: ("x86_64", "amd64", "x64"), 183: ("aarch64", "arm64", "arm64")}
# The type of the program header that names the loader of shared libraries.
PT_INTERP = 3


@dataclass(frozen=True)
class Release:
    binary: Path
    content: bytes
    version: str
    machine: str
    debian_machine: str
    node_machine: str
    out: Path
    work: Path
    level: int
    """The level of compression."""

    @staticmethod
    def of(binary: Path, out: Path, work: Path, level: int) -> Release:
        content = binary.read_bytes()
        names = MACHINES.get(int.from_bytes(content[18:20], "little"))
        if not content.startswith(b"\x7fELF") or not names:
            raise PackageError(f"{binary} is no Linux program for x86-64 or ARM64; leave out --binary to build one")
        # The help shows the name by which the program is called.
        (work / "bin").mkdir()
        (work / "bin/millrace").symlink_to(binary)
        try:
            version = run(binary, "--version").split()[-1]
        except OSError as error:
            if error.errno != errno.ENOEXEC:
                raise
            raise PackageError(
                f"{binary} is for {names[0]}, and must run here to print its help; on Debian, install qemu-user-static"
            ) from error
        return Release(binary, content, version, *names, out, work, level)

    @cached_property
    def is_static(self) -> bool:
        """Reads the program headers, because ldd calls every program for another machine static."""
        (start,) = struct.unpack_from("<Q", self.content, 32)
        size, count = struct.unpack_from("<HH", self.content, 54)
        return all(struct.unpack_from("<I", self.content, start + size * at) != (PT_INTERP,) for at in range(count))

    def require_optional_plugins(self) -> None:
        """Starts a node, and fails unless it has every plugin of plugins/optional."""
        manifests = (ROOT / "plugins/optional").glob("*/Cargo.toml")
        wanted = {path.parent.name for path in manifests if "cdylib" in path.read_text()}
        serve = ["serve", "--json", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", f"--data-dir={self.work}/data"]
        env, log = {"MILLRACE_CONFIG_DIR": str(self.work)}, self.work / "log"
        with (
            log.open("w") as errors,
            subprocess.Popen([self.binary, *serve], env=env, stdout=subprocess.PIPE, stderr=errors) as node,
        ):
            try:
                line = node.stdout.readline() if node.stdout else b""
                if b'"ready"' not in line:
                    raise PackageError(f"{self.binary} does not start: {line.decode()}{log.read_text()}")
                http = json.loads(line)["nodes"][0]["http"]
                listed = run(self.binary, "plugin", "list", "--broker", http, env=env)
            finally:
                node.terminate()
        if missing := sorted(wanted - set(listed.split())):
            raise PackageError(
                f"{self.binary} lacks the plugins {', '.join(missing)}; leave out --binary, or build it with "
                "MILLRACE_BUNDLE_PLUGINS=$(plugins/optional/build) cargo build --release"
            )

    @cached_property
    def licences(self) -> Files:
        """Returns the files that must accompany the binary."""
        return licence() | {licences.NAME: licences.third_party(self.machine)}

    @cached_property
    def shared(self) -> Files:
        """Returns the completions and the man page, by their paths below a prefix such as /usr."""
        scripts = {
            "bash": "share/bash-completion/completions/millrace",
            "fish": "share/fish/vendor_completions.d/millrace.fish",
            "zsh": "share/zsh/site-functions/_millrace",
        }
        files = {path: run(self.binary, "completions", shell).encode() for shell, path in scripts.items()}
        head = f'.TH MILLRACE 1 "" "millrace {self.version}"\n.SH NAME\n'
        head += "millrace \\- a Kafka-compatible broker that runs WebAssembly plugins\n"
        return files | {"share/man/man1/millrace.1": (head + "".join(self.man_sections([]))).encode()}

    def man_sections(self, words: list[str]) -> Iterator[str]:
        """Yields the help of a command and of those below it, in roff."""
        text = run(self.work / "bin/millrace", *words, "--help", env={"COLUMNS": "72", "PATH": os.defpath})
        escaped = text.replace("\\", "\\e").replace("-", "\\-").replace("'", "\\(aq").replace("`", "\\(ga")
        lines = "".join(f"\\&{line}\n" for line in escaped.splitlines())
        yield f'.SH "{" ".join(["millrace", *words]) if words else "DESCRIPTION"}"\n.nf\n{lines}.fi\n'
        commands = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
        for command in re.findall(r"^  ([a-z][a-z-]*)", commands, re.MULTILINE):
            if command != "help":
                yield from self.man_sections([*words, command])
