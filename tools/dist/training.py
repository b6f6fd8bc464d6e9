"""Profile-guided optimization: runs workloads on a broker that counts its branches, and compiles the programs with these counts."""

import dataclasses
import tempfile
from pathlib import Path

from compiler import Compiler
from project import HERE, BuildError, run

# What records pass through. Those parts of them that no workload runs are optimized for size.
PACKAGES = ("millrace", "millrace-base", "millrace-engine", "millrace-formats", "millrace-io", "millrace-protocol")
SINGLE_RECORDS = "producers-1 --rate 1500 --record-size 100 --linger 0ms --idempotent --duration 10s"
# Scenarios of millrace-bench with their flags. None of them needs root.
WORKLOADS = (
    SINGLE_RECORDS,
    f"{SINGLE_RECORDS} --partitions 1 --millrace-override millrace.io.backend=epoll",
    f"{SINGLE_RECORDS} --millrace-override millrace.shards=4",
    "small-produce", "bulk-produce", "keyed-small", "retention", "tls-produce", "tls-consume", "replay-recent", "catch-up",
    "app", "app-moderate", "app-shards", "app-lz4", "app-zstd", "app-gzip", "app-snappy", "transactions-64", "queue-latency", "acls",
    "cluster", "cluster-app", "cluster-app --millrace-override millrace.shards=4",
)


def profile_merger() -> Path:
    """Installs llvm-profdata if it is missing. It must have the LLVM version of rustc."""
    program = Path(run(["rustc", "--print", "target-libdir"]).strip()).parent / "bin" / "llvm-profdata"
    if not program.exists():
        try:
            run(["rustup", "component", "add", "llvm-tools"])
        except (BuildError, OSError) as error:
            raise BuildError(f"{error}\ninstall the Rust component llvm-tools, or build with --no-training") from error
    return program


def with_flag(compiler: Compiler, profile: str, flag: str) -> Compiler:
    wrapper = {"RUSTC_WORKSPACE_WRAPPER": str(HERE / "rustc-for-training"), "TRAINING_FLAG": flag, "TRAINING_PACKAGES": " ".join(PACKAGES)}
    # Cargo does not see the flags of a wrapper.
    compiler.clean(profile, PACKAGES)
    return dataclasses.replace(compiler, environment=compiler.environment | wrapper)


def train(programs: Path, merger: Path) -> Path:
    """Returns the file with the counts."""
    merged = programs / "millrace.profdata"
    # The system's temporary directory may be in memory, without direct I/O.
    with tempfile.TemporaryDirectory(prefix="training-", dir=programs) as directory:
        work = Path(directory)
        for number, workload in enumerate(WORKLOADS):
            print(f"training with {workload}", flush=True)
            name, *flags = workload.split()
            run([programs / "millrace-bench", "scenario", name, "--millrace", "--millrace-program", programs / "millrace",
                 "--data-dir", work, "--out", work / "results", "--warmup", "0s", "--duration", "4s", *flags],
                environment={"LLVM_PROFILE_FILE": str(work / f"{number}-%p.profraw")})
            if not any(path.stat().st_size for path in work.glob(f"{number}-*.profraw")):
                raise BuildError(f"the broker has written no counts for {workload}")
        run([merger, "merge", "--output", merged, *work.glob("*.profraw")])
    return merged


def compile_trained(compiler: Compiler, profile: str) -> Path:
    """Returns the directory of the programs. The compiler must be that for this machine."""
    merger = profile_merger()
    counts = train(with_flag(compiler, profile, "-Cprofile-generate").compile(profile), merger)
    return with_flag(compiler, profile, f"-Cprofile-use={counts}").compile(profile)
