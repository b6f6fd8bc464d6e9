"""The cargo commands of `tools/test`. All use the `checked` profile and the same features, so that they share what they compile."""

import json
import os
import subprocess
from pathlib import Path

from provision import HERE, ROOT

TARGET = ROOT / "target"
PROGRAMS = TARGET / "checked"
# Its programs have the names of those that are released, so they get a folder of their own.
SIMULATOR_TARGET = TARGET / "simulator"
SIMULATOR = SIMULATOR_TARGET / "checked" / "millrace-tools"
LIBRDKAFKA = "millrace-bench/librdkafka"
SIMULATE = "millrace-tools/simulate"
SMALL_WITH_FAULTS = "millrace-tools/small,millrace-tools/injected_faults"

ENVIRONMENT = {
    "RUSTC_WRAPPER": str(HERE / "rustc-for-tests"),
    # Dependencies get the same features whichever packages a command selects. Only Cargo sees the variable that allows this unstable
    # setting: rust-toolchain.toml pins its version.
    "RUSTC_BOOTSTRAP": "1",
    "CARGO_UNSTABLE_FEATURE_UNIFICATION": "true",
    "CARGO_RESOLVER_FEATURE_UNIFICATION": "workspace",
    "CARGO_TARGET_DIR": str(TARGET),
    "CARGO_BUILD_BUILD_DIR": str(TARGET),
    # The configure script of librdkafka does not follow the profile.
    "CFLAGS": "-O1 -g0",
    # Otherwise each commit would compile the programs again.
    "MILLRACE_COMMIT": "checked",
    "MILLRACE_BROKER_IS_BUILT": "1",
}


def user_environment() -> dict[str, str]:
    """The environment for builds that must be those of users."""
    return {name: value for name, value in os.environ.items() if name not in ENVIRONMENT}


def cargo(command: str, *arguments: str, features: str = "") -> list[str]:
    return ["cargo", command, "--locked", "--profile", "checked", "--features", f"{LIBRDKAFKA},{features}".rstrip(","), *arguments]


def programs(*packages: str) -> list[str]:
    """Builds the programs of these packages. With `--examples`, dependencies have the features that they have in tests."""
    return cargo("build", *(f"--package={name}" for name in packages), "--bins", "--examples")


def simulator_tests(features: str, *arguments: str) -> list[str]:
    """Tests the simulator, and builds its program."""
    return cargo("test", "--target-dir", str(SIMULATOR_TARGET), "--package", "millrace-tools", "--lib", "--test", "simulator",
                 *arguments, features=features)


def clippy(*targets: str, features: str) -> list[str]:
    return cargo("clippy", "--workspace", "--keep-going", *targets, "--", "-D", "warnings", features=features)


def crates() -> dict[str, str]:
    """The packages of the workspace by the name of their folder."""
    found = subprocess.run(["cargo", "metadata", "--no-deps", "--format-version", "1"], cwd=ROOT, stdout=subprocess.PIPE, check=True)
    return {Path(package["manifest_path"]).parent.name: package["name"] for package in json.loads(found.stdout)["packages"]}


def tests_of(crate: str, arguments: list[str]) -> list[list[str]]:
    """Tests one crate. `arguments` are filters and flags of `cargo test`."""
    if crate == "simulator":
        return [simulator_tests(SMALL_WITH_FAULTS, *arguments)]
    targets = [] if {"--lib", "--test", "--bins"} & set(arguments) else ["--tests"]
    tests = cargo("test", "--package", crates()[crate], *targets, "--no-fail-fast", *arguments)
    return [programs("millrace"), tests] if crate == "bench" else [tests]
