"""The quick start with each way to install: outside the checkout, as an ordinary user, and without any setting."""

import os
import tempfile
from pathlib import Path
from types import SimpleNamespace

from check import Context, check, expect
from client import run
from container import Container, Host
from network import Network
from provision import ROOT

import target as targets

from .packages import HOURS, ONLY, PROGRAMS, QUICK_BUILD, expect_working_prefix, only_file, package_programs_under_test, unpack
from .quickstart import RECEIVED, app

NEEDS, USER = ("kafkajs", "network"), 1000


class UsersBroker(targets.Millrace):
    """Its user has `home` as the working directory, and no variables."""

    def __init__(self, context: Context, home: Path) -> None:
        super().__init__(context.work, "users")
        self.port, self.home = 9092, home

    def command(self) -> list[object]:
        return ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups", "--pdeathsig=KILL",
                "env", "-i", "-C", self.home, "bin/millrace"]


def expect_quick_start(context: Context, prefix: Path) -> None:
    Network()
    os.chown(prefix, USER, USER)
    for offset in range(2):
        with UsersBroker(context, prefix) as broker:
            app(context, broker, RECEIVED.format(offset))
    expect((prefix / "millrace-data").stat().st_uid == USER, "the data belongs to another user")


@check("installs: the tarball runs the quick start", needs=NEEDS, long=True, seconds=400, **ONLY)
def tarball(context: Context) -> None:
    with tempfile.TemporaryDirectory() as directory:
        expect_quick_start(context, unpack(only_file(package_programs_under_test(context, "tarball"), "*.tar.gz"), directory))


@check("installs: the image runs the quick start", needs=(*NEEDS, "containers"), long=True, seconds=400, **ONLY)
def image(context: Context) -> None:
    host = Host(context)
    host.publish(9092, 9092)
    with Container(host) as container:
        container.wait_for_line()
        expect(f"Uid:\t{USER}\t" in container.execute("cat", "/proc/1/status"), "the broker runs as another user")
        for offset in range(2):
            app(context, SimpleNamespace(bootstrap="localhost:9092"), RECEIVED.format(offset))


@check("installs: the programs of cargo install --git run the quick start", needs=(*NEEDS, "kcat"), long=True, seconds=HOURS, **ONLY)
def cargo_install(context: Context) -> None:
    with tempfile.TemporaryDirectory() as directory:
        os.chown(directory, os.getuid(), USER)
        os.chmod(directory, 0o710)
        # A repository of the files as they are now, because the checkout may have changes or no history.
        source, prefix = Path(directory, "source"), Path(directory, "prefix")
        run(["git", "init", "--quiet", source])
        git = ["git", "-C", ROOT, "--git-dir", source / ".git", "--work-tree", ROOT, "-c", "user.name=check", "-c", "user.email="]
        run([*git, "add", "--all"])
        run([*git, "commit", "--quiet", "--no-gpg-sign", "--message", "check"])
        run(["cargo", "install", "--locked", "--debug", "--git", source.as_uri(), "--root", prefix, "--target-dir", context.work / "target",
             *PROGRAMS], seconds=HOURS, env=QUICK_BUILD)
        expect_working_prefix(context, prefix)
        expect_quick_start(context, prefix)
