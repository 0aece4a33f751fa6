"""The packages of the SDKs for plugins.

Their manifests are written here, because `millrace plugin new` copies every file of an SDK's folder into a project.
"""

import json
import shutil

from archives import ROOT, below, licence, read, run, write_tar, write_tree, write_wheel
from release import Release

SDK = ROOT / "plugin-sdk"
# The domain is reserved for examples, so Go can find this module only through `replace`.
GO_MODULE = "millrace.example/sdk"


def python(release: Release) -> None:
    metadata = {"Name": "millrace-sdk", "Version": release.version, "Summary": "Write plugins for Millrace in Python"}
    files = read(SDK / "python")
    # Type checkers read the hints of an installed module only if it is a package with this marker (PEP 561).
    files |= {"millrace/__init__.py": files["millrace.py"], "millrace/py.typed": b""}
    del files["millrace.py"]
    write_wheel(release.out, metadata, ["any"], files, licence(), release.level)


def javascript(release: Release) -> None:
    manifest = {
        "name": "millrace-sdk",
        "version": release.version,
        "description": "Write plugins for Millrace in JavaScript",
        "license": "Apache-2.0",
        "type": "module",
        "exports": {".": "./millrace.js", "./*.js": "./*.js", "./*": "./*.js"},
    }
    files = read(SDK / "javascript") | licence() | {"package.json": json.dumps(manifest, indent=2).encode()}
    write_tar(release.out / f"millrace-sdk-{release.version}.tgz", below("package", files), release.level)


def go(release: Release) -> None:
    files = read(SDK / "go") | licence() | {"go.mod": f"module {GO_MODULE}\n\ngo 1.27\n".encode()}
    write_tar(release.out / f"millrace-sdk-go-{release.version}.tar.gz", below("millrace-sdk", files), release.level)


def rust(release: Release) -> None:
    target = release.work / "crates"
    options = ["--quiet", "--workspace", "--locked", "--allow-dirty", "--no-verify"]
    # A crate takes only files from its own folder, so the licence is added to a copy.
    files = read(SDK) | licence() | below("macros", licence())
    files["Cargo.toml"] = files["Cargo.toml"].replace(b"include = [", b'include = ["/LICENSE", ')
    write_tree(release.work / "sdk", files)
    run("cargo", "package", *options, "--manifest-path", release.work / "sdk/Cargo.toml", "--target-dir", target)
    for crate in target.glob("package/*.crate"):
        shutil.copy(crate, release.out)
