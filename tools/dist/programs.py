"""The programs of a package, and what they need of the system."""

import platform
import re
import shutil
from dataclasses import dataclass
from pathlib import Path

from project import HERE, BuildError, run

NAMES = ("millrace", "millrace-bench", "millrace-tools")
# With their numbers in the ELF header.
ARCHITECTURES = {"x86_64": 62, "aarch64": 183}
HOST = platform.machine()
# That of RHEL 8 and Debian 10.
GLIBC_MAX = "2.28"
GLIBC_LIBRARY = re.compile(r"(lib(c|m|dl|rt|pthread|util)|ld-linux-[\w-]+)\.so\.\d+")


@dataclass(frozen=True)
class Programs:
    directory: Path
    architecture: str
    # The newest version of glibc whose symbols the programs use.
    glibc: str
    # The shared libraries that are not part of glibc.
    other_libraries: frozenset[str]

    @staticmethod
    def copy(source: Path, directory: Path) -> "Programs":
        """Copies the programs without their debug information. They keep their symbols, for backtraces and profilers."""
        architectures = {architecture_of(source / name) for name in NAMES}
        if len(architectures) > 1:
            raise BuildError(f"the programs in {source} are for different architectures")
        architecture = architectures.pop()
        # Unlike that of binutils, the one of the Rust toolchain handles all architectures.
        objcopy = Path(run(["rustc", "--print", "target-libdir"]).strip()).parent / "bin" / "rust-objcopy"
        search_path = {"LD_LIBRARY_PATH": str(objcopy.parents[3])}
        directory.mkdir(parents=True)
        for name in NAMES:
            run([objcopy, "--strip-debug", (source / name).resolve(), directory / name], environment=search_path)
            (directory / name).chmod(0o755)
        needs = run(["readelf", "--wide", "--dynamic", "--version-info", *(directory / name for name in NAMES)],
                    environment={"LC_ALL": "C"})
        versions = re.findall(r"Name: GLIBC_([\d.]+)", needs)
        if not versions:
            raise BuildError(f"the programs in {source} are not linked with glibc")
        libraries = re.findall(r"\(NEEDED\).*\[(.+)\]", needs)
        return Programs(directory, architecture, max(versions, key=version_order),
                        frozenset(name for name in libraries if not GLIBC_LIBRARY.fullmatch(name)))

    def verify_portable(self) -> None:
        if version_order(self.glibc) > version_order(GLIBC_MAX):
            raise BuildError(f"the programs for {self.architecture} need glibc {self.glibc}, but must run with {GLIBC_MAX}")
        if self.other_libraries:
            raise BuildError(f"the programs for {self.architecture} need {', '.join(sorted(self.other_libraries))} besides glibc")

    def install(self, directory: Path) -> None:
        directory.mkdir(parents=True)
        for name in NAMES:
            shutil.copy(self.directory / name, directory)


def link_kafka_commands(prefix: Path) -> None:
    """Creates Kafka's command names. They are not in `bin`, where they would hide or replace those of an installed Kafka."""
    directory = prefix / "lib" / "millrace" / "bin"
    directory.mkdir(parents=True)
    for name in (HERE / "kafka-commands").read_text().split():
        (directory / name).symlink_to("../../../bin/millrace-tools")


def commit_of(directory: Path, version: str) -> str:
    """The commit that `--version` prints. Programs for another architecture cannot be asked."""
    found = re.search(re.escape(version).encode() + rb" \(([\w.+-]+)\)", (directory / NAMES[0]).read_bytes())
    if not found:
        raise BuildError(f"the programs do not have the version of this checkout, {version} (build them again)")
    return found[1].decode()


def architecture_of(program: Path) -> str:
    if not program.is_file():
        raise BuildError(f"{program} does not exist (cargo build --release builds all three programs)")
    with program.open("rb") as file:
        header = file.read(20)
    for name, machine in ARCHITECTURES.items():
        if header.startswith(b"\x7fELF") and int.from_bytes(header[18:], "little") == machine:
            return name
    raise BuildError(f"{program} is not a Linux program for {' or '.join(ARCHITECTURES)}")


def version_order(version: str) -> list[int]:
    return [int(part) for part in version.split(".")]
