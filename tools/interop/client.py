"""Runs client programs and returns their output."""

import re
import shlex
import subprocess

import kafka_node
import provision
from check import Failed, expect

# JVM options that minimize the startup time of short-lived tools.
SMALL_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m",
             f"-Dlog4j2.configurationFile={kafka_node.HERE / 'log4j2.properties'}"]


def run(command, stdin=None, seconds=40, code=0, env=None, cwd=None):
    """Runs a program. Returns its stdout and stderr. `code` is the expected exit code, or None for any."""
    command = [str(part) for part in command]
    shown = shlex.join(command if command[0] != "java" else ["java", *_after_classpath(command)])
    try:
        input_options = {"stdin": subprocess.DEVNULL} if stdin is None else {"input": stdin}
        done = subprocess.run(command, **input_options, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                              timeout=seconds, errors="replace", env=env, cwd=cwd)
    except subprocess.TimeoutExpired as error:
        raise Failed(f"`{shown}` did not exit within {seconds} s; stdout: {_end(error.stdout)}; "
                     f"stderr: {_end(error.stderr)}") from None
    expect(code is None or done.returncode == code,
           f"`{shown}` exited with {done.returncode}; stdout: {_end(done.stdout)}; "
           f"stderr: {_end(done.stderr)}")
    return done.stdout, done.stderr


def _after_classpath(command):
    return command[command.index("-cp") + 2:]


def _end(text):
    if isinstance(text, bytes):
        text = text.decode(errors="replace")
    return (text or "(nothing)").strip()[-1500:]


def tool(main, *arguments, options=SMALL_JVM, jars=provision.JARS, seconds=100, **run_options):
    """Runs one of Kafka's tools by its main class. Returns its stdout. Beside many brokers, it may get less than a tenth of a core."""
    out, _ = run(kafka_node.java(main, *arguments, options=options, jars=jars), seconds=seconds, **run_options)
    return out


def tools(commands, seconds=110, jars=provision.JARS):
    """Runs several of Kafka's tools in one JVM. A command is a main class with its arguments. Returns the exit code and the
    output of each, without stack traces."""
    lines = "".join("\t".join(map(str, command)) + "\n" for command in commands)
    out, _ = run(kafka_node.java("KafkaTools", options=SMALL_JVM, jars=jars), stdin=lines, seconds=seconds)
    results, text = [], ""
    for line in out.splitlines():
        # The output of a tool may lack its last line break.
        if end := re.fullmatch(r"(.*)\0(-?\d+)", line):
            results.append((int(end[2]), text + end[1]))
            text = ""
        elif line.strip() and not line.startswith(("\tat ", "Caused by: ", "\t... ")):
            text += line.rstrip() + "\n"
    expect(len(results) == len(commands), f"{len(results)} of {len(commands)} tools finished; output: {_end(out)}")
    return results
