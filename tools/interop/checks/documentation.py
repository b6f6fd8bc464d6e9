"""The commands in README.md, in docs/ and in the output of --help are accepted by the programs that they call.

A shell runs every command, but each program is replaced by a recorder of its arguments. Then the real programs parse these
arguments, without doing anything. So the documentation only mentions flags, settings, packages and files that exist.
Commands in code blocks and in --help must also have their required arguments. A sentence may name just a part of a command.
"""

import contextlib
import io
import json
import re
import runpy
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import builds
import check as checks
import cluster
import kafka_node
import provision
import run as runner
import steps
from check import FRESH, Context, Failed, check, expect
from client import run

ROOT = provision.ROOT
BUILD = Path("tools/dist/build")
OURS = ("millrace", "millrace-bench", "millrace-tools")
# Programs whose arguments are not checked, like those of Kafka's tools. Other checks run the same commands.
OTHERS = ("cat", "chown", "curl", "docker", "helm", "kubectl", "mkdir", "mkfs.ext4", "mount", "npm", "openssl", "promtool",
          "systemctl", "truncate")
# Commands that execute their last arguments, with the number of their own.
WRAPPERS = {"sudo": 0, "taskset": 2}
KAFKA_TOOLS = """
command_not_found_handle() {
  [[ $1 == kafka-* ]] || { echo "$1: command not found"; return 127; }
}
"""
RECORDER = """#!/bin/bash
printf '%s\\0' "$#" "$PWD" "$0" "$@" >> "$RECORD"
"""
BLOCK = re.compile(r"^```sh\n(.*?)^```", re.MULTILINE | re.DOTALL)
# Commands within a sentence. Names of programs alone are no commands.
INLINE = re.compile(rf"`((?:[A-Z_]+=\S+ )?(?:(?:{'|'.join(OURS)}|cargo|python3) |tools/(?:test|cluster|dist/build)\b)[^`]+)`")


def documents():
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    return sorted(page for page in pages if "node_modules" not in page.parts)


def scripts(text):
    """Returns the shell scripts of a page: its code blocks, and the commands in its sentences. Only the former are complete."""
    prose = re.sub(r"^```.*?^```", "", text, flags=re.MULTILINE | re.DOTALL)
    return [(block, True) for block in BLOCK.findall(text)] + [(" ".join(command.split()), False) for command in INLINE.findall(prose)]


class Checkout:
    """A copy of the files that documented commands refer to, in which every program only records its arguments."""

    def __init__(self, work):
        self.path, self.record = work / "checkout", work / "record"
        shutil.copytree(ROOT / "docs", self.path / "docs", ignore=shutil.ignore_patterns("node_modules"))
        shutil.copy(kafka_node.HERE / "kafka-4.3-server.properties", self.path / "server.properties")
        programs = [Path("bin") / name for name in (*OURS, *OTHERS, *WRAPPERS, "cargo", "cp", "node", "python3")]
        programs += [Path("target/release") / name for name in OURS] + [Path("tools/test"), Path(".ci/run"), Path("tools/cluster"), BUILD]
        for program in programs:
            file = self.path / program
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(RECORDER)
            file.chmod(0o755)

    def commands(self, script):
        """Runs a script. Returns the working directory, the program and the arguments of each command."""
        self.record.write_text("")
        environment = {"PATH": str(self.path / "bin"), "RECORD": str(self.record), "USER": "user", "HOME": str(self.path)}
        done = subprocess.run(["/bin/bash", "-euc", f"{KAFKA_TOOLS}{script}\nwait"], cwd=self.path, env=environment, text=True,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=60)
        expect(done.returncode == 0, done.stdout.strip())
        fields = iter(self.record.read_text().split("\0")[:-1])
        for count in fields:
            directory, program = Path(next(fields)), Path(next(fields))
            yield directory, program.name, [next(fields) for _ in range(int(count))]


