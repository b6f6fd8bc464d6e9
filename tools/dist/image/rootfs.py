#!/usr/bin/env python3
"""Writes the root file system of the image as a tar file. The shells, libraries and certificate authorities are from this machine."""

import argparse
import io
import os
import re
import shutil
import ssl
import subprocess
import sys
import tarfile
from pathlib import Path, PurePosixPath

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
PROGRAMS = ("millrace", "millrace-tools")
USER = 1000
# As in apache/kafka, the user and the group root can write these. Testcontainers creates and edits scripts in them.
WRITABLE = ("bitnami", "etc/confluent", "etc/kafka", "kafka", "mnt/shared/config", "opt/bitnami", "opt/kafka", "var/lib/kafka")
DIRECTORIES = ("bitnami/kafka/config", "bitnami/kafka/data", "dev", "etc/kafka/secrets", "kafka", "mnt/shared/config",
               "opt/bitnami/kafka/config/certs", "opt/kafka/config", "proc", "sys", "tmp",
               "usr/local/bin", "usr/sbin", "var/lib/kafka/data")
SCRIPTS = {
    "usr/bin/cub": "cub",
    "etc/kafka/docker/run": "run",
    "etc/confluent/docker/bash-config": "confluent/bash-config",
    "etc/confluent/docker/configure": "confluent/configure",
    "etc/confluent/docker/ensure": "confluent/ensure",
    "etc/confluent/docker/launch": "confluent/launch",
    "etc/confluent/docker/run": "confluent/run",
    "opt/kafka/bin/kafka-server-start.sh": "kafka-server-start.sh",
    **{f"opt/bitnami/scripts/kafka/{name}": f"bitnami/{name}" for name in ("entrypoint.sh", "setup.sh", "run.sh")},
}
TEXTS = {
    "etc/passwd": f"root:x:0:0:root:/:/bin/sh\nappuser:x:{USER}:{USER}::/opt/kafka:/bin/bash\n",
    "etc/group": f"root:x:0:\nappuser:x:{USER}:\n",
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
}
# The Debian packages of the programs and libraries, whose licenses the image has to contain.
PACKAGES = ("bash", "busybox", "ca-certificates", "coreutils", "libbsd0", "libc6", "libgcc-s1", "libmd0", "libtinfo6", "netcat-openbsd",
            "libcom-err2", "libgssapi-krb5-2", "libkeyutils1")
LICENSES = ("GPL-2", "GPL-3", "LGPL-2.1", "MPL-2.0")
MOZILLA_AUTHORITIES = Path("/usr/share/ca-certificates/mozilla")


class BuildError(Exception):
    """The image cannot be built. The text says what to do."""


class RootFileSystem:
    """Adds entries with their parent directories to an archive. Owners and times do not depend on the machine."""

    def __init__(self, archive: tarfile.TarFile) -> None:
        self.archive = archive
        self.names = {"."}

    def entry(self, name: str, kind: bytes, mode: int) -> tarfile.TarInfo:
        self.directory(str(PurePosixPath(name).parent))
        self.names.add(name)
        entry = tarfile.TarInfo(name)
        entry.type, entry.mode = kind, mode
        if any(PurePosixPath(name).is_relative_to(parent) for parent in WRITABLE):
            entry.uid, entry.mode = USER, mode | 0o020
        return entry

    def directory(self, name: str) -> None:
        if name not in self.names:
            self.archive.addfile(self.entry(name, tarfile.DIRTYPE, 0o1777 if name == "tmp" else 0o755))

    def file(self, name: str, content: bytes, mode: int = 0o644) -> None:
        entry = self.entry(name, tarfile.REGTYPE, mode)
        entry.size = len(content)
        self.archive.addfile(entry, io.BytesIO(content))

    def link(self, name: str, target: str) -> None:
        entry = self.entry(name, tarfile.SYMTYPE, 0o777)
        entry.linkname = target
        self.archive.addfile(entry)


def output_of(*command: str | Path) -> str:
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False).stdout


def install(package: str) -> None:
    """Installs a package if this is root on Debian."""
    if os.geteuid() == 0 and shutil.which("apt-get"):
        output_of("apt-get", "update")
        output_of("apt-get", "install", "-y", "--no-install-recommends", package)


def installed(name: str, package: str) -> Path:
    """The path of a program of this machine. Tries to install it if it is missing."""
    if not shutil.which(name):
        install(package)
    if path := shutil.which(name):
        return Path(path)
    raise BuildError(f"{name} is missing: install it (Debian: apt-get install {package})")


def system_programs() -> dict[str, Path]:
    """The programs that the image takes from this machine, by their names in the image."""
    return {
        "bash": installed("bash", "bash"),
        "busybox": installed("busybox", "busybox"),
        # That of BusyBox lacks -z, which most health checks use.
        "nc": installed("nc.openbsd" if shutil.which("apt-get") else "nc", "netcat-openbsd"),
        # That of BusyBox leaves an orphan, so each health check would add a zombie process to the container.
        "timeout": installed("timeout", "coreutils"),
    }


