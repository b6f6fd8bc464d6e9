"""The manual and the licenses that accompany the programs."""

import functools
import gzip
import json
import re
import shutil
from pathlib import Path

from compiler import rust_target
from programs import NAMES
from project import ROOT, run

MANUAL = ("README.md", "CHANGELOG.md", "docs/README.md", "docs/*.service", "docs/monitoring/*",
          *(f"docs/{folder}/**/*.md" for folder in ("start", "use", "operate", "concepts", "reference", "internals")))
CONSOLE_LICENSES = ROOT / "server/console/assets/licenses.txt.gz"
LICENSE_FILE = re.compile(r"(licen[cs]e|copying|notice)(?!.*\.(rs|toml|py)$).*", re.IGNORECASE)


def install(directory: Path, architecture: str) -> None:
    for file in (file for pattern in MANUAL for file in ROOT.glob(pattern) if file.is_file()):
        copy = directory / file.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)
    (directory / "THIRD-PARTY-LICENSES").write_text(third_party_licenses(architecture), encoding="utf-8")


@functools.cache
def third_party_licenses(architecture: str) -> str:
    """The crates that the programs depend on, and their license files, including those of the C libraries in them."""
    target = rust_target(architecture)
    tree = run(["cargo", "tree", "--locked", "--target", target, "--edges", "normal", "--prefix", "none",
                *(f"--package={name}" for name in NAMES)])
    used = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(run(["cargo", "metadata", "--locked", "--format-version", "1", "--filter-platform", target]))
    crates = []
    users: dict[str, list[str]] = {}
    for package in metadata["packages"]:
        if package["id"] in metadata["workspace_members"] or (package["name"], f"v{package['version']}") not in used:
            continue
        crates.append(f"{package['name']} {package['version']}: {package['license']}, {package['repository'] or 'no repository'}\n")
        for file in sorted(Path(package["manifest_path"]).parent.rglob("*")):
            if LICENSE_FILE.fullmatch(file.name) and file.is_file():
                users.setdefault(file.read_text(encoding="utf-8", errors="replace").strip(), []).append(package["name"])
    texts = [f"\n==== {', '.join(sorted(set(names)))} ====\n\n{text}\n" for text, names in users.items()]
    console = ["\nThe web console contains these libraries and fonts.\n\n", gzip.decompress(CONSOLE_LICENSES.read_bytes()).decode()]
    return "".join(["The programs of millrace are built with these crates.\n\n", *crates, *texts, *console])
