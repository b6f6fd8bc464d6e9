"""Runs a part of a check as on a machine of its own, for programs that manage a whole machine, such as systemd and the kubelet.

It has its own namespaces and cgroups, and no route out. The root file system and the kernel's machine-wide settings are read-only.
"""

import os
import select
import signal
import tempfile
import traceback
from collections.abc import Callable
from pathlib import Path

import namespaces
from check import Context, expect
from client import run

# The cgroups must be of version 1, in which the controllers of a new cgroup need no change to its parent.
NEEDS = ("network", "memory")
CGROUPS = Path("/sys/fs/cgroup")
CLONE_NEWCGROUP, CLONE_NEWUTS, CLONE_NEWIPC, CLONE_NEWPID = 0x2000000, 0x4000000, 0x8000000, 0x20000000
# The weight of four processes. With the default, all processes together would get the processor time of one.
CPU_SHARES = 4096


def run_isolated(context: Context, body: Callable[[], None]) -> None:
    """Calls `body` in another process. Its /var/lib and /var/log are folders of `context.work`, which stays writable.

    All its processes and cgroups are gone when this function returns, and shortly after the check is killed.
    """
    context.work.mkdir(parents=True, exist_ok=True)
    notes, failure, caller = context.work / "notes", context.work / "failure", os.pidfd_open(os.getpid())

    def trial() -> None:
        body()
        notes.write_text("\n".join(context.notes))

    def init(cgroups: list[Path]) -> None:
        for cgroup in cgroups:
            (cgroup / "cgroup.procs").write_text("0")
        enter(context.work)
        child = fork(trial, failure)
        # The first process of a PID namespace inherits the orphans, and its end kills all others.
        while os.wait()[0] != child:
            pass

    def supervise() -> None:
        # A check is killed with its process group.
        os.setsid()
        cgroups = [parent / f"millrace-check-{os.getpid()}" for parent in own_cgroups()]
        try:
            for cgroup in cgroups:
                create_cgroup(cgroup)
            namespaces.unshare(CLONE_NEWPID, "PID")
            first = fork(lambda: init(cgroups), failure)
            try:
                select.select([caller, os.pidfd_open(first)], [], [])
            finally:
                os.kill(first, signal.SIGKILL)
                os.waitpid(first, 0)
        finally:
            for cgroup in cgroups:
                for directory, _, _ in os.walk(cgroup, topdown=False):
                    os.rmdir(directory)

    os.waitpid(fork(supervise, failure), 0)
    expect(not failure.exists(), failure.exists() and failure.read_text())
    expect(notes.exists(), "the isolated process was killed")
    context.notes[:] = notes.read_text().splitlines()


def fork(work: Callable[[], None], failure: Path) -> int:
    """Returns the id of a new process, which appends an exception of `work` to the file `failure`."""
    if child := os.fork():
        return child
    try:
        try:
            work()
        except BaseException:
            with failure.open("a") as file:
                traceback.print_exc(limit=-6, file=file)
            raise
    finally:
        os._exit(0)


def hierarchies() -> list[list[str]]:
    """The mount point, the file system and the options of each cgroup hierarchy."""
    mounts = (line.split()[1:4] for line in Path("/proc/mounts").read_text().splitlines())
    return [mount for mount in mounts if Path(mount[0]).parent == CGROUPS]


def own_cgroups() -> list[Path]:
    """The cgroups of this process. New ones are created below them, so that their limits still apply."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    return [Path(point + path) for point, kind, options in hierarchies() for _, controllers, path in lines
            if (controllers.split(",")[0] in options.split(",") if controllers else kind == "cgroup2")]


def create_cgroup(cgroup: Path) -> None:
    cgroup.mkdir()
    if (cgroup / "cpuset.cpus").exists():
        for name in ("cpuset.cpus", "cpuset.mems"):
            (cgroup / name).write_text((cgroup.parent / name).read_text())
    if (cgroup / "cpu.shares").exists():
        (cgroup / "cpu.shares").write_text(str(CPU_SHARES))


def enter(work: Path) -> None:
    mounted = hierarchies()
    namespaces.unshare(CLONE_NEWCGROUP | CLONE_NEWUTS | CLONE_NEWIPC, "cgroup, UTS or IPC")
    namespaces.enter_network()
    namespaces.enter_mounts()
    run(["mount", "--no-mtab", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run"])
    run(["mount", "-t", "proc", "proc", "/proc"])
    for settings in Path("/proc/sys").iterdir():
        if settings.name != "net":
            run(["mount", "--bind", "--read-only", settings, settings])
    run(["umount", "--lazy", "/sys"])
    run(["mount", "-t", "sysfs", "--read-only", "sysfs", "/sys"])
    run(["mount", "-t", "tmpfs", "tmpfs", CGROUPS])
    for point, kind, options in mounted:
        run(["mount", "--mkdir", "-t", kind, "-o", options, kind, point])
    run(["mount", "--bind", work, work])
    for path in ("var/lib", "var/log"):
        (work / path).mkdir(parents=True)
        run(["mount", "--bind", work / path, f"/{path}"])
    run(["mount", "-o", "remount,bind,ro", "/"])
    # Python reads the variable only once.
    os.environ["TMPDIR"] = tempfile.tempdir = "/run"
    run(["ip", "link", "set", "lo", "up"])


def cover(path: str, text: str) -> None:
    """Hides a file of the machine behind an ordinary, writable one. Only for the body of `run_isolated`."""
    file = Path("/run", path.replace("/", "_"))
    file.write_text(text)
    run(["mount", "--bind", file, path])
