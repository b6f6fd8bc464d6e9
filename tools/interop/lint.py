#!/usr/bin/env python3
"""Checks the dependencies, lints Python, shell, JavaScript and TypeScript files, and checks the types of those that are not tests.

The files in `lint/older-files.txt` are left out. The last line is `N passed, M failed`.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import provision
from provision import CACHE, ROOT

SETTINGS = provision.HERE / "lint"
PYTHON_TOOLS = CACHE / "lint-python"
NODE_TOOLS = CACHE / "lint-node"
CONSOLE = ROOT / "server/console/web"
CARGO_DENY_VERSION = "0.19.0"
NOT_SOURCE = {".cache", ".git", "__pycache__", "node_modules", "target"}
SUFFIXES = {".py": "python", ".sh": "shell", ".js": "javascript", ".mjs": "javascript", ".cjs": "javascript"}
INTERPRETERS = {b"python3": "python", b"sh": "shell", b"bash": "shell", b"node": "javascript"}

Command = list[str | Path]


def language(path: Path) -> str | None:
    """The language of a file, by its suffix or else by the interpreter in its first line."""
    if path.is_relative_to(CONSOLE) and path.suffix in (".ts", ".tsx", ".mjs"):
        return "console"
    if path.suffix in SUFFIXES:
        return SUFFIXES[path.suffix]
    with path.open("rb") as file:
        line = file.readline(200)
    words = line.replace(b"/", b" ").split() if line.startswith(b"#!") else []
    return next((INTERPRETERS[word] for word in words if word in INTERPRETERS), None)


def new_files() -> Iterator[Path]:
    """The files of the project that the linters apply to. A checkout needs no git history for this."""
    older = set((SETTINGS / "older-files.txt").read_text().splitlines())
    for directory, folders, names in os.walk(ROOT):
        folders[:] = sorted(name for name in set(folders) - NOT_SOURCE if Path(directory, name) != ROOT / "dist")
        for name in sorted(names):
            path = Path(directory, name)
            if path.is_file() and not path.is_symlink() and str(path.relative_to(ROOT)) not in older:
                yield path


def without_tests(files: list[Path]) -> list[Path]:
    return [path for path in files if not {"interop", "tests"} & set(path.relative_to(ROOT).parts)]


def dependencies() -> Iterator[Command]:
    """Everything of `cargo deny` but the advisories, which need the internet."""
    directory = CACHE / "cargo-deny"

    def build() -> None:
        if shutil.which("micromamba"):
            provision.conda(directory, f"cargo-deny={CARGO_DENY_VERSION}")
        else:
            provision.run(["cargo", "install", "--locked", "--root", directory, f"cargo-deny@{CARGO_DENY_VERSION}"], timeout=1800)

    provision.once(directory, CARGO_DENY_VERSION, build)
    yield [directory / "bin" / "cargo-deny", "--locked", "check", "bans", "licenses", "sources"]


def python(files: list[Path]) -> Iterator[Command]:
    provision.venv(PYTHON_TOOLS, SETTINGS / "requirements.txt")
    yield [PYTHON_TOOLS / "bin" / "ruff", "check", "--no-cache", "--config", SETTINGS / "ruff.toml", *files]
    # Programs in different folders can have modules of the same name, which mypy refuses in one run.
    sources = without_tests(files)
    for folder in sorted({path.parent for path in sources}):
        provision.venv()
        yield [PYTHON_TOOLS / "bin" / "mypy", "--strict", "--scripts-are-modules", "--cache-dir", PYTHON_TOOLS / "cache",
               "--python-executable", provision.VENV / "bin" / "python", *(path for path in sources if path.parent == folder)]


def shell(files: list[Path]) -> Iterator[Command]:
    provision.package("shellcheck", "shellcheck")
    yield ["shellcheck", "--external-sources", "--source-path=SCRIPTDIR", *files]


def javascript(files: list[Path]) -> Iterator[Command]:
    settings = [SETTINGS / "package.json", SETTINGS / "eslint.config.mjs"]

    def build() -> None:
        provision.package("npm", "npm")
        for file in settings:
            shutil.copy(file, NODE_TOOLS)
        provision.run(["npm", "install", "--no-audit", "--no-fund", "--prefix", NODE_TOOLS], cwd=NODE_TOOLS)

    provision.once(NODE_TOOLS, provision.digest(*settings), build)
    modules = NODE_TOOLS / "node_modules"
    yield [modules / ".bin" / "eslint", "--config", NODE_TOOLS / "eslint.config.mjs", *files]
    if sources := without_tests(files):
        yield [modules / ".bin" / "tsc", "--allowJs", "--checkJs", "--noEmit", "--strict", "--skipLibCheck", "--target", "es2022",
               "--module", "nodenext", "--typeRoots", modules / "@types", *sources]


def console_modules() -> Path:
    modules = CONSOLE / "node_modules"

    def build() -> None:
        provision.package("npm", "npm")
        provision.run(["npm", "ci", "--no-audit", "--no-fund"], cwd=CONSOLE)

    provision.once(modules, provision.digest(CONSOLE / "package.json", CONSOLE / "package-lock.json"), build)
    return modules


def console(files: list[Path]) -> Iterator[Command]:
    """The console's page has packages and settings of its own. Its committed assets must equal a fresh build."""
    modules = console_modules()
    yield [modules / ".bin" / "eslint", "--config", CONSOLE / "eslint.config.mjs", *files]
    yield [modules / ".bin" / "tsc", "--project", CONSOLE]
    yield ["node", CONSOLE / "build.mjs", "--check"]


LINTERS: dict[str, Callable[[list[Path]], Iterator[Command]]] = {
    "python": python, "shell": shell, "javascript": javascript, "console": console}


def results(commands: Iterator[Command]) -> Iterator[bool]:
    """Runs the commands. A tool that cannot be installed counts as a failure."""
    try:
        for command in commands:
            passed = subprocess.run(command, cwd=ROOT, stdin=subprocess.DEVNULL, check=False).returncode == 0
            provision.say(f"{'ok  ' if passed else 'FAIL'} {Path(command[0]).name}")
            yield passed
    except provision.Missing as error:
        provision.say(f"FAIL {error}")
        yield False


def main() -> int:
    languages = {path: language(path) for path in new_files()}
    outcomes: list[bool] = []
    for name, linter in LINTERS.items():
        if files := [path for path, found in languages.items() if found == name]:
            outcomes += results(linter(files))
    outcomes += results(dependencies())
    provision.say(f"{outcomes.count(True)} passed, {outcomes.count(False)} failed")
    return 0 if all(outcomes) else 1


if __name__ == "__main__":
    sys.exit(main())
