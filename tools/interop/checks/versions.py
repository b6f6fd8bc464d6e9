"""Every program and package names the same version and commit."""

import json
import os
import re
import shutil
import tarfile
import tomllib

import kafka_node
from check import FRESH, check, expect
from client import run
from provision import ROOT

from .monitoring import probe
from .packages import PROGRAMS, only_file, package_programs_under_test

ONLY = {"stage": FRESH, "targets": ("millrace",)}
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]


def commit_of(program):
    text, _ = run([program, "--version"])
    found = re.fullmatch(rf"{program.name} {re.escape(VERSION)} \((\S+)\)\n", text)
    expect(found, f"{program.name} --version prints {text!r}")
    return found[1]


def member(archive, pattern):
    with tarfile.open(archive) as opened:
        return next(opened.extractfile(each).read().decode() for each in opened if re.search(pattern, each.name))


@check("version: the programs, the first log line and the metrics name the version and the commit", **ONLY)
def programs(context):
    commits = {commit_of(context.target.binary.with_name(name)) for name in PROGRAMS}
    expect(len(commits) == 1, f"the programs have the commits {commits}")
    commit, admin_port = commits.pop(), kafka_node.free_port()
    with context.fresh({"millrace.admin.listener": f"127.0.0.1:{admin_port}"}) as broker:
        first = broker.log.read_text().splitlines()[0]
        expect(f"millrace {VERSION} ({commit})" in first, f"the first log line is {first}")
        _, metrics = probe(admin_port, "/metrics")
        expect(f'millrace_build_info{{version="{VERSION}",commit="{commit}"}} 1' in metrics, str(re.findall(".*build_info.*", metrics)))


@check("version: the packages, the image and the chart name the version and the commit", needs=("helm", "overlay"), seconds=240, **ONLY)
def packages(context):
    commit = commit_of(context.target.binary)
    os.environ["MILLRACE_COMMIT"] = "not-that-of-the-programs"
    output = package_programs_under_test(context, "tarball", "deb", "image", "chart")
    text = member(only_file(output, f"millrace-{VERSION}-linux-*.tar.gz"), "/VERSION$")
    expect(text == f"millrace {VERSION} ({commit})\n", f"the tarball has {text}")
    text, _ = run(["dpkg-deb", "--field", only_file(output, "*.deb")])
    expect(f"Version: {VERSION}\n" in text and f"commit {commit}." in text, f"the Debian package has {text}")
    image = only_file(output, f"millrace-{VERSION}-image-*.tar")
    labels = json.loads(member(image, json.loads(member(image, "^manifest.json$"))[0]["Config"]))["config"]["Labels"]
    found = [labels.get(f"org.opencontainers.image.{name}") for name in ("version", "revision")]
    expect(found == [VERSION, commit], f"the image has {labels}")
    text = member(only_file(output, "*-chart.tgz"), "/Chart.yaml$").replace('"', "")
    expect(f"appVersion: {VERSION}\n" in text and f"revision: {commit}\n" in text, f"the chart has {text}")
    # Users also install the chart from the checkout.
    text = (ROOT / "tools/dist/chart/Chart.yaml").read_text()
    expect(f'\nversion: {VERSION}\nappVersion: "{VERSION}"\n' in text, f"Chart.yaml has {text}")


@check("version: a build finds its commit after each change of the history, and never that of another repository", **ONLY)
def commit_of_a_build(context):
    crate = context.work / "version"
    shutil.copytree(ROOT / "server/version", crate)
    (crate / "Cargo.toml").write_text('[package]\nname = "version"\nversion = "1.0.0"\nedition = "2024"\n[workspace]\n')
    (crate / "src/main.rs").write_text('fn main() { print!("{}", version::COMMIT); }')

    def expect_commit(wanted, code=0, **variables):
        environment = {name: value for name, value in os.environ.items() if not name.startswith(("MILLRACE_", "CARGO_TARGET", "CARGO_BUILD"))}
        found, errors = run(["cargo", "run", "--quiet"], cwd=crate, env=environment | variables, code=code)
        expect(wanted in errors if code else found == wanted, f"the commit is {found!r} instead of {wanted}: {errors}")

    def git(*arguments):
        return run(["git", "-c", "user.name=check", "-c", "user.email=", "-c", "commit.gpgsign=false", *arguments], cwd=crate)[0]

    # The directory is inside of the checkout, which does not track it.
    expect_commit("unknown")
    expect_commit("given", MILLRACE_COMMIT="given")
    expect_commit("use only letters", code=101, MILLRACE_COMMIT='a"b')
    git("init", "--quiet")
    git("add", "build.rs")
    for change in (("commit", "-m", "first"), ("commit", "--allow-empty", "-m", "second"), ("checkout", "HEAD~")):
        git(*change)
        expect_commit(git("rev-parse", "HEAD")[:8])
