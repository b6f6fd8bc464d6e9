"""The packages of `tools/dist/build` and Cargo's, installed outside the checkout.

The quick checks package the programs under test. The long ones compile what a user gets. The image and the chart have checks of their own.
"""

import functools
import gzip
import json
import os
import platform
import posixpath
import re
import shutil
import tarfile
import tempfile
from pathlib import Path

import builds
import provision
import request_costs
from check import FRESH, Context, check, expect
from client import run
from overlay_system import OverlaySystem
from provision import CACHE, ROOT

import target as targets

ONLY = {"stage": FRESH, "targets": ("millrace",)}
BUILD = ROOT / "tools" / "dist" / "build"
PROGRAMS = ("millrace", "millrace-bench", "millrace-tools")
HOST = platform.machine()
# On x86-64. Each training gives other counts, but a broker without one needs more.
TRAINED_INSTRUCTIONS = {"produce": 21_000, "fetch": 12_200}
DEBIAN_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
HOURS = 3600
COMPLETE = """source "$0"; COMP_WORDS=(millrace-tools topics --replicat) COMP_CWORD=2
$(complete -p millrace-tools | awk '{print $(NF - 1)}') millrace-tools --replicat topics; echo "${COMPREPLY[@]}"
"""
# `tools/test` trades speed of the programs for that of their build.
USER_ENVIRONMENT = builds.user_environment()
# For unoptimized builds that are used once.
QUICK_BUILD = USER_ENVIRONMENT | {"CARGO_INCREMENTAL": "0", "CARGO_PROFILE_DEV_DEBUG": "false"}


def package_programs_under_test(context, *kinds):
    output = context.work / "dist"
    run([BUILD, "--fast", "--binaries", context.target.binary.parent, "--output", output, *(f"--only={kind}" for kind in kinds)], seconds=600)
    return output


def only_file(directory, pattern):
    found = list(directory.glob(pattern))
    expect(len(found) == 1, f"{pattern} in {directory} matches {found}")
    return found[0]


def expect_checksums(directory):
    listed, _ = run(["env", "-C", directory, "LC_ALL=C", "sha256sum", "--check", "SHA256SUMS"])
    packages = [f"{path.name}: OK" for path in sorted(directory.iterdir()) if path.name != "SHA256SUMS"]
    expect(listed.splitlines() == packages, f"SHA256SUMS has {listed}, and the directory {packages}")


def unpack(tarball, directory):
    run(["tar", "-xf", tarball, "-C", directory, "--strip-components=1"])
    return Path(directory)


def installed_broker(context, prefix, launcher=()):
    broker = context.fresh({**targets.TEST_SETTINGS, "millrace.admin.listener": ""})
    broker.binary, broker.prefix = prefix / "bin" / "millrace", ["env", "-C", prefix, *launcher]
    return broker


def produce(bootstrap):
    run(["kcat", "-b", bootstrap, "-m", "30", "-P", "-t", "packaged"], stdin="a record\n")


def expect_record(bootstrap):
    read, _ = run(["kcat", "-b", bootstrap, "-m", "30", "-C", "-e", "-q", "-t", "packaged"])
    expect(read == "a record\n", f"read {read!r}")


def expect_working_prefix(context, prefix, launcher=()):
    for name in PROGRAMS:
        version, _ = run([*launcher, prefix / "bin" / name, "--version"])
        expect(version.startswith(f"{name} ") and "(unknown)" not in version, f"{name} --version prints {version}")
    with installed_broker(context, prefix, launcher) as broker:
        produce(broker.bootstrap)
        expect_record(broker.bootstrap)
        if (prefix / "lib").exists():
            topics, _ = run([*launcher, prefix / "lib/millrace/bin/kafka-topics.sh", "--bootstrap-server", broker.bootstrap, "--list"])
            expect("packaged" in topics.split(), f"kafka-topics.sh lists {topics}")


@check("packages: the tarball works outside the checkout, and all packages have checksums", needs=("kcat", "helm"), seconds=240, **ONLY)
def tarball(context):
    output = package_programs_under_test(context, "tarball", "image", "chart")
    expect_checksums(output)
    for pattern, member in ((f"millrace-*-image-{HOST}.tar", "oci-layout"), ("millrace-*-chart.tgz", "millrace/Chart.yaml")):
        with tarfile.open(only_file(output, pattern)) as archive:
            expect(member in map(posixpath.normpath, archive.getnames()), f"{pattern} has no {member}")
    with tempfile.TemporaryDirectory() as directory:
        prefix = unpack(only_file(output, f"millrace-*-linux-{HOST}.tar.gz"), directory)
        expect(sorted(os.listdir(prefix / "bin")) == list(PROGRAMS), f"bin/ has {os.listdir(prefix / 'bin')}")
        expect((prefix / "lib/millrace/bin/kafka-topics.sh").exists(), "kafka-topics.sh is missing")
        page = gzip.decompress((prefix / "share/man/man1/millrace-tools-topics.1.gz").read_bytes()).decode()
        expect("replication\\-factor" in page, f"the manual page lacks a flag: {page}")
        completed, _ = run(["bash", "-c", COMPLETE, prefix / "share/bash-completion/completions/millrace-tools"])
        expect(completed == "--replication-factor\n", f"bash completes {completed!r}")
        licenses = (prefix / "share/doc/millrace/THIRD-PARTY-LICENSES").read_text()
        expect("Meta Platforms" in licenses, "the license of the C library zstd is missing")
        expect("==== preact ====" in licenses, "the licenses of the console's libraries are missing")
        expect_working_prefix(context, prefix)


