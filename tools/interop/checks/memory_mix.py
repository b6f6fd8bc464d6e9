"""Everything that clients can make grow, at once, in a container with default settings. `INTEROP_MIX_SECONDS` sets the time of each run."""

import functools
import itertools
import json
import os
import platform
import random
import re
import resource
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import kafka_node
from cgroup import MemoryCgroup
from check import FRESH, SEED, Context, check, expect
from virtual_machine import ADDRESS, CGROUP, VirtualMachine

from target import Millrace

from . import confluent, wire
from .wire import Connection, array, string

MIB = 1 << 20
SECONDS = int(os.environ.get("INTEROP_MIX_SECONDS", "600"))
ROUNDS = 3
WIDE, WIDE_PARTITIONS, BULK, BULK_PARTITIONS, LEDGER = "wide", 100, "bulk", 8, "ledger"
BULK_SETTINGS = {"max.message.bytes": str(11 * MIB), "segment.bytes": str(64 * MIB), "retention.bytes": str(64 * MIB)}
# A build with assertions visits each partition in each iteration.
TOPICS_MAX = 11


def produce_to_all(topic: str, partitions: int, batch: bytes) -> bytes:
    parts = [struct.pack(">ii", index, len(batch)) + batch for index in range(partitions)]
    return struct.pack(">hhi", -1, -1, 60_000) + array([string(topic) + array(parts)])


class Loads:
    """Each load repeats a step on its own connections, and begins again after the broker has closed one."""

    def __init__(self, bootstrap: str, choices: random.Random) -> None:
        host, port = bootstrap.split(":")
        self.connect = functools.partial(Connection, int(port), 20, host)
        self.choices, self.stop, self.numbers = choices, threading.Event(), itertools.count(1 << 40)
        # Busy threads would delay the start of each further one.
        self.go = threading.Event()
        self.threads: list[threading.Thread] = []
        self.batches = [wire.batch([choices.randbytes(size)]) for size in (MIB, 10 * MIB, 16_000)]

    def begin(self, step: Callable[[Connection], object], connections: int) -> None:
        def repeat() -> None:
            self.go.wait()
            while not self.stop.wait(0.2):
                with suppress(OSError), self.connect() as connection:
                    while not self.stop.is_set():
                        step(connection)
        for _ in range(connections):
            self.threads.append(threading.Thread(target=repeat, daemon=True))
            self.threads[-1].start()

    def end(self) -> None:
        self.stop.set()
        for thread in self.threads:
            thread.join()
        self.threads.clear()
        self.stop.clear()
        self.go.clear()

    def new_producer(self, connection: Connection) -> None:
        """Its id could be from another broker."""
        connection.call(wire.PRODUCE, 3, produce_to_all(WIDE, WIDE_PARTITIONS, wire.batch([b""], next(self.numbers), 0, 0)))

    def new_transactional_id(self, connection: Connection) -> None:
        name = string(f"{next(self.numbers):20000}")
        connection.call(wire.FIND_COORDINATOR, 1, name + b"\1")
        connection.call(wire.INIT_PRODUCER_ID, 1, name + struct.pack(">i", 60_000))

    def new_group(self, connection: Connection) -> None:
        name = string(f"group-{next(self.numbers)}")
        metadata = string(self.choices.choices(["", "m" * 1000], [20, 1])[0])
        offsets = [struct.pack(">iq", index, 0) + metadata for index in range(WIDE_PARTITIONS)]
        connection.call(wire.FIND_COORDINATOR, 0, name)
        connection.call(wire.OFFSET_COMMIT, 2, name + struct.pack(">ihq", -1, 0, -1) + array([string(WIDE) + array(offsets)]))

    def new_partitions(self, connection: Connection) -> None:
        topic = f"topic-{self.choices.randrange(TOPICS_MAX)}"
        connection.call(wire.CREATE_TOPICS, 4, wire.create_topic(topic, 1000))
        connection.call(wire.PRODUCE, 3, produce_to_all(topic, 1000, wire.batch([b"x" * 100])))
        self.stop.wait(0.5)

    def crowd(self, all_of_them: ExitStack, count: int) -> Iterator[Connection]:
        return (all_of_them.enter_context(self.connect()) for _ in range(count) if not self.stop.is_set())

    def idle_connections(self, _: Connection) -> None:
        with ExitStack() as all_of_them:
            for connection in self.crowd(all_of_them, 3000):
                connection.send(wire.request(wire.API_VERSIONS, 0))
            self.stop.wait(10)

    def many_producers(self, _: Connection) -> None:
        """All of them send a batch of the clients' default size at once."""
        with ExitStack() as all_of_them:
            connections = list(self.crowd(all_of_them, 1500))
            for connection in connections:
                connection.send(4 * wire.request(wire.PRODUCE, 3, wire.produce_body(BULK, self.batches[2], 0)))
            for connection in 4 * connections:
                connection.receive()

    def write(self, connection: Connection, size: int = 0, ahead: int = 5) -> None:
        for _ in range(ahead):
            connection.send(wire.request(wire.PRODUCE, 3, wire.produce_body(BULK, self.batches[size], self.choices.randrange(BULK_PARTITIONS))))
        for _ in range(ahead):
            connection.receive()

    def read(self, connection: Connection, pause: float = 0) -> None:
        partition = self.choices.randrange(BULK_PARTITIONS)
        body = wire.fetch_body(BULK, wire.earliest(connection, BULK, partition), partition, max_bytes=50 * MIB, partition_max_bytes=4 * MIB)
        connection.send(wire.request(wire.FETCH, 4, body))
        self.stop.wait(pause)
        connection.receive()

    def list_topics(self, connection: Connection) -> None:
        connection.send(wire.request(wire.METADATA, 1, struct.pack(">i", -1)))
        self.stop.wait(5)
        connection.receive()

    def wait_for_all(self, connection: Connection) -> None:
        """Asks for a fetch session with the partitions of all topics."""
        partitions = array([struct.pack(">iqqi", index, 0, -1, MIB) for index in range(1000)])
        topics = array([string(f"topic-{number}") + partitions for number in range(TOPICS_MAX)])
        connection.call(wire.FETCH, 7, struct.pack(">iiiibii", -1, 2000, 50 * MIB, 50 * MIB, 0, 0, 0) + topics + array([]))

    def begin_some(self, begins_all: bool) -> None:
        loads: list[tuple[Callable[[Connection], object], int]] = [
            (self.new_producer, 16), (self.new_transactional_id, 16), (self.new_group, 8), (self.new_partitions, 1), (self.idle_connections, 1),
            (self.many_producers, 1), (self.write, 150), (functools.partial(self.write, size=1, ahead=1), 16), (self.read, 50),
            (functools.partial(self.read, pause=5), 150), (self.list_topics, 150), (self.wait_for_all, 20)]
        for step, connections in loads:
            if begins_all or self.choices.random() < 0.6:
                self.begin(step, connections)
        self.go.set()


