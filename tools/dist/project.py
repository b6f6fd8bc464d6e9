"""The checkout that is packaged, and the tools that package it."""

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent


class BuildError(Exception):
    """The text names the cause and, if there is one, the remedy."""


def run(command: Sequence[str | Path], *, capture: bool = True, environment: Mapping[str, str] | None = None) -> str:
    """Runs a command in the checkout. Returns its output, unless that goes to the terminal."""
    done = subprocess.run(command, cwd=ROOT, env={**os.environ, **(environment or {})}, stdin=subprocess.DEVNULL,
                          capture_output=capture, text=True, check=False)
    if done.returncode:
        raise BuildError(f"{command[0]} exited with {done.returncode}\n{done.stderr or ''}".strip())
    return done.stdout or ""


def provide(tool: str) -> Path:
    """Installs a tool if it is missing, and returns its path."""
    return Path(run([sys.executable, ROOT / "tools" / "interop" / "packaging_tools.py", tool]).splitlines()[-1])


@dataclass(frozen=True)
class Project:
    version: str
    commit: str
    target_directory: Path
    # The modification time of all packaged files, so that packages of the same commit do not differ by it.
    timestamp: int

    @staticmethod
    def read() -> "Project":
        if not shutil.which("cargo"):
            raise BuildError("cargo is missing: install Rust (https://rustup.rs)")
        metadata = json.loads(run(["cargo", "metadata", "--no-deps", "--format-version", "1"]))
        version = next(package["version"] for package in metadata["packages"] if package["name"] == "millrace")
        return Project(version, commit(), Path(metadata["target_directory"]), commit_time())


def commit() -> str:
    """The commit of the checkout, as server/version/build.rs finds it."""
    try:
        run(["git", "ls-files", "--error-unmatch", "Cargo.toml"])
        found = run(["git", "rev-parse", "HEAD"])[:8]
    except (BuildError, OSError):
        found = "unknown"
    return os.environ.get("MILLRACE_COMMIT") or found


def commit_time() -> int:
    try:
        return int(run(["git", "log", "-1", "--format=%ct"]))
    except (BuildError, OSError):
        return int(time.time())
