"""The packages that contain the binary, and the extension for JUnit."""

import gzip
import json
import os
import shutil

from archives import EPOCH, HERE, ROOT, Files, below, licence, read, run, write_tar, write_tree, write_wheel
from release import Release

SUMMARY = "A Kafka-compatible broker that runs WebAssembly plugins"
DEPLOY = ROOT / "examples/deploy"


def tarball(release: Release) -> None:
    name = f"millrace-{release.version}-linux-{release.machine}"
    files = {"bin/millrace": release.content} | release.shared | below("share/doc/millrace", licence())
    files |= below("share/doc/millrace/systemd", read(DEPLOY / "systemd"))
    write_tar(release.out / f"{name}.tar.gz", below(name, files), release.level)


def deb(release: Release) -> None:
    files = below("usr", {"bin/millrace": release.content} | release.shared)
    # Debian compresses man pages, and has its own directory for the completions of zsh.
    files["usr/share/man/man1/millrace.1.gz"] = gzip.compress(files.pop("usr/share/man/man1/millrace.1"), mtime=0)
    files["usr/share/zsh/vendor-completions/_millrace"] = files.pop("usr/share/zsh/site-functions/_millrace")
    unit = (DEPLOY / "systemd/millrace.service").read_bytes()
    files["usr/lib/systemd/system/millrace.service"] = unit.replace(b"/usr/local/bin/", b"/usr/bin/")
    files["usr/lib/sysusers.d/millrace.conf"] = (DEPLOY / "systemd/sysusers.conf").read_bytes()
    files["usr/share/doc/millrace/copyright"] = licence()["LICENSE"]
    files["usr/share/doc/millrace/examples/cluster-node.toml"] = (DEPLOY / "systemd/node.toml").read_bytes()
    files |= read(HERE / "deb")
    files["DEBIAN/control"] = control(release, files)
    write_tree(release.work / "deb", files)
    path = release.out / f"millrace_{release.version}_{release.debian_machine}.deb"
    options = ["--root-owner-group", "-Zgzip" if release.level else "-Znone", f"-z{release.level}"]
    run("dpkg-deb", *options, "--build", release.work / "deb", path, env=os.environ | {"SOURCE_DATE_EPOCH": str(EPOCH)})


def control(release: Release, files: Files) -> bytes:
    fields = {
        "Package": "millrace",
        "Version": release.version,
        "Architecture": release.debian_machine,
        "Maintainer": os.environ.get("DEBEMAIL", "Millrace"),
        "Installed-Size": sum(map(len, files.values())) // 1024,
        "Depends": "" if release.is_static else "libc6, libgcc-s1",
        "Section": "net",
        "Priority": "optional",
        "Description": SUMMARY,
    }
    return "".join(f"{key}: {value}\n" for key, value in fields.items() if value).encode()


def image(release: Release) -> None:
    layout = release.work / "image"
    run(DEPLOY / "oci/make-image", release.binary, layout, release.version)
    path = release.out / f"millrace-{release.version}-{release.debian_machine}.oci.tar"
    alike = ["--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX"]
    run("tar", *alike, "--directory", layout, "--create", "--file", path, "blobs", "index.json", "oci-layout")


def wheel(release: Release) -> None:
    name = f"millrace-{release.version}"
    files = read(HERE / "python") | {
        f"{name}.data/scripts/millrace": release.content,
        f"{name}.dist-info/entry_points.txt": b"[pytest11]\nmillrace = millrace_sandbox.fixtures\n",
    }
    systems = ["manylinux_2_17", "musllinux_1_1"] if release.is_static else ["linux"]
    metadata = {"Name": "millrace", "Version": release.version, "Summary": SUMMARY, "Requires-Python": ">=3.10"}
    write_wheel(release.out, metadata, [f"{system}_{release.machine}" for system in systems], files, release.level)


def npm(release: Release) -> None:
    files = read(HERE / "npm") | licence() | {"bin/millrace": release.content}
    manifest = json.loads(files["package.json"]) | {"version": release.version, "cpu": [release.node_machine]}
    files["package.json"] = json.dumps(manifest, indent=2).encode()
    path = release.out / f"millrace-{release.version}-linux-{release.node_machine}.tgz"
    write_tar(path, below("package", files), release.level)


def junit(release: Release) -> None:
    files = read(HERE / "junit")
    files["pom.xml"] = files["pom.xml"].replace(b"<version>0.0.0<", f"<version>{release.version}<".encode())
    project, name = release.work / "junit", f"millrace-junit-{release.version}"
    write_tree(project, files)
    run("mvn", "--quiet", "--batch-mode", "--file", project / "pom.xml", "package")
    shutil.copy(project / f"target/{name}.jar", release.out)
    shutil.copy(project / "pom.xml", release.out / f"{name}.pom")
