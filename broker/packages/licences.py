"""The licences of the code in the binary. Most of them require that their text accompanies each copy."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

from archives import ROOT, run

NAME = "THIRD-PARTY-LICENSES"
HEAD = """\
Millrace contains the following code of others. Each text follows the list of the libraries to which it applies.

The binary and its plugins also contain Rust's standard library and wasi-libc, which are available under Apache-2.0.
A static binary contains the GNU C Library (LGPL-2.1-or-later, https://sourceware.org/glibc). To link Millrace with
another version of it, run examples/deploy/build-release in the source of Millrace.
"""
LGPL = Path("/usr/share/common-licenses/LGPL-2.1")
LICENCE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice)(?!.*\.(rs|py|c|h)$)", re.IGNORECASE)


def third_party(machine: str) -> bytes:
    """Returns each different text once, below the names of its libraries."""
    found = [*crates("", f"{machine}-unknown-linux-gnu", "--package=millrace")]
    found += [*crates("plugins", "wasm32-wasip2"), *crates("plugins/optional", "wasm32-wasip2")]
    for path in (ROOT / "broker/console/vendor").glob("LICENSE-*.txt"):
        found.append((path.stem.removeprefix("LICENSE-"), path.read_text()))
    if LGPL.exists():
        found.append(("the GNU C Library", LGPL.read_text()))
    libraries: dict[str, list[str]] = {}
    for library, text in sorted(set(found)):
        libraries.setdefault(text, []).append(library)
    sections = ("\n".join(["", "=" * 79, *names, "", text.rstrip(), ""]) for text, names in libraries.items())
    return (HEAD + "".join(sections)).encode()


def crates(workspace: str, target: str, *selection: str) -> Iterator[tuple[str, str]]:
    """Yields the name and each licence text of the crates that a workspace links, without those of this repository."""
    options = ["--locked", "--color=never", f"--manifest-path={ROOT / workspace / 'Cargo.toml'}"]
    # `cargo metadata` knows the files, but also lists what only tests and macros need.
    tree = run("cargo", "tree", *options, *selection, f"--target={target}", "-enormal,no-proc-macro", "--prefix=none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(run("cargo", "metadata", *options, "--format-version=1", f"--filter-platform={target}"))
    for crate in metadata["packages"]:
        if not crate["source"] or (crate["name"], f"v{crate['version']}") not in linked:
            continue
        name = f"{crate['name']} {crate['version']} ({crate['license'] or 'see the text'})"
        # A crate with a library in C has the licence of that in a subdirectory.
        paths = Path(crate["manifest_path"]).parent.rglob("*")
        texts = [it.read_text("utf-8", "replace") for it in paths if LICENCE_FILE.match(it.name) and it.is_file()]
        authors = ", ".join(crate["authors"]) or "its authors"
        for text in texts or [f"The crate has no licence file. It is by {authors}: {crate['repository'] or ''}"]:
            yield name, text
