"""The epoll backend and buffered files: when the broker chooses them, and the checks of durability on them."""

import contextlib
import fcntl
import random
import re
import time
import urllib.request
from pathlib import Path

import kafka_node
import restricted
from check import FRESH, SEED, check, expect
from client import run
from loop_disk import LoopDisk

from target import TEST_SETTINGS

from . import confluent, disks, sigkill
from .expected_state import ExpectedState

ONLY = {"stage": FRESH, "targets": ("millrace",)}
FALLBACK, BUFFERED = "I/O backend: epoll", "using buffered files"


def restrict(context, files):
    """Starts all further brokers of a check where io_uring is denied. With `buffered`, direct I/O is refused too."""

    class Restricted(context.target):
        def command(self):
            return [*restricted.prefix(files=files), *super().command()]

    context.target = Restricted


def serve_one_record(context, name, prefix, settings):
    """Returns the stopped broker, and its metrics."""
    admin = f"127.0.0.1:{kafka_node.free_port()}"
    broker = context.broker = context.fresh({**TEST_SETTINGS, "millrace.admin.listener": admin, **settings}, name)
    broker.prefix = prefix
    with broker:
        confluent.create(context, "t", 1)
        confluent.produce(context, "t", [(0, "record")])
        expect([len(each) for each in confluent.read_partitions(context, "t", 1)] == [1], f"{name}: the record is missing")
        with urllib.request.urlopen(f"http://{admin}/metrics", timeout=20) as response:
            metrics = response.read().decode().splitlines()
        # File threads could take the last threads that the process may start, so the helper threads must exist before.
        threads = [comm.read_text().strip() for comm in Path(f"/proc/{broker.pid}/task").glob("*/comm")] if prefix else None
        expect(threads is None or threads.count("compute") == threads.count("file-wal") > 0, f"{name}: threads: {threads}")
        expect(broker.stop() == 0, f"{name}: SIGTERM:\n{broker.log_tail()}")
    return broker, metrics


@check("I/O backend: the broker chooses one, and names it in one log line and a metric", needs=("venv",), **ONLY)
def choice(context):
    for name, prefix, setting, backend, is_buffered in (
            ("default", [], "auto", "io_uring", False),
            ("forced", [], "epoll", "epoll", False),
            ("docker", restricted.prefix("EPERM"), "auto", "epoll", False),
            ("podman", restricted.prefix("ENOSYS", "buffered"), "auto", "epoll", True)):
        broker, metrics = serve_one_record(context, name, prefix, {"millrace.io.backend": setting})
        for sample in (f'millrace_io_backend_info{{backend="{backend}"}} 1', f"millrace_buffered_files {int(is_buffered)}"):
            expect(sample in metrics, f"{name}: the metrics lack {sample}")
        log = broker.log.read_text()
        for text, is_expected in ((FALLBACK, backend == "epoll"), (BUFFERED, is_buffered)):
            lines = [line for line in log.splitlines() if text in line]
            expect([" INFO " in line for line in lines] == [True] * is_expected, f"{name}: lines with `{text}`: {lines}")
    run([*prefix, context.target.binary.with_name("millrace-tools"), "verify", broker.data, "--deep"])


@check("I/O backend: io_uring that is forced and denied is one error, and no data is touched", **ONLY)
def forced_and_denied(context):
    broker = context.fresh({"millrace.io.backend": "io_uring"})
    broker.prefix = restricted.prefix()
    broker.launch()
    code, lines = broker.wait_for_exit(30), broker.log.read_text().splitlines()
    errors = [line for line in lines if " ERROR " in line]
    expect(code == 1 and len(errors) == 1, f"exit code {code}: {lines}")
    expect("seccomp" in errors[0] and "set millrace.io.backend to auto" in errors[0], errors[0])
    expect(not broker.data.exists(), "the log directory was created")


