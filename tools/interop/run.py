#!/usr/bin/env python3
"""Runs unmodified Kafka clients against the broker. The last line is `N passed, M failed, K skipped`."""

import argparse
import functools
import importlib
import os
import re
import resource
import shutil
import signal
import site
import sys
import time
from collections import Counter
from multiprocessing import connection
from pathlib import Path

import check
import provision
import suites
import target as targets
from check import FRESH, SHARED, STOPPED, Context, Result
from provision import say


def options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--target", choices=sorted(targets.TARGETS), default="millrace")
    parser.add_argument("--binary", default=str(provision.ROOT / "target/release/millrace"),
                        help="path of the millrace binary")
    parser.add_argument("--only", action="append", default=[], metavar="REGEX",
                        help="run only checks whose name matches (can be repeated)")
    parser.add_argument("--quick", action="store_true", help="skip the slower checks")
    parser.add_argument("--long", action="store_true", help="also run the checks that take minutes")
    parser.add_argument("--basic", action="store_true", help="run only the checks of `tools/test`, which need no root")
    parser.add_argument("--part", action="append", default=[], choices=suites.PARTS, help="run only this part of --long (can be repeated)")
    parser.add_argument("--jobs", type=int, metavar="N",
                        help="run N checks at once (default: 3, because many checks mostly wait; 2 with --long)")
    parser.add_argument("--list", action="store_true", help="list all checks, or those that other flags select, and exit")
    parser.add_argument("--keep", action="store_true", help="keep the data directories and logs of checks that pass")
    return parser.parse_args()


class Run:
    """Runs the selected checks. Those that use the shared broker run one after the other, and the others beside them."""

    def __init__(self, arguments, selected):
        self.target = targets.TARGETS[arguments.target]
        self.selected, self.jobs = selected, max(1, arguments.jobs or (2 if arguments.long else 3))
        self.work = provision.CACHE / "run" / f"{arguments.target}-{os.getpid()}"
        self.keeps = arguments.keep
        self.results = []
        self.missing, self.unsupported = {}, {}
        self.not_run = []
        self.shared = None
        # Where a worker process sends its results.
        self.pipe = None

    def report(self, result):
        if self.pipe:
            self.pipe.send(result)
            return
        self.results.append(result)
        verdict = "ok  " if result.error is None else "FAIL"
        notes = f"  [{'; '.join(result.notes)}]" if result.notes else ""
        done = len({each.name for each in self.selected} & {each.name for each in self.results})
        say(f"{verdict} {done}/{len(self.selected)} {result.name} ({result.seconds:.1f} s, processor {result.processor_seconds:.1f} s){notes}")
        if result.error is not None:
            say("     " + result.error.strip().replace("\n", "\n     "))

    def can_run(self, each):
        """Returns whether this machine has what a check needs, and reports it otherwise."""
        if unsupported := [self.unsupported[need] for need in each.needs if need in self.unsupported]:
            self.not_run.append(each.name)
            say(f"NOT RUN {each.name}: {'; '.join(unsupported)}")
            return False
        if missing := [f"{need}: {self.missing[need]}" for need in each.needs if need in self.missing]:
            self.report(Result(each.name, "cannot run: " + "; ".join(missing), 0, []))
            return False
        return True

    def run_check(self, each):
        slug = re.sub(r"[^a-z0-9]+", "-", each.name.lower()).strip("-")
        context = Context(self.target, self.work / slug)
        if each.stage != FRESH:
            context.broker, context.data = self.shared, self.shared.data
        result = check.run(each, context, self.jobs)
        # Together, the directories of all checks take many gigabytes.
        if result.error is None and not self.keeps:
            shutil.rmtree(context.work, ignore_errors=True)
        self.report(result)

    def stage(self, stage):
        return [each for each in self.selected if each.stage == stage]

    def restart_if_exited(self, after):
        """Reports a failure and restarts the shared broker if it exited during the check `after`."""
        if self.shared.alive():
            return
        code = self.shared.process.returncode
        self.report(Result(f"broker: still runs after: {after}",
                           f"exit code {code}:\n{self.shared.log_tail()}", 0, []))
        self.shared.start()

    def run_shared(self):
        """Runs the checks that use the shared broker, and then those of its files."""
        try:
            self.shared = self.target(self.work, "shared", targets.TEST_SETTINGS)
            self.shared.overrides["millrace.shards"] = os.environ.get("INTEROP_SHARDS", "31" if check.IS_LONG else "7")
            self.shared.add_log_dir()
            self.shared.start()
            for each in self.stage(SHARED):
                self.run_check(each)
                self.restart_if_exited(each.name)
            began = time.monotonic()
            code = self.shared.stop()
            # A JVM exits with 143 after SIGTERM.
            error = None if code in (0, 143) else f"exit code {code}:\n{self.shared.log_tail()}"
            self.report(Result("broker: clean shutdown after SIGTERM", error,
                               time.monotonic() - began, []))
            for each in self.stage(STOPPED):
                self.run_check(each)
        except (check.Failed, OSError) as error:
            self.report(Result("broker: starts and stops for the shared checks", str(error), 0, []))
        finally:
            if self.shared is not None:
                self.shared.kill()

    def work_off(self, parts, queue, pipe):
        """Runs parts from the queue until it is empty. Executed in a process of its own."""
        self.pipe = pipe
        while (index := queue.get()) is not None:
            parts[index]()

    def run_all(self):
        self.selected = [each for each in self.selected if self.can_run(each)]
        parts = [self.run_shared] if self.stage(SHARED) or self.stage(STOPPED) else []
        # A long check that starts last would run alone.
        fresh = sorted(self.stage(FRESH), key=lambda each: -each.seconds)
        parts += [functools.partial(self.run_check, each) for each in fresh]
        queue = check.fork.SimpleQueue()
        for index in [*range(len(parts)), *[None] * self.jobs]:
            queue.put(index)
        workers, pipes = [], []
        try:
            for _ in range(self.jobs):
                receiving, sending = check.fork.Pipe(duplex=False)
                workers.append(check.fork.Process(target=self.work_off, args=(parts, queue, sending)))
                workers[-1].start()
                sending.close()
                pipes.append(receiving)
            while pipes:
                for pipe in connection.wait(pipes):
                    try:
                        self.report(pipe.recv())
                    except EOFError:
                        pipes.remove(pipe)
        finally:
            for worker in workers:
                worker.terminate()
                worker.join()
        done = {result.name for result in self.results}
        for each in self.selected:
            if each.name not in done:
                self.report(Result(each.name, "has no result: the broker or the process that runs the checks has ended", 0, []))


