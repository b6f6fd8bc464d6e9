"""The interface to a supervisor such as systemd: notifications, watchdog, clean shutdown and directory locks."""

import os
import shutil
import signal
import socket
import struct
import tempfile
import threading
import time
from pathlib import Path

import kafka_node
import provision
from check import FRESH, check, expect
from client import run
from target import TEST_SETTINGS
from . import wire
from .monitoring import probe
from .startup import expect_startup_error, is_serving, wait_for_log

ONLY = {"stage": FRESH, "targets": ("millrace",), "seconds": 60}
FREEZER = Path("/sys/fs/cgroup/freezer")
WATCHDOG_SECONDS = 2


class Supervisor:
    """Receives notifications of the broker (sd_notify)."""

    def __init__(self):
        # The working directories of the checks are too long for the path of a Unix socket.
        path = os.path.join(tempfile.mkdtemp(prefix="millrace-"), "notify")
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(path)
        self.messages = []
        threading.Thread(target=self.listen, daemon=True).start()
        os.environ["NOTIFY_SOCKET"] = path
        os.environ["WATCHDOG_USEC"] = str(WATCHDOG_SECONDS * 1_000_000)

    def listen(self):
        while True:
            text = self.socket.recv(4096).decode()
            self.messages += [(line, time.monotonic()) for line in text.split("\n") if line]

    def count(self, line):
        return sum(1 for message, _ in self.messages if message == line)

    def wait(self, line, more_than=0, seconds=10):
        deadline = time.monotonic() + seconds
        while self.count(line) <= more_than:
            expect(time.monotonic() < deadline, f"no {line} within {seconds} s; last messages: {self.messages[-5:]}")
            time.sleep(0.01)


class FrozenThread:
    """Suspends a thread with the cgroup freezer."""

    def __init__(self, thread):
        self.group, self.thread = FREEZER / f"millrace-check-{os.getpid()}", thread

    def __enter__(self):
        self.group.mkdir()
        (self.group / "tasks").write_text(str(self.thread))
        (self.group / "freezer.state").write_text("FROZEN")
        return self

    def __exit__(self, *_):
        (self.group / "freezer.state").write_text("THAWED")
        for _ in range(100):
            try:
                for thread in (self.group / "tasks").read_text().split():
                    (FREEZER / "tasks").write_text(thread)
                self.group.rmdir()
                return
            except OSError:
                time.sleep(0.05)


def shard_threads(pid):
    """Returns the thread id of each shard, in order. Later threads of a shard inherit its name, so the oldest counts."""
    threads = {}
    for task in sorted(Path(f"/proc/{pid}/task").iterdir(), key=lambda task: int(task.name)):
        name = (task / "comm").read_text().strip()
        if name.startswith("shard-"):
            threads.setdefault(name, int(task.name))
    return [threads[name] for name in sorted(threads)]


@check("supervision: the broker sends READY, WATCHDOG and STOPPING notifications", **ONLY)
def notifications(context):
    supervisor = Supervisor()
    with context.fresh(TEST_SETTINGS) as broker:
        supervisor.wait("READY=1")
        supervisor.wait("WATCHDOG=1", 2)
        expect(broker.stop() == 0, "the shutdown was not clean")
    supervisor.wait("STOPPING=1")
    expect([line for line, _ in supervisor.messages if line != "WATCHDOG=1"] == ["READY=1", "STOPPING=1"],
           f"notifications: {supervisor.messages}")


@check("supervision: a stuck shard is logged and stops the WATCHDOG notifications until it responds again",
       needs=("freezer",), **ONLY)
def stuck_shard_is_logged(context):
    supervisor = Supervisor()
    admin_port = kafka_node.free_port()
    overrides = {**TEST_SETTINGS, "millrace.watchdog.ms": "2000",
                 "millrace.admin.listener": f"127.0.0.1:{admin_port}"}
    with context.fresh(overrides) as broker:
        supervisor.wait("WATCHDOG=1")
        with FrozenThread(shard_threads(broker.pid)[1]):
            wait_for_log(broker, "THE SHARD IS STUCK.*shard=1", seconds=8)
            status, body = probe(admin_port, "/livez")
            expect(status == 503 and "shard 1" in body, f"/livez with a stuck shard: {status} {body}")
            sent = supervisor.count("WATCHDOG=1")
            time.sleep(WATCHDOG_SECONDS + 0.5)
            expect(supervisor.count("WATCHDOG=1") == sent, "WATCHDOG notifications continue although a shard is stuck")
        wait_for_log(broker, "the shard responds again")
        supervisor.wait("WATCHDOG=1", sent)
        expect(probe(admin_port, "/livez") == (200, "ok\n"), "/livez does not recover")
        expect(broker.stop() == 0, "the shutdown was not clean")


@check("supervision: a stuck shard aborts the process with millrace.watchdog.action=abort", needs=("freezer",), **ONLY)
def stuck_shard_aborts(context):
    overrides = {**TEST_SETTINGS, "millrace.watchdog.ms": "2000", "millrace.watchdog.action": "abort"}
    with context.fresh(overrides) as broker:
        began = time.monotonic()
        with FrozenThread(shard_threads(broker.pid)[-1]):
            wait_for_log(broker, "THE SHARD IS STUCK", "aborting the process", seconds=8)
            seconds = time.monotonic() - began
        # The process can exit only after its frozen thread is thawed.
        broker.process.wait(10)
        expect(broker.process.returncode == -signal.SIGABRT, f"exit code {broker.process.returncode}")
        context.note(f"aborted after {seconds:.1f} s")
        broker.start()
        expect(broker.stop() == 0, "the shutdown was not clean")