class Container:
    """A broker under the cgroups of this machine."""

    def __init__(self, context: Context, stack: ExitStack, limit_mib: int, settings: dict[str, str]) -> None:
        self.group, self.admin = stack.enter_context(MemoryCgroup("millrace-mix", limit_mib * MIB)), f"127.0.0.1:{kafka_node.free_port()}"
        expect(not self.group.missing, str(self.group.missing))
        self.broker = context.broker = context.fresh({**settings, "millrace.admin.listener": self.admin})
        self.broker.prefix = self.group.prefix()
        self.port, self.bootstrap = self.broker.port, stack.enter_context(self.broker).bootstrap

    def stop(self, is_crash: bool) -> None:
        if is_crash:
            self.broker.kill()
        else:
            expect(self.broker.stop(300) == 0, f"the shutdown has failed:\n{self.broker.log_tail()}")

    def start(self) -> None:
        self.broker.start()

    def failure(self) -> str:
        return "" if self.broker.alive() and self.group.kills() == 0 else f"{self.group.kills()} kills:\n{self.broker.log_tail()}"

    def socket_bytes(self) -> int:
        """What waits in the broker's sockets. Version 2 of cgroups charges it to the container, and version 1 does not."""
        queues = re.findall(rf"^ *\d+: \w+:{self.port:04X} \w+:\w+ 01 (\w+):(\w+) ", Path("/proc/net/tcp").read_text(), re.MULTILINE)
        return sum(int(sent, 16) + int(received, 16) for sent, received in queues)


class EmulatedContainer:
    """A broker under version 2 of cgroups."""

    def __init__(self, context: Context, stack: ExitStack, limit_mib: int, settings: dict[str, str]) -> None:
        context.work.mkdir(parents=True)
        self.machine = VirtualMachine(context.work, platform.machine(), [Millrace.binary], processors=2)
        self.machine.connect_directly()
        self.bootstrap, self.admin = stack.enter_context(self.machine).bootstrap, f"{ADDRESS}:9644"
        admin = {"millrace.admin.listener": self.admin, "millrace.admin.remote.access": "all"}
        self.start = functools.partial(self.machine.start_broker, limit_mib, {**settings, **admin})
        self.start()

    def stop(self, is_crash: bool) -> None:
        self.machine.run("kill -KILL $broker && ! wait $broker" if is_crash else "kill $broker && wait $broker")

    def failure(self) -> str:
        return self.machine.run(f"kill -0 $broker && grep -qx 'oom_kill 0' {CGROUP}/memory.events || tail -n 15 {CGROUP}/memory.events /log")

    def socket_bytes(self) -> int:
        return int(self.machine.run(f"grep '^sock ' {CGROUP}/memory.stat").split()[1])


def memory_by_use(admin: str) -> dict[str, int]:
    with suppress(OSError, HTTPException), closing(HTTPConnection(admin, timeout=10)) as connection:
        connection.request("GET", "/metrics")
        page = connection.getresponse().read().decode()
        return {use: int(size) for use, size in re.findall(r'millrace_memory_bytes\{use="(\w+)"} (\d+)', page)}
    return {}


