"""The broker under test: millrace, or Apache Kafka 4.3.1 to validate the suite itself."""

import os
import re
import signal
import subprocess
import time
from pathlib import Path

import kafka_node
import provision
from check import Failed

# Settings for short runs. The quick start checks use the defaults instead. Two shards, on any machine, cause cross-shard
# calls, and partitions keep moving between them.
TEST_SETTINGS = {"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "4", "millrace.shards": "2",
                 "millrace.shards.shuffle.ms": "300"}

# Runs a broker in a session of its own, where Ctrl-C does not reach it, and kills it when the process that started it ends. The
# kernel divides the processors among sessions first (`sched_autogroup_enabled`), so other programs cannot starve its log cleaner.
SESSION = ["setsid", "setpriv", "--pdeathsig", "KILL"]
# millrace logs this when it is ready.
LISTENING = " listening on "


class Broker:
    """A broker process that can be killed and restarted on the same data directory."""

    # How long it may take until the broker accepts connections.
    start_seconds = 60
    host = "127.0.0.1"

    def __init__(self, work, name, overrides=None):
        self.work = Path(work)
        self.data = self.work / name
        self.log = self.work / f"{name}.log"
        self.port = kafka_node.free_port()
        self.overrides = dict(overrides or {})
        # Command that starts the broker, inserted before its command line.
        self.prefix = []
        self.process = None
        # Where the output of the current process begins in the log file.
        self.log_start = 0
        self.work.mkdir(parents=True, exist_ok=True)

    @property
    def bootstrap(self):
        return f"{self.host}:{self.port}"

    @property
    def log_dirs(self) -> list[Path]:
        return [Path(each) for each in str(self.overrides.get("log.dirs", self.data)).split(",")]

    def add_log_dir(self) -> None:
        """Gives a broker that has not started yet a second log directory."""
        self.overrides["log.dirs"] = f"{self.data},{self.data}-second"

    @property
    def pid(self):
        return self.process.pid

    def command(self):
        raise NotImplementedError

    def launch(self):
        """Starts the process without waiting for it. Appends its output to the log file."""
        with open(self.log, "ab") as log:
            self.log_start = log.tell()
            self.process = subprocess.Popen(
                [*SESSION, *self.prefix, *self.command()], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env={**os.environ, "RUST_LOG": os.environ.get("RUST_LOG", "info") + ",millrace::launch=info"})

    def start(self):
        """Starts the process and waits until it accepts connections."""
        self.launch()
        return self.wait()

    def wait(self):
        """Waits until the process accepts connections."""
        try:
            if self.name == "millrace" and self.log.is_file():
                self.wait_for_announcement()
            for port in self.awaited_ports():
                kafka_node.wait_for_port(port, self.process, self.start_seconds, self.host)
        except RuntimeError as error:
            self.kill()
            raise Failed(f"{error}; end of its log:\n{self.log_tail()}") from None
        return self

    def awaited_ports(self) -> list[int]:
        return [self.port]

    def wait_for_announcement(self):
        """Waits until all shards listen. A connection does not prove that: even a killed process accepts them for a moment."""
        deadline = time.monotonic() + self.start_seconds
        while self.alive() and LISTENING.encode() not in self.log.read_bytes()[self.log_start:]:
            if time.monotonic() > deadline:
                raise RuntimeError(f"the broker does not listen after {self.start_seconds} s")
            time.sleep(0.01)

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def stop(self, seconds=60):
        """Stops the broker with SIGTERM. Returns the exit code."""
        if self.process is None:
            return None
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
        return self.wait_for_exit(seconds)

    def wait_for_exit(self, seconds=60):
        """Waits until a broker that was asked to stop has exited. Returns the exit code."""
        try:
            return self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            self.kill()
            raise Failed(f"SIGTERM did not stop the broker within {seconds} s") from None

    def kill(self):
        """Kills the broker with SIGKILL."""
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
        if self.process is not None:
            self.process.wait()

    def freeze(self):
        """Stops the execution of all threads, as if the machine hung."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def log_tail(self, lines=15):
        try:
            text = self.log.read_text(errors="replace")
        except OSError:
            return "(no log)"
        return "\n".join(text.splitlines()[-lines:])

    def rss_mib(self, field="VmRSS"):
        """Returns the resident memory of the process in MiB. `VmHWM` is its peak."""
        for line in Path(f"/proc/{self.pid}/status").read_text().splitlines():
            if line.startswith(field + ":"):
                return int(line.split()[1]) // 1024
        return 0

    def descriptors(self):
        """Returns the number of open file descriptors."""
        return len(os.listdir(f"/proc/{self.pid}/fd"))

    def __enter__(self):
        return self.start()

    def __exit__(self, kind, *_):
        try:
            self.stop(20)
        except Failed:
            # The failure that ended the check explains more than a slow shutdown after it.
            if kind is None:
                raise
        finally:
            self.kill()


class Millrace(Broker):
    """The millrace binary, configured with `--override`."""

    name = "millrace"
    binary = None

    def command(self):
        overrides = {"listeners": f"PLAINTEXT://127.0.0.1:{self.port}", "log.dirs": str(self.data),
                     **self.overrides}
        line = [str(self.binary)]
        for key, value in overrides.items():
            line += ["--override", f"{key}={value}"]
        return line


class Kafka(Broker):
    """Apache Kafka as a combined controller and broker."""

    name = "kafka"
    jars = provision.JARS

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.controller_port = kafka_node.free_port()

    def command(self):
        file = kafka_node.prepare(self.data, self.port, self.controller_port, self.overrides, self.jars)
        return kafka_node.command(file, heap="512m", jars=self.jars)

    def awaited_ports(self) -> list[int]:
        """Kafka opens its listeners one after the other."""
        return [self.port, *map(int, re.findall(rf"://{re.escape(self.host)}:(\d+)", self.overrides.get("listeners", "")))]


TARGETS = {"millrace": Millrace, "kafka": Kafka}


def segments(data, suffixes=(".log",)):
    """Returns the segment files in a log directory, sorted by path."""
    found = [path for path in Path(data).glob("*/*") if path.suffix in suffixes]
    return sorted(path for path in found if not path.parent.name.endswith("-delete"))