@check("supervision: SIGINT ends a shutdown that waits for a stuck shard", needs=("freezer",), **ONLY)
def stuck_shutdown_is_interrupted(context):
    with context.fresh(TEST_SETTINGS) as broker:
        with FrozenThread(shard_threads(broker.pid)[-1]):
            broker.process.send_signal(signal.SIGTERM)
            wait_for_log(broker, "now ends the process immediately", seconds=20)
            broker.process.send_signal(signal.SIGINT)
            # The main thread is a zombie until the frozen one is thawed.
            deadline = time.monotonic() + 20
            while "zombie" not in Path(f"/proc/{broker.pid}/status").read_text():
                expect(time.monotonic() < deadline, "the broker still runs after SIGINT")
                time.sleep(0.01)
        expect(broker.process.wait(10) == 130, f"exit code {broker.process.returncode}")


@check("supervision: SIGTERM under load shuts down cleanly within 5 s and loses no acknowledged record", **ONLY)
def stop_under_load(context):
    topic, acked, errors, is_writing = "stop.load", [], [], threading.Event()
    with context.fresh({**TEST_SETTINGS, "num.partitions": "8"}) as broker:
        with wire.Connection(broker.port) as connection:
            wire.created(connection.call(wire.CREATE_TOPICS, 4, wire.create_topic(topic, partitions=8)))
        time.sleep(0.3)

        def produce(partition):
            count = 0
            batch = wire.batch([os.urandom(20_000)])
            try:
                with wire.Connection(broker.port) as connection:
                    while True:
                        body = wire.produce_body(topic, batch, partition)
                        error, _ = wire.produced(connection.call(wire.PRODUCE, 3, body))
                        if error:
                            errors.append(error)
                            return
                        count += 1
                        is_writing.set()
            except (ConnectionError, OSError):
                pass
            finally:
                acked.append((partition, count))

        threads = [threading.Thread(target=produce, args=(partition,)) for partition in range(8)]
        for thread in threads:
            thread.start()
        expect(is_writing.wait(20), f"no batch is acknowledged: {errors}")
        time.sleep(3)
        began = time.monotonic()
        expect(broker.stop(20) == 0, "the shutdown was not clean")
        seconds = time.monotonic() - began
        for thread in threads:
            thread.join(5)
        context.note(f"{sum(count for _, count in acked)} batches of 20 kB, stopped in {seconds:.2f} s")
        expect(len(acked) == len(threads), f"producers have not ended: {acked}")
        expect(seconds < 5, f"the shutdown took {seconds:.1f} s")
        expect(not set(errors) - {6, 7, 56}, f"unexpected produce errors: {set(errors)}")
        broker.start()
        with wire.Connection(broker.port) as connection:
            for partition, count in acked:
                end = wire.Reader(connection.call(wire.LIST_OFFSETS, 1, end_offset_body(topic, partition)))
                end.take("i")
                end.string()
                _, _, error, _, offset = end.take("iihqq")
                expect(error == 0 and offset >= count,
                       f"partition {partition}: end offset {offset}, {count} batches acknowledged")


def end_offset_body(topic, partition):
    """The body of ListOffsets v1 for the end offset of one partition."""
    partition_body = struct.pack(">iq", partition, -1)
    return struct.pack(">i", -1) + wire.array([wire.string(topic) + wire.array([partition_body])])


@check("supervision: the systemd unit is valid and never deletes data", **ONLY)
def unit_file(context):
    context.work.mkdir(parents=True, exist_ok=True)
    text = (provision.ROOT / "docs/millrace.service").read_text()
    settings = dict(line.split("=", 1) for line in text.splitlines() if "=" in line and not line.startswith("#"))
    # Each of them lets systemd delete /tmp, where Kafka's sample configuration stores its logs.
    expect(not {"PrivateTmp", "DynamicUser", "JoinsNamespaceOf"} & set(settings), f"settings: {settings}")
    expect(settings["ProtectSystem"] == "strict", "the broker could store its data where another program deletes it")
    if not shutil.which("systemd-analyze"):
        context.note("systemd-analyze is not installed")
        return
    unit = context.work / "millrace.service"
    unit.write_text(text.replace("/usr/local/bin/millrace", str(context.target.binary)))
    # It also reports problems of the machine, so its exit code says little.
    _, reported = run(["systemd-analyze", "verify", unit], code=None)
    expect("millrace.service" not in reported, reported.strip())


@check("supervision: a log directory in use is locked, and a SIGKILL releases the lock", **ONLY)
def second(context):
    with context.fresh(TEST_SETTINGS) as broker:
        text = expect_startup_error(context, "--override", f"log.dirs={broker.data}", "--override",
                       "listeners=PLAINTEXT://127.0.0.1:0", wanted=("in use by another broker",))
        expect("log.dirs" in text, "the error does not name log.dirs")
        with wire.Connection(broker.port) as connection:
            connection.call(wire.API_VERSIONS, 0)
        broker.kill()
        began = time.monotonic()
        expect(is_serving(broker.start().port), "the broker does not respond after its restart")
        context.note(f"responds {time.monotonic() - began:.2f} s after SIGKILL")
        expect(broker.stop() == 0, "the shutdown was not clean")
