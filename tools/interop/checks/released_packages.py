"""The packages of earlier releases, as their own scripts build them."""

import fcntl
import tempfile
from pathlib import Path

import provision
from client import run

from .packages import only_file
from .releases import BUILD_SECONDS, RELEASES


def package_of(release: str, pattern: str) -> Path:
    """Returns the Debian package or the image of a release, by a pattern for its name."""
    programs = Path(run([RELEASES / "build", release, "programs"], seconds=BUILD_SECONDS)[0].strip())
    output = programs / "dist"

    def build() -> None:
        # Outside of the checkout, where Cargo would take it for a part of the workspace.
        with tempfile.TemporaryDirectory() as source:
            run(["git", "-C", provision.ROOT, "archive", f"--output={source}/source.tar", release])
            run(["tar", "--extract", "--file=source.tar"], cwd=source)
            run([f"{source}/tools/dist/build", "--fast", "--binaries", programs, "--output", output, "--only=deb", "--only=image"], seconds=600)

    with (programs / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        provision.once(output, "1", build)
    return only_file(output, pattern)


def chart_of(release: str, directory: Path) -> Path:
    archive = directory / f"{release}.tgz"
    run(["git", "-C", provision.ROOT, "archive", "--prefix=millrace/", f"--output={archive}", f"{release}:tools/dist/chart"])
    return archive