class Programs:
    """Lets the real programs parse arguments."""

    def __init__(self, broker):
        self.binary = {name: broker.with_name(name) for name in OURS}
        metadata, _ = run(["cargo", "metadata", "--no-deps", "--offline", "--format-version", "1", "--manifest-path",
                           ROOT / "Cargo.toml"])
        self.packages = json.loads(metadata)["packages"]

    def accept(self, directory, program, arguments, is_complete):
        """Raises `Failed` if the program would not accept the arguments."""
        if program in WRAPPERS:
            program, *arguments = arguments[WRAPPERS[program]:]
            program = Path(program).name
        if program in OURS:
            self.accept_ours(directory, program, arguments, is_complete)
        elif program == "cargo":
            self.accept_cargo(directory, arguments, is_complete)
        elif program in ("test", "run"):
            accept_steps(arguments)
        elif program == "cluster":
            parse(cluster.options, ["tools/cluster", *arguments])
        elif program == BUILD.name:
            sys.path.append(str(ROOT / BUILD.parent))
            parse(runpy.run_path(str(ROOT / BUILD))["options"], [str(BUILD), *arguments])
        elif program == "python3":
            expect((ROOT / arguments[0]).is_file(), f"{arguments[0]} does not exist")
            if arguments[0] == "tools/interop/run.py":
                accept_patterns(parse(runner.options, arguments), [])
        elif program == "cp":
            source, copy = arguments
            expect((ROOT / source).is_file(), f"{source} does not exist")
            shutil.copy(ROOT / source, directory / Path(copy).name)
        elif program == "node":
            expect((directory / arguments[0]).is_file(), f"{arguments[0]} does not exist")

    def accept_ours(self, directory, program, arguments, is_complete):
        if program == "millrace":
            self.accept_settings(directory, arguments)
            return
        if arguments[:1] == ["scenario"]:
            # Only what follows another flag is parsed by the command that the scenario runs.
            arguments = [*arguments, "--seed", "1"]
        # The arguments before `--help` are parsed first, but the parser does not look for missing ones.
        text, _ = run([self.binary[program], *arguments, "--help"], cwd=directory)
        if is_complete and not {"--help", "-h", "--version"} & set(arguments):
            expect_usage(text, arguments)
            if program == "millrace-tools":
                self.accept_client(directory, arguments, text)
        for flag, setting in zip(arguments, arguments[1:]):
            if flag == "--millrace-override":
                self.accept_settings(directory, ["--override", setting])

    def accept_client(self, directory: Path, arguments: list[str], text: str) -> None:
        """Runs a command that needs a cluster until it misses its client settings. By then it has validated its flags."""
        tools, flag = self.binary["millrace-tools"], "--command-config"
        if flag in options_of(text):
            position = len(arguments)
        elif flag in options_of(run([tools, arguments[0], "--help"])[0]):
            position = 1
        else:
            return
        words = arguments if flag in arguments else [*arguments[:position], flag, "", *arguments[position:]]
        words = [part for word in words for part in (word.split("=", 1) if word.startswith("--bootstrap-") else [word])]
        # Whatever the command does, it must not reach the addresses in the manual.
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{closed.getsockname()[1]}"
            values = {flag: "absent.properties", "--bootstrap-server": address, "--bootstrap-controller": address}
            words = [values.get(before, word) for before, word in zip(["", *words], words)]
            output = "".join(run([tools, *words], cwd=directory, code=None))
        expect("No such file" in output, output.strip())

    def accept_settings(self, directory, arguments):
        arguments = [argument for argument in arguments if argument != "--print-config"]
        done = subprocess.run([self.binary["millrace"], *arguments, "--print-config"], cwd=directory, text=True, timeout=60,
                              stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
        expect(done.returncode == 0 and "unknown setting" not in done.stderr, done.stderr.strip())

    def accept_cargo(self, directory, arguments, is_complete):
        after = arguments.index("--") if "--" in arguments else len(arguments)
        own, passed = arguments[:after], arguments[after + 1:]
        run(["cargo", *own, "-h"])
        chosen = dict(zip(own, own[1:]))
        targets = {(kind, target["name"]) for package in self.packages for target in package["targets"]
                   for kind in target["kind"]}
        for flag in ("bin", "test"):
            name = chosen.get(f"--{flag}")
            expect(name is None or (flag, name) in targets, f"there is no {flag} target {name}")
        package = chosen.get("-p")
        known = {each["name"]: each["features"] for each in self.packages}
        expect(package is None or package in known, f"there is no package {package}")
        feature = chosen.get("--features")
        expect(feature is None or feature in known[package], f"{package} has no feature {feature}")
        if own[0] == "run":
            if package == "millrace-simulator":
                # Only `tools/test` builds it.
                if builds.SIMULATOR.exists():
                    run([builds.SIMULATOR, *passed, "--help"])
            else:
                self.accept_ours(directory, chosen["--bin"], passed, is_complete)


def options_of(text: str) -> dict[str, bool]:
    """Returns the flags in the output of `--help`, and whether each takes a value."""
    found = re.findall(r"^  (?:(-\w), |    )(--[\w.-]+)( \[?<)?", text, re.MULTILINE)
    return {flag: bool(value) for *flags, value in found for flag in flags if flag}


def expect_usage(text: str, arguments: list[str]) -> None:
    """Expects the flags, operands and subcommands that the usage line in the output of `--help` requires."""
    usage = re.search(r"^Usage: \S+ (.*)", text, re.MULTILINE)[1]
    required = re.sub(r"\[.*?]\.*", "", re.sub(r"(--[\w.-]+) <[A-Z].*?>", r"\1", usage)).split()
    takes_value, given = options_of(text), {word.split("=")[0] for word in arguments}
    operands = [word for before, word in zip(["", *arguments], arguments) if not word.startswith("--") and not takes_value.get(before)]
    missing = [item for item in required if "--" in item and given.isdisjoint(re.findall(r"--[\w-]+", item))]
    missing += [item for item in required if "--" not in item][len(operands):]
    expect(not missing, f"required arguments are missing: {' '.join(missing)}")


def parse(options, arguments):
    """Lets a script of tools/interop parse its command line."""
    sys.argv = list(arguments)
    output = io.StringIO()
    try:
        with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
            return options()
    except SystemExit as ended:
        expect(ended.code == 0, output.getvalue().strip())
        return None


def accept_steps(arguments):
    accept_patterns(parse(steps.options, ["tools/test", *arguments]), steps.STEPS)


def accept_patterns(options, names):
    for pattern in options.only if options else []:
        found = pattern in names or any(re.search(pattern, each.name) for each in checks.CHECKS)
        expect(found, f"--only {pattern} selects nothing")


def examples(binary, *subcommand):
    """Yields the commands in the output of `--help`, also in that of subcommands, with the command line that prints it."""
    text, _ = run([binary, *subcommand, "--help"])
    without_usage = re.sub(r"^Usage:.*\n(?: .*\n)*", "", text, flags=re.MULTILINE)
    for example in re.findall(rf"^ +({binary.name}\b.*)$", without_usage, re.MULTILINE):
        yield " ".join([binary.name, *subcommand, "--help"]), example, True
    listed = re.search(r"^Commands:\n((?:  .*\n)+)", text, re.MULTILINE)
    for name in re.findall(r"^  (\S+)", listed[1], re.MULTILINE) if listed else []:
        if name != "help":
            yield from examples(binary, *subcommand, name)


@check("documented commands are accepted", stage=FRESH, targets=("millrace",), seconds=180)
def documented_commands(context):
    checkout, programs = Checkout(context.work), Programs(context.target.binary)
    found = [(page.relative_to(ROOT), *script) for page in documents() for script in scripts(page.read_text())]
    for binary in programs.binary.values():
        found += examples(binary)
    errors, count = [], 0
    for source, script, is_complete in found:
        try:
            for command in checkout.commands(script):
                programs.accept(*command, is_complete)
                count += 1
        except Failed as error:
            errors.append(f"{source}: {script.strip()}\n  {error}")
    expect(not errors, "\n".join(errors))
    # Fewer commands mean that some are no longer recognized.
    expect(count > 50, f"found only {count} commands")
    context.note(f"{count} commands")


@check("self-test: documented commands with a missing or conflicting argument are detected", stage=FRESH, targets=("millrace",))
def incomplete_commands(context: Context) -> None:
    context.work.mkdir(parents=True)
    programs = Programs(context.target.binary)

    def is_accepted(line: str) -> bool:
        program, *arguments = line.split()
        with contextlib.suppress(Failed):
            programs.accept(context.work, program, arguments, is_complete=True)
            return True
        return False

    topics = "millrace-tools topics --bootstrap-server localhost:9092"
    for line, right, wrong in [(topics, "--list", ""), (topics, "--list", "--list --describe"), (f"{topics} --create", "--topic t", ""),
                               ("millrace-tools consumer-groups --list", "--bootstrap-server localhost:9092", ""),
                               ("millrace-tools backup data", "--to copy", ""), ("millrace-tools backup --to copy", "data", ""),
                               ("millrace-tools compare one", "two", ""), ("millrace-bench report", "result.json", "")]:
        expect(is_accepted(f"{line} {right}"), f"refused: {line} {right}")
        expect(not is_accepted(f"{line} {wrong}"), f"accepted: {line} {wrong}")
