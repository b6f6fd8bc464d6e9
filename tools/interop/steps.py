#!/usr/bin/env python3
"""Runs all checks of millrace: format, lints, tests, simulation, and unmodified Kafka clients against the broker.

    tools/test                     every step
    tools/test --long              also the client checks that take minutes, and longer simulations, some with seeds from the commit
    tools/test --only unit         one step: fmt, simulator, build, unit, clients, simulate, clippy or lint
    tools/test --only 'kcat|rdk'   the client checks whose name matches
    tools/test --quick             without the slower client checks
    tools/test --target kafka      the client checks against Apache Kafka, which tests the suite itself

Everything is built once, in the `checked` profile: optimized, with assertions. Simulations and lints run at low priority
beside the other steps, since those often wait. A step that fails does not keep the others from running. The last line is
`N passed, M failed`, over all steps and checks.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import threading
import time
from pathlib import Path

import provision

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
BUILT = ROOT / "target" / "checked"
SIMULATOR = BUILT / "simulator" / "millrace-tools"
LIBRDKAFKA = ["--features", "millrace-bench/librdkafka"]
CHECKED = ["--locked", "--profile", "checked", "--workspace"]
# The same packages are selected in both builds, so that dependencies are built once.
SIMULATED = ["--features", "millrace-tools/small,millrace-tools/injected_faults"]
TESTS = ["cargo", "test", *CHECKED, *LIBRDKAFKA, "--all-targets"]
SIMULATE = [str(SIMULATOR), "simulate"]


def keep_simulator():
    """Keeps the simulator: the next build replaces it by the program as it is released."""
    SIMULATOR.parent.mkdir(exist_ok=True)
    shutil.copy(BUILT / "millrace-tools", SIMULATOR)


STEPS = {
    "fmt": [["cargo", "fmt", "--all", "--check"]],
    "simulator": [
        # Builds the program for a test that is empty with these features.
        ["cargo", "test", *CHECKED, *LIBRDKAFKA, *SIMULATED, "--no-run", "--test", "no_injected_faults"],
        keep_simulator,
    ],
    "build": [[*TESTS, "--no-run"]],
    "unit": [[*TESTS, "--no-fail-fast"]],
    "clients": [[sys.executable, str(HERE / "run.py"), "--binary", str(BUILT / "millrace")]],
    "simulate": [
        [*SIMULATE, "--power-cuts", "5000", "--incarnations", "2", "--steps", "200"],
        [*SIMULATE, "--io-faults", "250"],
        [*SIMULATE, "--clusters", "24"],
        [*SIMULATE, "--inject-all"],
    ],
    "clippy": [
        # In the same profile, C libraries and procedural macros are not built again.
        ["cargo", "clippy", *CHECKED, *LIBRDKAFKA, "--all-targets", "--", "-D", "warnings"],
    ],
    "lint": [[sys.executable, str(HERE / "lint.py")]],
}
# What `--long` adds to the steps.
LONG = {
    "simulate": [
        [*SIMULATE, "--power-cuts", "20000", "--incarnations", "2", "--steps", "200"],
        [*SIMULATE, "--io-faults", "1000"],
    ],
    # The simulator itself is always linted, as a part of the unit tests.
    "clippy": [["cargo", "clippy", *CHECKED, *LIBRDKAFKA, *SIMULATED, "--lib", "--bins", "--", "-D", "warnings"]],
}
# Steps that only need processor time: they run beside the others and yield to them.
BESIDE = ["simulate", "clippy"]
# What a step needs to have run before it.
NEEDS = {"unit": "build", "clients": "build", "simulate": "simulator"}
# What a step waits for if it runs, too. The lints would hold up the tests, since cargo commands lock the artifacts.
AFTER = {**NEEDS, "clippy": "unit"}
# How steps print the results of their own tests: cargo's test harness and run.py.
COUNTED = re.compile(r"^(?:test result: \w+\. )?(\d+) passed[;,] (\d+) failed")

printing = threading.Lock()


def say(text):
    with printing:
        print(text, flush=True)


class Step:
    """One step: its commands, its results, and how long it took."""

    def __init__(self, name, commands, priority=0):
        self.name, self.commands, self.priority = name, commands, priority
        self.passed, self.failed, self.seconds = 0, 0, 0.0
        self.process = None
        self.ended = threading.Event()

    def run(self):
        started = time.monotonic()
        for command in self.commands:
            if callable(command):
                command()
                continue
            if LIBRDKAFKA[0] in command and LIBRDKAFKA[1] in command:
                command = self.with_compiler(command)
            say(f"\n==== {self.name}: {' '.join(command)}")
            self.execute(command)
        self.seconds = time.monotonic() - started
        self.ended.set()

    def with_compiler(self, command):
        """Leaves librdkafka out where it cannot be built. That counts as a failure."""
        try:
            provision.compiler()
            return command
        except provision.Missing as error:
            say(f"NOT RUN {self.name} of millrace-bench --client librdkafka: {error}")
            self.failed += 1
            at = command.index(LIBRDKAFKA[1])
            return command[:at - 1] + command[at + 1:]

    def stop(self):
        """Ends the running command."""
        if self.process and self.process.poll() is None:
            self.process.terminate()
            self.process.wait()

    def execute(self, command):
        passed, failed = 0, 0
        try:
            self.process = subprocess.Popen(
                command, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                text=True, errors="replace", preexec_fn=lambda: os.nice(self.priority))
        except OSError as error:
            say(f"cannot run {command[0]}: {error}")
            self.failed += 1
            return
        lines = []
        try:
            for line in self.process.stdout:
                # The output of steps that run beside others is printed in one piece at their end.
                lines.append(line) if self.priority else print(line, end="", flush=True)
                if found := COUNTED.match(line):
                    passed += int(found[1])
                    failed += int(found[2])
            code = self.process.wait()
        except BaseException:
            self.stop()
            raise
        if lines:
            say(f"\n==== {self.name}: output of {' '.join(command)}\n{''.join(lines)}")
        # A command that counts nothing, or fails without saying what failed, counts as one.
        if code and not failed:
            failed = 1
        if not code and not passed:
            passed = 1
        self.passed += passed
        self.failed += failed


def options():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", action="append", default=[], metavar="NAME")
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--long", action="store_true")
    parser.add_argument("--target", choices=["millrace", "kafka"], default="millrace")
    return parser.parse_args()


def simulations_of_commit() -> list[list[str]]:
    """Simulations with seeds that no other commit has. Each prints the command that repeats it."""
    found = subprocess.run(["git", "rev-parse", "HEAD"], cwd=ROOT, capture_output=True, text=True, check=False)
    seeds = ["--seed-from", found.stdout.strip() or "no commit"]
    return [[*SIMULATE, "--runs", "12", *seeds], [*SIMULATE, "--clusters", "12", *seeds]]


def plan(arguments):
    """The steps to run, in order."""
    extra = ["--target", arguments.target] + [f"--{flag}" for flag in ("quick", "long") if getattr(arguments, flag)]
    chosen = [name for name in STEPS if name in arguments.only]
    patterns = [only for only in arguments.only if only not in STEPS]
    for pattern in patterns:
        extra += ["--only", pattern]
    if patterns and "clients" not in chosen:
        chosen.append("clients")
    if not arguments.only:
        chosen = list(STEPS)
    if arguments.target == "kafka":
        chosen = ["clients"]
    else:
        chosen += [NEEDS[name] for name in chosen if name in NEEDS]
    steps = []
    for name in sorted(set(chosen), key=list(STEPS).index):
        commands = [command if callable(command) else list(command) for command in STEPS[name]]
        if name == "clients":
            commands[0] += extra
        if arguments.long:
            commands += LONG.get(name, [])
        if name == "simulate" and arguments.long:
            commands += simulations_of_commit()
        is_beside = name in BESIDE and len(chosen) > 1
        steps.append(Step(name, commands, priority=15 if is_beside else 0))
    return steps


def run_beside(steps):
    """Runs the steps at low priority, each as soon as what it uses is built."""
    ended = {step.name: step.ended for step in steps}
    for step in steps:
        if step.priority:
            if AFTER[step.name] in ended:
                ended[AFTER[step.name]].wait()
            step.run()


def install_dependencies():
    """Installs what the client checks need while the tests are compiled. `run.py` repeats what fails, and reports it."""
    names = [name for name in provision.PARTS if name != "rdkafka"]
    return subprocess.Popen([sys.executable, str(HERE / "provision.py"), *names], stdin=subprocess.DEVNULL,
                            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def main():
    arguments = options()
    steps = plan(arguments)
    installation = None
    if not shutil.which("cargo"):
        os.environ["PATH"] += os.pathsep + str(Path.home() / ".cargo/bin")
    os.environ.setdefault("RUSTC_WRAPPER", str(HERE / "rustc-for-tests"))
    thread = threading.Thread(target=run_beside, args=[steps], daemon=True)
    thread.start()
    try:
        for step in steps:
            if step.priority:
                continue
            if step.name == "build" and not arguments.only:
                installation = install_dependencies()
            if step.name == "clients" and installation:
                installation.wait()
            step.run()
        thread.join()
    except KeyboardInterrupt:
        for step in steps:
            step.stop()
        raise
    say("\n==== summary")
    for step in steps:
        verdict = "FAIL" if step.failed else "ok  "
        say(f"{verdict} {step.name:9} {step.passed:5} passed {step.failed:3} failed {step.seconds:7.1f} s")
    passed, failed = (sum(getattr(step, kind) for step in steps) for kind in ("passed", "failed"))
    say(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