@check("packages: programs that are missing or are no programs are refused", **ONLY)
def bad_programs(context):
    programs, output = context.work / "programs", context.work / "dist"
    programs.mkdir(parents=True)
    for wanted in ("millrace does not exist", "millrace is not a Linux program"):
        _, errors = run([BUILD, "--binaries", programs, "--output", output, "--only", "tarball"], code=1)
        expect(wanted in errors and errors.count("\n") == 1, errors)
        expect(not os.listdir(output), f"the output has {os.listdir(output)}")
        (programs / "millrace").write_text("#!/bin/sh\n")


class Service(targets.Millrace):
    """The broker as the installed unit starts it."""

    def __init__(self, context, system):
        super().__init__(context.work, "service")
        self.port, self.system = 9092, system

    def command(self):
        lines = self.system.path("/lib/systemd/system/millrace.service").read_text().splitlines()
        unit = dict(line.split("=", 1) for line in lines if "=" in line and not line.startswith("#"))
        return self.system.command("env", "-C", unit["WorkingDirectory"], "setpriv", "--reuid", unit["User"], "--regid", unit["User"],
                                   "--init-groups", "--no-new-privs", "--pdeathsig", "KILL", *unit["ExecStart"].split())


def expect_working_debian_package(context, package):
    system = OverlaySystem(context.work / "system")
    shutil.copy(package, system.path("/run/millrace.deb"))
    configuration = system.path("/etc/millrace/server.properties")

    def dpkg(*arguments, service_calls):
        system.run("dpkg", "--force-unsafe-io", "--no-triggers", *arguments, seconds=120)
        calls = [call for call in system.take_systemctl_calls() if "daemon-reload" not in call]
        expect(calls == service_calls, f"dpkg {arguments[0]} called systemctl with {calls}")

    dpkg("--install", "/run/millrace.deb", service_calls=[])
    owner = system.run("stat", "--format=%U %G %a", "/var/lib/millrace")
    expect(owner == "millrace millrace 750\n", f"/var/lib/millrace has {owner}")
    commands = [path for path in system.run("dpkg", "--listfiles", "millrace").split() if path.startswith("/usr/bin/")]
    expect(commands == [f"/usr/bin/{name}" for name in PROGRAMS], f"the package has the commands {commands}")
    with Service(context, system) as service:
        produce(service.bootstrap)
        topics = system.run("/usr/lib/millrace/bin/kafka-topics.sh", "--bootstrap-server", "localhost:9092", "--list")
        expect("packaged" in topics.split(), f"kafka-topics.sh lists {topics}")

    edited = configuration.read_text() + "num.partitions=3\n"
    configuration.write_text(edited)
    dpkg("--install", "/run/millrace.deb", service_calls=["try-restart millrace.service"])
    dpkg("--remove", "millrace", service_calls=["stop millrace.service"])
    expect(not system.path("/usr/bin/millrace").exists(), "the program was not removed")
    expect(configuration.read_text() == edited, "the edited configuration was not kept")
    dpkg("--purge", "millrace", service_calls=[])
    expect(not configuration.exists(), "the configuration was not purged")

    dpkg("--install", "/run/millrace.deb", service_calls=[])
    with Service(context, system) as service:
        expect_record(service.bootstrap)


@check("packages: the Debian package keeps its data when it is upgraded, removed and purged", needs=("kcat", "overlay"), seconds=240, **ONLY)
def debian(context):
    expect_working_debian_package(context, only_file(package_programs_under_test(context, "deb"), "*.deb"))


def cargo_package(context, *flags, seconds):
    run(["cargo", "package", "--manifest-path", ROOT / "Cargo.toml", "--workspace", "--exclude", "millrace-released-api", "--allow-dirty",
         "--target-dir", context.work, *flags], seconds=seconds, env=QUICK_BUILD)
    return list((context.work / "package").glob("*.crate"))