class Ledger:
    """A producer that exists before the others."""

    def __init__(self, bootstrap: str) -> None:
        from confluent_kafka import Producer
        self.producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "message.timeout.ms": 0, **confluent.QUIET})
        self.sent: list[bytes] = []
        self.reports: list[Any] = []

    def write(self) -> None:
        self.sent.append(b"%d" % len(self.sent))
        self.producer.produce(LEDGER, self.sent[-1], callback=lambda error, _: self.reports.append(error))
        self.producer.poll(0)

    def flush(self) -> None:
        expect(self.producer.flush(120) == 0 and not any(self.reports), f"the first producer has failed: {set(map(str, self.reports))}")


def survives(kind: type[Container | EmulatedContainer], limit_mib: int, shards: int, context: Context) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    choices = random.Random(f"{SEED} {limit_mib} {shards}")
    settings = {"millrace.shards": str(shards), "millrace.metrics.partitions.max": "1", "log.retention.check.interval.ms": "2000",
                "log.segment.delete.delay.ms": "0"}
    with ExitStack() as stack:
        broker = kind(context, stack, limit_mib, settings)
        for topic, partitions, config in ((WIDE, WIDE_PARTITIONS, {}), (BULK, BULK_PARTITIONS, BULK_SETTINGS), (LEDGER, 1, {})):
            confluent.create(broker, topic, partitions, config)
        ledger, loads, peak = Ledger(broker.bootstrap), Loads(broker.bootstrap, choices), {"sockets": 0}
        ledger.write()
        ledger.flush()
        for number in range(1, ROUNDS + 1):
            loads.begin_some(number == ROUNDS)
            deadline = time.monotonic() + SECONDS / ROUNDS
            while time.monotonic() < deadline:
                ledger.write()
                now = {**memory_by_use(broker.admin), "sockets": broker.socket_bytes()}
                now.pop("read_cache", None)
                peak = max(peak, now, key=lambda it: sum(it.values()))
                time.sleep(0.5)
                expect(not (failure := broker.failure()), f"in round {number}, after {peak}: {failure}")
            broker.stop(is_crash=choices.random() < 2 / 3)
            broker.start()
            loads.end()
            ledger.flush()
        found = [value for _, value in confluent.read_partitions(broker, LEDGER, 1)[0]]
        expect(found == ledger.sent and not broker.failure(), f"{len(found)} of {len(ledger.sent)} records. {broker.failure()}")
        context.note(f"peak {sum(peak.values()) // MIB} MiB: " + ", ".join(f"{use} {size // MIB}" for use, size in peak.items()))
        expect("other" in peak, "the metrics have never been available")
        expect(sum(peak.values()) < limit_mib * MIB, f"with its sockets, the broker has exceeded the limit: {peak}")
        broker.stop(is_crash=False)


for each in itertools.product((512, 2048), (1, 15)):
    for name, container, needs in (("memory mix", Container, ("venv",)), ("emulated memory mix", EmulatedContainer, ("venv", "qemu", "network"))):
        check("{}: all loads at once get no broker killed in {} MiB with millrace.shards={}".format(name, *each), needs=needs, stage=FRESH,
              targets=("millrace",), long=True, seconds=SECONDS + 1800)(functools.partial(survives, container, *each))


@check("memory mix: clients at the default limit of connections lock out no broker and no admin tool", needs=("venv",), stage=FRESH,
       targets=("millrace",), long=True, seconds=300)
def crowd(context: Context) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with ExitStack() as stack:
        broker = Container(context, stack, 192, {"millrace.shards": "1"})

        def is_served(connection: Connection, client_id: str) -> bool:
            with suppress(OSError):
                return bool(connection.call(wire.API_VERSIONS, 0, client=string(client_id)))
            return False

        def connect() -> Connection:
            return stack.enter_context(Connection(broker.port))
        count = sum(1 for _ in itertools.takewhile(lambda _: is_served(connect(), "application"), range(3000)))
        expect(count == 2000, f"the broker has served {count} clients")
        follower, tool = connect(), connect()
        expect(is_served(follower, "broker-2-fetcher-0") and is_served(tool, "adminclient-1"), "the reserve is missing")

        def health(*options: str) -> str:
            line = [Path(Millrace.binary).with_name("millrace-tools"), "health", "--bootstrap-server", broker.bootstrap, *options]
            return subprocess.run(line, capture_output=True, text=True, timeout=60, check=False).stdout
        expect("almost as many connections as they accept" in (report := health()), report)
        uses = json.loads(health("--memory", "--output", "json"))["brokers"][0]["memory_bytes"]
        # Files count for the cgroup that has read them first.
        total, charged = sum(uses.values()) - uses["program"] - uses.get("sockets", 0), broker.group.anonymous_bytes()
        expect(abs(total - charged) < charged / 10, f"the kernel charges {charged} bytes for {uses}")
        expect(not is_served(tool, "application"), "the tool has become an application")
        silent, idle_tool = connect(), connect()
        expect(is_served(idle_tool, "adminclient-1"), "the reserve is missing")
        time.sleep(12)
        expect(not is_served(silent, "adminclient-1") and not is_served(idle_tool, "adminclient-1"), "idle clients keep the reserve")
        expect(is_served(follower, "broker-2-fetcher-0"), "the follower has lost its connection")
