"""Everything that clients can make grow, at once, in a container with default settings. `INTEROP_MIX_SECONDS` sets the time of each run."""

import functools
import itertools
import os
import random
import re
import resource
import struct
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import kafka_node
from cgroup import MemoryCgroup
from check import FRESH, SEED, Context, check, expect

from . import confluent, wire
from .monitoring import probe
from .wire import Connection, array, string

MIB = 1 << 20
SECONDS = int(os.environ.get("INTEROP_MIX_SECONDS", "150"))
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

    def __init__(self, port: int, choices: random.Random) -> None:
        self.port, self.choices, self.stop, self.numbers = port, choices, threading.Event(), itertools.count(1 << 40)
        self.threads: list[threading.Thread] = []
        self.batches = [wire.batch([choices.randbytes(size)]) for size in (MIB, 10 * MIB)]

    def begin(self, step: Callable[[Connection], object], connections: int) -> None:
        def repeat() -> None:
            while not self.stop.wait(0.2):
                with suppress(OSError), Connection(self.port, seconds=20) as connection:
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

    def new_producer(self, connection: Connection) -> None:
        """Its id could be from another broker."""
        connection.call(wire.PRODUCE, 3, produce_to_all(WIDE, WIDE_PARTITIONS, wire.batch([b""], next(self.numbers), 0, 0)))

    def new_transactional_id(self, connection: Connection) -> None:
        name = string(f"{next(self.numbers):20000}")
        connection.call(wire.FIND_COORDINATOR, 1, name + b"\1")
        connection.call(wire.INIT_PRODUCER_ID, 1, name + struct.pack(">i", 60_000))

    def new_group(self, connection: Connection) -> None:
        name = string(f"group-{next(self.numbers)}")
        offsets = [struct.pack(">iq", index, 0) + string("m" * 1000) for index in range(WIDE_PARTITIONS)]
        connection.call(wire.FIND_COORDINATOR, 0, name)
        connection.call(wire.OFFSET_COMMIT, 2, name + struct.pack(">ihq", -1, 0, -1) + array([string(WIDE) + array(offsets)]))

    def new_partitions(self, connection: Connection) -> None:
        topic = f"topic-{self.choices.randrange(TOPICS_MAX)}"
        connection.call(wire.CREATE_TOPICS, 4, wire.create_topic(topic, 1000))
        connection.call(wire.PRODUCE, 3, produce_to_all(topic, 1000, wire.batch([b"x" * 100])))
        self.stop.wait(0.5)

    def idle_connections(self, _: Connection) -> None:
        with ExitStack() as all_of_them:
            for _number in range(3000):
                all_of_them.enter_context(Connection(self.port)).send(wire.request(wire.API_VERSIONS, 0))
            self.stop.wait(10)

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

    def begin_some(self, begins_all: bool) -> None:
        loads: list[tuple[Callable[[Connection], object], int]] = [
            (self.new_producer, 16), (self.new_transactional_id, 16), (self.new_group, 8), (self.new_partitions, 1), (self.idle_connections, 1),
            (self.write, 150), (functools.partial(self.write, size=1, ahead=1), 16), (self.read, 50), (functools.partial(self.read, pause=5), 150)]
        for step, connections in loads:
            if begins_all or self.choices.random() < 0.6:
                self.begin(step, connections)


def socket_bytes(port: int) -> int:
    """What waits in the broker's sockets. Version 2 of cgroups charges it to the container, and version 1 does not."""
    queues = re.findall(rf"^ *\d+: \w+:{port:04X} \w+:\w+ 01 (\w+):(\w+) ", Path("/proc/net/tcp").read_text(), re.MULTILINE)
    return sum(int(sent, 16) + int(received, 16) for sent, received in queues)


def memory_by_use(admin_port: int) -> dict[str, int]:
    with suppress(OSError):
        page = str(probe(admin_port, "/metrics")[1])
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


def survives(limit_mib: int, shards: int, context: Context) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    choices, admin_port = random.Random(f"{SEED} {limit_mib} {shards}"), kafka_node.free_port()
    settings = {"millrace.shards": str(shards), "millrace.admin.listener": f"127.0.0.1:{admin_port}", "millrace.metrics.partitions.max": "1",
                "log.retention.check.interval.ms": "2000", "log.segment.delete.delay.ms": "0"}
    with MemoryCgroup("millrace-mix", limit_mib * MIB) as group:
        expect(not group.missing, str(group.missing))
        broker = context.broker = context.fresh(settings)
        broker.prefix = group.prefix()
        with broker:
            for topic, partitions, config in ((WIDE, WIDE_PARTITIONS, {}), (BULK, BULK_PARTITIONS, BULK_SETTINGS), (LEDGER, 1, {})):
                confluent.create(broker, topic, partitions, config)
            ledger, loads, peak = Ledger(broker.bootstrap), Loads(broker.port, choices), {"sockets": 0}
            ledger.write()
            ledger.flush()
            for number in range(1, ROUNDS + 1):
                loads.begin_some(number == ROUNDS)
                deadline = time.monotonic() + SECONDS / ROUNDS
                while time.monotonic() < deadline and broker.alive():
                    ledger.write()
                    now = {**memory_by_use(admin_port), "sockets": socket_bytes(broker.port)}
                    now.pop("read_cache", None)
                    peak = max(peak, now, key=lambda it: sum(it.values()))
                    time.sleep(0.5)
                expect(broker.alive() and group.kills() == 0, f"{group.kills()} kills in round {number}, after {peak}:\n{broker.log_tail()}")
                choices.choice([broker.kill, broker.kill, functools.partial(broker.stop, 300)])()
                broker.start()
                loads.end()
                ledger.flush()
            found = [value for _, value in confluent.read_partitions(broker, LEDGER, 1)[0]]
            expect(found == ledger.sent and group.kills() == 0, f"{len(found)} of {len(ledger.sent)} records, {group.kills()} kills")
            context.note(f"peak {sum(peak.values()) // MIB} MiB: " + ", ".join(f"{use} {size // MIB}" for use, size in peak.items()))
            expect(sum(peak.values()) < limit_mib * MIB, f"with its sockets, the broker has exceeded the limit: {peak}")


for each in itertools.product((512, 2048), (1, 15)):
    check("memory mix: all loads at once get no broker killed in {} MiB with millrace.shards={}".format(*each), needs=("venv",), stage=FRESH,
          targets=("millrace",), long=True, seconds=SECONDS + 900)(functools.partial(survives, *each))
