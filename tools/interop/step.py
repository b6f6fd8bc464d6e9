"""Runs the commands of one step of `tools/test`, and counts their results."""

import os
import re
import subprocess
import threading
import time
from dataclasses import dataclass, field

from provision import ROOT

# How steps print the results of their own tests: cargo's test harness and run.py.
COUNTED = re.compile(r"^(?:test result: \w+\. )?(\d+) passed[;,] (\d+) failed(?:[;,] (\d+) (?:ignored|skipped)( \(.*\))?)?")

printing = threading.Lock()


def say(text: str) -> None:
    with printing:
        print(text, flush=True)


@dataclass
class Step:
    name: str
    commands: list[list[str]]
    # The output of a step that runs beside others is printed in one piece, at the end of each command.
    is_beside: bool = False
    niceness: int = 0
    # If one of these steps does not compile, this one would bury the compiler's message, or test older programs.
    builders: list["Step"] = field(default_factory=list)
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    skip_reasons: str = ""
    # The tests that have run, as opposed to commands that count as one.
    tests: int = 0
    seconds: float = 0
    processor_seconds: float = 0
    process: subprocess.Popen[str] | None = None
    # Set when the step no longer holds Cargo's lock.
    compiled: threading.Event = field(default_factory=threading.Event)
    ended: threading.Event = field(default_factory=threading.Event)

    def run(self) -> None:
        started = time.monotonic()
        if any(step.failed and not step.tests for step in self.builders):
            say(f"\n==== {self.name}: not run, because the build has failed")
            self.commands, self.failed = [], 1
        for command in self.commands:
            say(f"\n==== {self.name}: {' '.join(command)}")
            self.execute(command)
        self.seconds = time.monotonic() - started
        say(self.verdict())
        self.compiled.set()
        self.ended.set()

    def verdict(self) -> str:
        return (f"{'FAIL' if self.failed else 'ok  '} {self.name:9} {self.passed:5} passed {self.failed:3} failed {self.skipped:3} skipped"
                f" {self.seconds:7.1f} s {self.processor_seconds:7.1f} s of processor time")

    def stop(self) -> None:
        """Ends the running command."""
        if self.process and self.process.poll() is None:
            self.process.terminate()
            self.process.wait()

    def execute(self, command: list[str]) -> None:
        passed, failed, has_counts = 0, 0, False
        try:
            self.process = subprocess.Popen(["nice", "-n", str(self.niceness), *command], cwd=ROOT, stdin=subprocess.DEVNULL,
                                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace")
        except OSError as error:
            say(f"cannot run {command[0]}: {error}")
            self.failed += 1
            return
        lines = []
        try:
            for line in self.process.stdout:
                lines.append(line) if self.is_beside else print(line, end="", flush=True)
                if line.lstrip().startswith("Running "):
                    self.compiled.set()
                if found := COUNTED.match(line):
                    has_counts = True
                    passed += int(found[1])
                    failed += int(found[2])
                    self.skipped += int(found[3] or 0)
                    self.skip_reasons += found[4] or ""
            _, status, usage = os.wait4(self.process.pid, 0)
        except BaseException:
            self.stop()
            raise
        self.process.returncode = code = os.waitstatus_to_exitcode(status)
        self.processor_seconds += usage.ru_utime + usage.ru_stime
        if lines:
            say(f"\n==== {self.name}: output of {' '.join(command)}\n{''.join(lines)}")
        self.tests += passed + failed
        if has_counts and not passed + failed:
            say(f"{self.name}: no test has run")
            code = 1
        # A command that counts nothing, or fails without saying what failed, counts as one.
        self.passed += passed or int(not code)
        self.failed += failed or int(bool(code))
