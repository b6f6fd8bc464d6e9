"""Compiles the programs for an old glibc and for other architectures, with Zig as the C compiler and linker."""

import os
import shutil
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from programs import GLIBC_MAX, NAMES
from project import Project, provide, run

# The profiles whose directory has another name.
PROFILE_DIRECTORIES = {"dev": "debug", "test": "debug", "bench": "release"}


@dataclass(frozen=True)
class Compiler:
    project: Project
    architecture: str
    flags: list[str]
    environment: dict[str, str]

    def compile(self, profile: str) -> Path:
        """Returns the directory of the programs."""
        target = rust_target(self.architecture)
        # Asked to remove debug information, Zig also removes the symbols. A package with settings of its own ignores that of its profile.
        unstripped = [f"--config=profile.{profile}.package.{name}.strip='none'" for name in NAMES]
        run(["cargo", "zigbuild", "--locked", "--profile", profile, "--target", f"{target}.{GLIBC_MAX}", *unstripped, *self.flags,
             *(f"--{flag}={name}" for name in NAMES for flag in ("package", "bin"))], capture=False, environment=self.environment)
        return self.project.target_directory / target / PROFILE_DIRECTORIES.get(profile, profile)

    def clean(self, profile: str, packages: Iterable[str]) -> None:
        run(["cargo", "clean", "--profile", profile, "--target", rust_target(self.architecture),
             *(f"--package={name}" for name in packages)])


def rust_target(architecture: str) -> str:
    return f"{architecture}-unknown-linux-gnu"


def prepare(project: Project, architecture: str) -> Compiler:
    """Installs what is needed to compile for an architecture."""
    target = rust_target(architecture)
    flags, environment = [], {"PATH": f"{provide('zig')}{os.pathsep}{os.environ['PATH']}"}
    if not Path(run(["rustc", "--print", "target-libdir", "--target", target]).strip()).is_dir():
        if shutil.which("micromamba"):
            # This works without access to rustup's server. Both variables are unstable, but rust-toolchain.toml pins Cargo.
            flags = ["-Zbuild-std=std"]
            environment |= {"RUSTC_BOOTSTRAP": "1", "__CARGO_TESTS_ONLY_SRC_ROOT": str(provide("rust-src"))}
        else:
            run(["rustup", "target", "add", target], capture=False)
    return Compiler(project, architecture, flags, environment)
