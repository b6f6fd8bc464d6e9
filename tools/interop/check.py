"""Declares checks, and runs each one in its own process with a time limit."""

import multiprocessing
import os
import resource
import signal
import time
import traceback
from dataclasses import dataclass, field
from typing import Callable

import namespaces

# Each check is a forked process, so that a crash or hang does not affect others and all its child processes can be killed.
fork = multiprocessing.get_context("fork")

FRESH, SHARED, STOPPED = "fresh", "shared", "stopped"


@dataclass(frozen=True)
class Check:
    """`stage` selects the broker: a new one, the shared one, or the files of the shared one after a clean shutdown."""

    name: str
    body: Callable
    needs: tuple = ()
    stage: str = SHARED
    seconds: int = 60
    targets: tuple = ("millrace", "kafka")
    quick: bool = True
    # Runs only with `--long`, or if `--only` names it.
    long: bool = False


CHECKS = []
# For everything random that decides what a check does. `tools/test` sets it.
SEED = int(os.environ.get("MILLRACE_SEED", "1"))
# Whether checks of the gate take their long form. `tools/test --long` sets it.
IS_LONG = "INTEROP_LONG" in os.environ


def check(name, **options):
    """Registers a function as a check. It is called with a `Context`."""

    def declare(body):
        CHECKS.append(Check(name, body, **options))
        return body

    return declare


@dataclass
class Context:
    """The target, a working directory, and the shared broker if the stage has one."""

    target: type
    work: os.PathLike
    broker: object = None
    data: os.PathLike = None
    notes: list = field(default_factory=list)

    @property
    def bootstrap(self):
        return self.broker.bootstrap

    def fresh(self, overrides=None, name="data"):
        """Returns a new broker, to be used in a `with` statement."""
        self.work.mkdir(parents=True, exist_ok=True)
        return self.target(self.work, name, overrides)

    def broker_lives(self):
        """Returns whether the broker process runs. A check is not its parent, so it cannot wait for it."""
        try:
            with open(f"/proc/{self.broker.pid}/stat") as file:
                return file.read().rsplit(")", 1)[1].split()[0] != "Z"
        except OSError:
            return False

    def note(self, text):
        """Adds a measurement or remark to the result line."""
        self.notes.append(text)


class Failed(AssertionError):
    """An expectation failed. Only its text is printed, without a traceback."""


def expect(condition, text):
    if not condition:
        raise Failed(text)


@dataclass
class Result:
    """`error` is None when the check passed."""

    name: str
    error: str | None
    seconds: float
    notes: list
    # Of the check and the processes that it has waited for.
    processor_seconds: float = 0


def _child(one, context, pipe):
    os.setpgid(0, 0)
    error = None
    try:
        if "loop" in one.needs:
            # A container of another check would otherwise inherit the file systems, and keep them mounted.
            namespaces.enter_mounts()
        one.body(context)
    except Failed as failure:
        error = str(failure)
    except BaseException:
        error = traceback.format_exc(limit=-6)
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    pipe.send((error, context.notes, sum(usage.ru_utime + usage.ru_stime for usage in usages)))
    pipe.close()
    # Do not wait for threads that client libraries have left behind.
    os._exit(0)


def run(one, context, jobs=1):
    """Runs a check in its own process group, and kills the group afterwards. It may take longer if several `jobs` run at once."""
    began = time.monotonic()
    receiving, sending = fork.Pipe(duplex=False)
    child = fork.Process(target=_child, args=(one, context, sending), daemon=True)
    child.start()
    sending.close()
    seconds = one.seconds * jobs
    error, notes, processor_seconds = f"not finished within {seconds} s", [], 0
    try:
        if receiving.poll(seconds):
            error, notes, processor_seconds = receiving.recv()
    except EOFError:
        child.join(5)
        error = f"the process of the check exited with {child.exitcode}"
    finally:
        _kill_group(child.pid)
        child.join()
    return Result(one.name, error, time.monotonic() - began, notes, processor_seconds)


def _kill_group(group):
    """Kills all processes that a check has started."""
    try:
        os.killpg(group, signal.SIGKILL)
    except (ProcessLookupError, PermissionError):
        pass