def select(arguments):
    """Returns the checks to run, and the number of skipped ones by reason. Checks outside `--only` and `--part` do not count."""
    for only in arguments.only:
        if not any(re.search(only, each.name) for each in check.CHECKS):
            sys.exit(f"no check matches {only!r}: `tools/interop/run.py --list` prints their names")
    if arguments.part and (problems := suites.problems(check.CHECKS)):
        sys.exit("tools/interop/suites.py: " + "; ".join(problems))
    selected, skipped = [], Counter()
    for each in check.CHECKS:
        if arguments.only and not any(re.search(only, each.name) for only in arguments.only):
            continue
        if arguments.part and suites.parts_of(each)[0] not in arguments.part:
            continue
        if arguments.target not in each.targets:
            skipped[f"do not apply to {arguments.target}"] += 1
        elif each.long and not arguments.long and not arguments.only:
            skipped["run only with --long"] += 1
        elif arguments.basic and not suites.is_basic(each):
            skipped["run in .ci/run"] += 1
        elif arguments.quick and not each.quick and not arguments.only:
            skipped["run only without --quick"] += 1
        else:
            selected.append(each)
    return selected, skipped


def raise_file_limit():
    """Raises the limit of open files for the checks with thousands of connections. The broker inherits it."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def main():
    arguments = options()
    raise_file_limit()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    arguments.long |= bool(arguments.part)
    check.IS_LONG |= arguments.long
    importlib.import_module("checks")
    selected, skipped = select(arguments)
    if arguments.list:
        for each in check.CHECKS if sys.argv[1:] == ["--list"] else selected:
            say(f"{each.stage:8} {each.name}")
        return 0
    targets.Millrace.binary = Path(arguments.binary).resolve()
    run = Run(arguments, selected)
    needed = {need for each in selected for need in each.needs}
    if arguments.target == "kafka":
        needed.add("jars")
    if arguments.part:
        # Many checks read the schemas of requests from Kafka's jars.
        needed |= {"jars", "venv"}
    if needed:
        say("== dependencies")
        run.missing, run.unsupported = provision.provide(needed, may_skip=arguments.basic)
    # The virtual environment was created with this interpreter, so its packages can be imported here.
    for packages in provision.VENV.glob("lib/python*/site-packages"):
        site.addsitedir(str(packages))
    say(f"== {len(selected)} checks against {arguments.target}")
    if arguments.target == "millrace" and not targets.Millrace.binary.exists():
        say(f"{arguments.binary} does not exist: build it with `cargo build --release`")
    run.run_all()
    failed = [result for result in run.results if result.error is not None]
    if failed:
        # Repeat the failures at the end, so that they are visible without scrolling.
        for result in failed:
            say(f"failed: {result.name}\n     " + result.error.strip()[-1500:].replace("\n", "\n     "))
    if run.not_run:
        say("not run on this machine: " + "; ".join(run.not_run))
        skipped["cannot run on this machine"] = len(run.not_run)
    if not arguments.keep and not failed:
        shutil.rmtree(run.work, ignore_errors=True)
    else:
        say(f"logs and data directories: {run.work}")
    reasons = f" ({', '.join(f'{count} {reason}' for reason, count in skipped.items())})" if skipped else ""
    say(f"{len(run.results) - len(failed)} passed, {len(failed)} failed, {skipped.total()} skipped{reasons}")
    return 1 if failed or not run.results else 0


if __name__ == "__main__":
    sys.exit(main())