def libraries(program: Path) -> set[Path]:
    """The shared libraries that a program needs, and its dynamic loader."""
    listing = output_of("ldd", program)
    if "not found" in listing:
        raise BuildError(f"{program} needs libraries that this machine lacks: build it here\n{listing}")
    return {Path(path) for path in re.findall(r"(?:=> |^\s*)(/.*) \(0x", listing, re.MULTILINE)}


def kerberos_libraries() -> set[Path]:
    """The programs load these only if Kerberos is configured, so `ldd` does not list them."""
    def find() -> list[str]:
        return re.findall(r"libgssapi_krb5\.so\.2 \(libc6,.*64.*\) => (/.*)", output_of("/sbin/ldconfig", "-p"))

    if not find():
        install("libgssapi-krb5-2")
    if not (paths := find()):
        raise BuildError("the Kerberos library is missing: install it (Debian: apt-get install libgssapi-krb5-2)")
    return {Path(paths[0]), *libraries(Path(paths[0]))}


def add_programs(root: RootFileSystem, binaries: Path) -> None:
    programs = {name: binaries / name for name in PROGRAMS} | system_programs()
    for name, program in programs.items():
        if not program.is_file():
            raise BuildError(f"{program} is missing: --binaries must name a directory with {' and '.join(PROGRAMS)}")
        if name in PROGRAMS and not output_of(program.resolve(), "--version").startswith(name):
            raise BuildError(f"{program} does not run here: build the image on a machine of its architecture")
        root.file(f"usr/bin/{name}", program.read_bytes(), 0o755)
    for library in sorted(kerberos_libraries().union(*map(libraries, programs.values()))):
        root.file(str(library.relative_to("/")), library.read_bytes(), 0o755)
    # As in Confluent's images, whose health checks use /dev/tcp with `sh`.
    root.link("usr/bin/sh", "bash")
    for applet in output_of(programs["busybox"], "--list").split():
        if f"usr/bin/{applet}" not in root.names:
            root.link(f"usr/bin/{applet}", "busybox")
    root.link("bin", "usr/bin")
    root.link("sbin", "usr/sbin")


def add_kafka_commands(root: RootFileSystem) -> None:
    for name, script in SCRIPTS.items():
        root.file(name, (HERE / "scripts" / script).read_bytes(), 0o755)
    root.link("usr/bin/start-kafka.sh", "/etc/kafka/docker/run")
    root.link("opt/bitnami/kafka/bin", "/opt/kafka/bin")
    for name in ("entrypoint.sh", "run.sh"):
        root.link(name, f"/opt/bitnami/scripts/kafka/{name}")
    commands = (HERE.parent / "kafka-commands").read_text().split()
    for name in commands:
        root.link(f"opt/kafka/bin/{name}", "/usr/bin/millrace-tools")
    # Confluent's images have the commands without a suffix.
    for name in [*commands, "kafka-server-start.sh"]:
        root.link(f"usr/bin/{name.removesuffix('.sh')}", f"/opt/kafka/bin/{name}")


def public_authorities() -> bytes:
    """Mozilla's certificate authorities. The bundle of a machine is the second choice, because it can have private ones too."""
    if not MOZILLA_AUTHORITIES.is_dir():
        install("ca-certificates")
    if paths := sorted(MOZILLA_AUTHORITIES.glob("*.crt")):
        return b"".join(path.read_bytes().rstrip() + b"\n" for path in paths)
    if bundle := ssl.get_default_verify_paths().cafile:
        print(f"the image trusts the certificate authorities in {bundle}", file=sys.stderr)
        return Path(bundle).read_bytes()
    raise BuildError("the public certificate authorities are missing: install them (Debian: apt-get install ca-certificates)")


def add_licenses(root: RootFileSystem) -> None:
    root.file("usr/share/doc/millrace/LICENSE", (ROOT / "LICENSE").read_bytes())
    root.file("usr/share/doc/millrace/console-licenses.txt.gz", (ROOT / "server/console/assets/licenses.txt.gz").read_bytes())
    notices = [Path("/usr/share/doc", package, "copyright") for package in PACKAGES]
    for path in notices + [Path("/usr/share/common-licenses", name) for name in LICENSES]:
        if path.exists():
            root.file(str(path.relative_to("/")), path.read_bytes())


def build(binaries: Path) -> bytes:
    """The root file system with the programs in `binaries`, as a tar file."""
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        root = RootFileSystem(archive)
        for name in DIRECTORIES:
            root.directory(name)
        for name, text in TEXTS.items():
            root.file(name, text.encode())
        add_programs(root, binaries)
        add_kafka_commands(root)
        root.file("etc/ssl/certs/ca-certificates.crt", public_authorities())
        add_licenses(root)
    return content.getvalue()


def options(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--binaries", type=Path, required=True, metavar="DIR", help=f"directory with {' and '.join(PROGRAMS)}")
    parser.add_argument("--output", type=Path, required=True, metavar="FILE", help="the tar file to write")
    return parser


if __name__ == "__main__":
    arguments = options(__doc__).parse_args()
    try:
        arguments.output.write_bytes(build(arguments.binaries))
    except (BuildError, OSError) as error:
        sys.exit(f"cannot build the root file system: {error}")
