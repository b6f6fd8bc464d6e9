"""Profile-guided optimization: runs workloads on a broker that counts its branches, and compiles the programs with these counts."""

import dataclasses
import sys
import tempfile
from pathlib import Path

from compiler import Compiler
from project import HERE, BuildError, run

# What records pass through. Those parts of them that no workload runs are optimized for size.
PACKAGES = ("millrace", "millrace-base", "millrace-engine", "millrace-formats", "millrace-io", "millrace-protocol")
SINGLE_RECORDS = "producers-1 --rate 1500 --record-size 100 --linger 0ms --idempotent --duration 10s"
# The counts of these workloads are multiplied. Otherwise the loops over records outweigh the code that runs once for each request.
SINGLE_RECORDS_WEIGHT = 10
SMALL_SEGMENTS = "--topic-config segment.bytes=8388608 --topic-config file.delete.delay.ms=100"
RETENTION = f"{SMALL_SEGMENTS} --topic-config retention.bytes=8388608"
# The same code must run on every machine. Without io_uring, the broker refuses to start.
SETTINGS = "millrace.shards=1 millrace.io.backend=io_uring log.retention.check.interval.ms=200 log.cleaner.backoff.ms=200"
# Scenarios of millrace-bench with their flags, and further settings of the broker. None of them needs root.
WORKLOADS = (
    (SINGLE_RECORDS, ""),
    (SINGLE_RECORDS, "millrace.shards=4"),
    (f"{SINGLE_RECORDS} --partitions 1", "millrace.io.backend=epoll"),
    (f"{SINGLE_RECORDS} --consumers 0", "millrace.io.backend=epoll"),
    *((f"{name} {RETENTION}", "") for name in ("small-produce", "bulk-produce", "tls-produce", "acls", "transactions-64", "cluster")),
    *((f"{name} {RETENTION}", "") for name in ("app", "app-lz4", "app-zstd", "app-gzip", "app-snappy", "cluster-app")),
    (f"app {RETENTION}", "millrace.shards=15"),
    (f"cluster-app {RETENTION}", "millrace.shards=4 replica.fetch.response.max.bytes=65536"),
    (f"bulk-produce {SMALL_SEGMENTS} --rate 50MB/s --keys zipf:10000 --topic-config cleanup.policy=compact", ""),
    ("catch-up --prefill 512MiB", "millrace.read.cache.bytes=0"),
    *((name, "") for name in ("app-moderate", "keyed-small", "queue-latency", "tls-consume", "replay-recent")),
)


def profile_merger() -> Path:
    """Installs llvm-profdata if it is missing. It must have the LLVM version of rustc."""
    program = Path(run(["rustc", "--print", "target-libdir"]).strip()).parent / "bin" / "llvm-profdata"
    if not program.exists():
        run(["rustup", "component", "add", "llvm-tools"])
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
        inputs: list[str] = []
        for number, (workload, settings) in enumerate(WORKLOADS):
            print(f"training with {workload} {settings}", flush=True)
            name, *flags = workload.split()
            overrides = dict(setting.split("=") for setting in f"{SETTINGS} {settings}".split())
            flags += [f"--millrace-override={key}={value}" for key, value in overrides.items()]
            run([programs / "millrace-bench", "scenario", name, "--millrace", "--millrace-program", programs / "millrace",
                 "--data-dir", work, "--out", work / "results", "--warmup", "0s", "--duration", "4s", *flags],
                environment={"LLVM_PROFILE_FILE": str(work / f"{number}-%p.profraw")})
            counts = [path for path in work.glob(f"{number}-*.profraw") if path.stat().st_size]
            if not counts:
                raise BuildError(f"the broker has written no counts for {workload}")
            weight = SINGLE_RECORDS_WEIGHT if workload.startswith(SINGLE_RECORDS) else 1
            inputs += [f"--weighted-input={weight},{path}" for path in counts]
        run([merger, "merge", "--output", merged, *inputs])
    return merged


def compile_trained(compiler: Compiler, profile: str) -> Path:
    """Returns the directory of the programs. The compiler must be that for this machine."""
    try:
        merger = profile_merger()
        counts = train(with_flag(compiler, profile, "-Cprofile-generate").compile(profile), merger)
    except (BuildError, OSError) as error:
        print(f"warning: cannot train the broker, so it will be slower (--no-training skips the attempt): {error}", file=sys.stderr)
        compiler.clean(profile, PACKAGES)
        return compiler.compile(profile)
    return with_flag(compiler, profile, f"-Cprofile-use={counts}").compile(profile)
