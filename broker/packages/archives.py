"""Writes archives whose bytes depend only on their files: without times, owners, or the order of a directory."""

import base64
import csv
import gzip
import hashlib
import io
import stat
import subprocess
import tarfile
import zipfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
# The time of all files. A zip file cannot have one before 1980.
EPOCH = 946684800

Files = dict[str, bytes]


class PackageError(Exception):
    """A reason why the packages cannot be built, with the next step."""


def run(*command: str | Path, env: dict[str, str] | None = None) -> str:
    """Runs a tool and returns its output."""
    done = subprocess.run(command, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise PackageError(f"{' '.join(map(str, command))} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def read(directory: Path) -> Files:
    """Returns the files below a directory, without those that tools have left there."""
    found = {path.relative_to(directory): path for path in directory.rglob("*") if path.is_file()}
    left = {"__pycache__", "node_modules", "target"}
    return {str(name): path.read_bytes() for name, path in found.items() if left.isdisjoint(name.parts)}


def below(folder: str, files: Files) -> Files:
    return {f"{folder}/{name}": content for name, content in files.items()}


def licence() -> Files:
    return {"LICENSE": (ROOT / "LICENSE").read_bytes()}


def mode(content: bytes) -> int:
    return 0o755 if content.startswith((b"\x7fELF", b"#!")) else 0o644


def write_tree(root: Path, files: Files) -> None:
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(content)
    for path in [root, *root.rglob("*")]:
        path.chmod(0o755 if path.is_dir() else mode(files[str(path.relative_to(root))]))


def write_tar(path: Path, files: Files, level: int) -> None:
    with gzip.GzipFile(path, "wb", level, mtime=0) as packed, tarfile.open(fileobj=packed, mode="w") as tar:
        for name, content in sorted(files.items()):
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode, entry.mtime = len(content), mode(content), EPOCH
            tar.addfile(entry, io.BytesIO(content))


def write_wheel(
    out: Path, metadata: dict[str, str], platforms: list[str], files: Files, licences: Files, level: int
) -> None:
    """Writes a wheel for every Python 3, as the Python Packaging User Guide specifies it."""
    name = f"{metadata['Name'].replace('-', '_')}-{metadata['Version']}"
    common = {"Requires-Python": ">=3.14", "License-Expression": "Apache-2.0", "Description-Content-Type": "text/plain"}
    fields = [("Metadata-Version", "2.4"), *(metadata | common).items(), *(("License-File", it) for it in licences)]
    wheel = f"Wheel-Version: 1.0\nGenerator: millrace\nRoot-Is-Purelib: {str(platforms == ['any']).lower()}\n"
    info = {
        "METADATA": ("".join(f"{key}: {value}\n" for key, value in fields) + f"\n{metadata['Summary']}.\n").encode(),
        "WHEEL": (wheel + "".join(f"Tag: py3-none-{platform}\n" for platform in platforms)).encode(),
        **below("licenses", licences),
    }
    files = dict(sorted(files.items())) | below(f"{name}.dist-info", info)
    record = io.StringIO()
    rows = csv.writer(record, lineterminator="\n")
    for path, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        rows.writerow([path, f"sha256={digest}", len(content)])
    rows.writerow([f"{name}.dist-info/RECORD", "", ""])
    files[f"{name}.dist-info/RECORD"] = record.getvalue().encode()
    with zipfile.ZipFile(out / f"{name}-py3-none-{'.'.join(platforms)}.whl", "w") as archive:
        for path, content in files.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (stat.S_IFREG | mode(content)) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED, level)
