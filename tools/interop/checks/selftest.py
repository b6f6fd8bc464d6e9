"""Tests of the suite itself: its own verification must detect errors."""

import ast
import contextlib
import io
import sys
from pathlib import Path

import injected_faults
import steps
import suites
from check import CHECKS, FRESH, STOPPED, Check, Context, Failed, check, expect
from .files import dump_segments, shared_files
from .expected_state import ExpectedState, value

SUITE = Path(__file__).parent.parent


def module_attributes(tree):
    """Yields (line, module, attribute) for each use of another module of the suite."""
    known = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            known |= {alias.asname or alias.name: alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.level == 1 and node.module is None:
            known |= {alias.asname or alias.name: f"checks.{alias.name}" for alias in node.names}
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in known:
            module = sys.modules.get(known[node.value.id])
            if module is not None and Path(getattr(module, "__file__", None) or "/").is_relative_to(SUITE):
                yield node.lineno, module, node.attr


@check("self-test: attributes used across modules exist", stage=FRESH)
def names(context):
    uses = [(file.relative_to(SUITE), *use) for file in sorted(SUITE.glob("**/*.py"))
            for use in module_attributes(ast.parse(file.read_text()))]
    expect(len(uses) > 200, f"found only {len(uses)} uses")
    context.note(f"{len(uses)} uses")
    missing = [f"{file}:{line}: {module.__name__}.{name}" for file, line, module, name in uses
               if not hasattr(module, name)]
    expect(not missing, f"missing attributes: {missing}")


@check("self-test: a step runs after failed tests, but not after a failed build", stage=FRESH)
def failed_build(context: Context) -> None:
    for tests in (0, 1):
        step = steps.Step("later", [["true"]], builders=[steps.Step("earlier", [], failed=1, tests=tests)])
        with contextlib.redirect_stdout(io.StringIO()):
            step.run()
        expect((step.passed, step.failed) == (tests, 1 - tests), step.verdict())


@check("self-test: each check, step, simulation and injected fault is in exactly one part of --long", stage=FRESH)
def parts(context: Context) -> None:
    problems = suites.problems(CHECKS)
    expect(not problems, "tools/interop/suites.py: " + "; ".join(problems))
    for name in ("in no part", "packages: cargo package in two parts on x86_64"):
        expect(suites.problems([*CHECKS, Check(name, parts, long=True)]), f"not detected: {name}")
    table = steps.long_parts()
    missing = set(steps.STEPS).difference(*table.values(), ["provision", "build", "programs"])
    expect(not missing, f"no part has the steps {missing}")
    commands = [tuple(command) for part in table.values() for step in part.values() for command in step]
    expect(len(commands) == len(set(commands)), "a command is in two parts")
    faults = [f"{number:02}" for number in range(73)]
    numbers = [int(command[2]) for command in commands if command[1].endswith("injected_faults.py")]
    injected = sorted(fault for number in numbers for fault in injected_faults.part(faults, number))
    expect(injected == faults, f"the parts inject {injected}")
    page = (SUITE / "../../docs/internals/testing.md").read_text()
    unlisted = [name for name in table if f"`{name}`" not in page]
    expect(not unlisted, f"testing.md does not list the parts {unlisted}")


@check("self-test: lost, duplicate, moved, reordered, corrupt and unsent records are detected", stage=FRESH)
def expected_state(context):
    def problems(offsets_and_numbers, suffix=b"", acked=(0, 1, 2), consumed=None):
        expected = ExpectedState(1)
        expected.sent[0] = 3
        expected.acked[0] = {number: number for number in acked}
        expected.consumed[0] = consumed or {}
        records = [(offset, value(0, number, b"pad" * 9) + suffix) for offset, number in offsets_and_numbers]
        expected.verify(0, records)
        return " ".join(expected.problems)

    good = [(0, 0), (1, 1), (2, 2)]
    expect(problems(good) == "", f"problems in a correct topic: {problems(good)}")
    cases = {"lost": problems(good[:2]), "duplicate": problems(good + [(3, 2)]),
             "moved": problems([(0, 0), (2, 1), (3, 2)]), "out of order": problems([(0, 0), (1, 2), (2, 1)]),
             "corrupt": problems(good, suffix=b"x"), "phantom": problems(good + [(3, 3)]),
             "changed": problems(good, consumed={1: 2})}
    for problem, found in cases.items():
        expect(problem in found, f"not detected: {problem}; found: {found}")


@check("self-test: a flipped bit and a tail of zeros are detected with kafka-dump-log", needs=("jars",),
       stage=STOPPED)
def dumping(context):
    # The smallest segment is copied whole, because a truncated one would be invalid as well.
    source = min((file for file in shared_files(context) if file.stat().st_size > 200),
                 key=lambda file: file.stat().st_size)
    content = source.read_bytes()
    variants = {"valid": content, "tail": content + bytes(4096),
                "flipped": content[:-9] + bytes([content[-9] ^ 1]) + content[-8:]}
    for name, data in variants.items():
        directory = context.work / name / "topic-0"
        directory.mkdir(parents=True)
        (directory / "00000000000000000000.log").write_bytes(data)
        try:
            dump_segments(context.work / name)
            found = False
        except Failed:
            found = True
        expect(found == (name != "valid"), f"{name}: problem detected: {found}")