@check("packages: each crate contains the files that its code includes", seconds=120, **ONLY)
def crates(context):
    found = cargo_package(context, "--no-verify", "--offline", seconds=110)
    included = 0
    for crate in found:
        with tarfile.open(crate) as archive:
            files = {member.name: archive.extractfile(member).read() for member in archive if member.isfile()}
        if crate.name.startswith("millrace-console-"):
            packaged = {name.split("/", 1)[1] for name in files if "/assets/" in name or "/web/" in name}
            assets = {f"assets/{file.name}" for file in (ROOT / "server/console/assets").iterdir()}
            expect(packaged == assets, f"the console's crate has {sorted(packaged)[:20]}")
        for name in (name for name in files if name.endswith(".rs")):
            for path in re.findall(r'(?:include_(?:str|bytes)!\(|#\[path = )\s*"([^"]+)"', files[name].decode()):
                expect(posixpath.normpath(posixpath.join(posixpath.dirname(name), path)) in files, f"{name} includes {path}")
                included += 1
    expect(len(found) >= 5 and included > 10, f"found only {len(found)} crates with {included} included files")


@check("packages: cargo package verifies each crate", long=True, seconds=HOURS, **ONLY)
def verified_crates(context):
    expect(len(cargo_package(context, seconds=HOURS)) >= 5, "crates are missing")


@check("packages: an installed millrace-bench starts clusters", needs=("jars",), long=True, seconds=600, **ONLY)
def bench_clusters(context):
    provision.package("mvn", "maven")
    with tempfile.TemporaryDirectory() as directory:
        prefix = unpack(only_file(package_programs_under_test(context, "tarball"), "*.tar.gz"), directory)
        for kind in ("millrace", "kafka"):
            run(["env", "-C", prefix, prefix / "bin/millrace-bench", "run", f"--{kind}", "--cluster", "2", "--replication-factor", "2",
                 "--partitions", "2", "--kafka-cache", CACHE / "bench-kafka", "--rate", "100", "--warmup", "1s", "--duration", "2s",
                 "--out", kind], seconds=280)
            measured = json.loads((prefix / kind / "result.json").read_text())["target"]
            expect((measured["kind"], measured["brokers"]) == (kind, 2), f"the target was {measured}")
            expect(not (prefix / "millrace-bench-data").exists(), f"the data of {kind} was not removed")


def oldest_glibc(architecture):
    """Returns the command that runs a program with glibc 2.28, and with QEMU if it is for another architecture."""
    directory = CACHE / f"glibc-{architecture}"
    package = f"sysroot_linux-{architecture.replace('x86_64', '64')}=2.28"
    provision.once(directory, package, lambda: provision.conda(directory, package))
    root = directory / f"{architecture}-conda-linux-gnu" / "sysroot"
    if architecture == HOST:
        return [only_file(root, "lib64/ld-linux-*"), "--library-path", root / "lib64"]
    provision.package(f"qemu-{architecture}", "qemu-user")
    return [f"qemu-{architecture}", "-L", root]


def expect_trained(context: Context, program: Path) -> None:
    broker = context.fresh(name="counted")
    broker.binary = program
    costs = request_costs.measure(broker, 1)
    for name, budget in TRAINED_INSTRUCTIONS.items():
        context.note(f"{name}: {costs[name].instructions} instructions")
        expect(0 < costs[name].instructions <= budget, f"{name} may take {budget} instructions: {costs}")


def release_packages(context: Context, architecture: str) -> Path:
    output = Path(os.environ.get("INTEROP_DIST", context.work / "dist")).resolve()
    if "INTEROP_DIST" not in os.environ:
        run([BUILD, "--arch", architecture, "--output", output], seconds=2 * HOURS, env=USER_ENVIRONMENT)
    expect_checksums(output)
    return output


def release(architecture: str, context: Context) -> None:
    output = release_packages(context, architecture)
    with tempfile.TemporaryDirectory() as directory:
        prefix = unpack(only_file(output, f"millrace-*-linux-{architecture}.tar.gz"), directory)
        expect(" main\n" in run(["nm", prefix / "bin/millrace"])[0], "the broker has no symbols for backtraces")
        expect_working_prefix(context, prefix, oldest_glibc(architecture))
        shutil.rmtree(context.work / "data")
        if architecture == HOST == "x86_64":
            expect_trained(context, prefix / "bin/millrace")
    package = only_file(output, f"*_{DEBIAN_ARCHITECTURES[architecture]}.deb")
    provision.package("lintian", "lintian")
    run(["lintian", "--fail-on", "error,warning", package], seconds=600)
    if architecture == HOST:
        expect_working_debian_package(context, package)
        image = only_file(output, "millrace-*-image-*.tar").stat().st_size
        expect(image < 40e6, f"the image has {image} bytes")


for each in DEBIAN_ARCHITECTURES:
    check(f"packages: a release build works with glibc 2.28 on {each}", needs=("kcat", "overlay", "valgrind"), long=True,
          seconds=2 * HOURS, **ONLY)(functools.partial(release, each))