@check("I/O backend, SIGKILL: epoll and buffered files lose no record, 4 times", needs=("venv",), seconds=120, quick=False, **ONLY)
def few_kills(context):
    """Changes the backend with each start, so that each one recovers what another one wrote."""
    rng, expected = random.Random(SEED), ExpectedState(sigkill.PARTITIONS)
    broker = context.broker = context.fresh({**TEST_SETTINGS, "log.segment.bytes": "1048576"})
    direct, buffered = restricted.prefix(), restricted.prefix(files="buffered")
    broker.prefix = direct
    with broker:
        confluent.create(context, sigkill.TOPIC, sigkill.PARTITIONS)
        producer = sigkill.Producer(broker.bootstrap, expected, SEED)
        producer.start()
        for successor in (buffered, buffered, [], direct):
            sigkill.run_until(broker, expected, 1, time.monotonic() + rng.uniform(0.1, 0.4))
            broker.kill()
            broker.prefix = successor
            broker.start()
        producer.finish()
        total = sigkill.verify(context, expected)
    expect(not expected.problems, "; ".join(expected.problems))
    expect(total == sum(expected.sent), f"{sum(expected.sent)} records were sent and acknowledged, {total} were read")


def is_locked(lock):
    try:
        fcntl.lockf(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError:
        return True
    fcntl.lockf(lock, fcntl.LOCK_UN)
    return False


def file_thread_waits(pid):
    """Whether a file thread is in a system call that no signal ends."""
    for stat in Path(f"/proc/{pid}/task").glob("*/stat"):
        with contextlib.suppress(OSError):
            if re.search(r"\(file-(wal|write|other)\) D", stat.read_text()):
                return True
    return False


@check("I/O backend, SIGKILL: the log directory stays locked while a file thread writes", needs=("venv", "loop"), quick=False, **ONLY)
def lock_outlasts_writes(context):
    with LoopDisk(context.work, "ext4", 256) as disk:
        broker = context.broker = context.fresh({**disks.SMALL, "millrace.io.backend": "epoll"})
        broker.data = disk.path / "data"
        with broker, open(broker.data / ".lock", "rb") as lock:
            confluent.create(context, "t", 1)
            filler = disks.Filler(context, "t")
            confluent.until(lambda: filler.probe()[0] is None, "no acknowledgement")
            disk.freeze()
            try:
                filler.send(100)
                confluent.until(lambda: file_thread_waits(broker.pid), "no write waits for the frozen disk")
                broker.process.kill()
                confluent.until(lambda: ") Z" in Path(f"/proc/{broker.pid}/stat").read_text(), "the main thread has not ended")
                expect(is_locked(lock), "the lock was released before the write had ended")
            finally:
                disk.thaw()
            broker.kill()
            expect(not is_locked(lock), "the lock outlasts the process")
        disk.unmount()


def declare(files, name, body, seconds, needs=("venv", "loop"), long=True):
    """Declares a check of another module for the epoll backend."""

    @check(f"I/O backend epoll, {files} files, {name}", needs=needs, seconds=seconds, quick=False, long=long, **ONLY)
    def on_epoll(context):
        restrict(context, files)
        body(context)
        log = context.broker.log.read_text(errors="replace")
        expect(FALLBACK in log and (BUFFERED in log) == (files == "buffered"), "the broker used another backend")


for mode in ("direct", "buffered"):
    declare(mode, "power failure, ext4: 2 times", lambda context: disks.power_failures(context, "ext4", 2), 120, long=False)
    declare(mode, "full disk, ext4: once", lambda context: disks.fill_and_free(context, "ext4", 256, 1), 120,
            long=mode == "buffered")
    declare(mode, "SIGKILL: many times", sigkill.kills, 420 + 5 * sigkill.EXTRA_CYCLES, needs=("venv", "jars"))
    declare(mode, "stalled disk", disks.stalled, 90)
    for kind, power in (("ext4", disks.power_ext4), ("xfs", disks.power_xfs), ("btrfs", disks.power_btrfs)):
        declare(mode, f"power failure, {kind}: many times", power, 120)
        declare(mode, f"full disk, {kind}: many times", disks.FULL[kind][1], 180)
    declare(mode, "full disk, btrfs: the write-ahead log cannot be overwritten", disks.overwrite_btrfs, 120)
