"""`millrace.memory.bytes` limits the memory of the broker under any load. Requests beyond the limit wait and do not fail.

`INTEROP_LOAD_SECONDS` sets the duration of the load with stalled consumers (default 18).
"""

import os
import socket
import threading
import time

from check import FRESH, check, expect
from cgroup import MemoryCgroup
from target import TEST_SETTINGS
from . import wire
from .confluent import until
from .wire import Connection

MIB = 1 << 20
MEMORY_BYTES = 256 * MIB
# Memory outside the limit: code, stacks, io_uring rings and tables (25 MiB per shard before the first request), the 8 MiB
# that a shard may admit in one event-loop iteration, and memory that the allocator has not returned yet.
FIXED = 96 * MIB
# Maximum memory of the process. Where cgroups are available, the kernel kills it above this limit.
RSS_MAX = MEMORY_BYTES * 12 // 10 + FIXED
TOPIC, PARTITIONS = "memory", 6
PRODUCERS, IN_FLIGHT, LAGGING, TAILING, SLOW, STALLED = 6, 8, 8, 2, 2, 100
# Read rate of slow consumers, in bytes/s. The broker must not disconnect them, unlike stalled ones.
SLOW_RATE = 1 << 19
# Slow and stalled consumers read this topic. It has no retention, and a response exceeds the socket buffers.
RETAINED, RETAINED_BATCHES, STALLED_REQUESTS = "retained", 8, 10
BASELINE_SECONDS, RECOVERY_SECONDS = 6, 20
STALLED_SECONDS = int(os.environ.get("INTEROP_LOAD_SECONDS", "18"))
# Minimum throughput of active consumers beside stalled ones, in percent of the throughput without them. An idle machine
# reaches more than 80.
THROUGHPUT_MIN_PERCENT = 60
ATTEMPTS_MAX = 3
# Default `request.timeout.ms` of Kafka clients, in seconds.
REQUEST_TIMEOUT_SECONDS = 30

# The read cache is resident memory outside of the limit.
SETTINGS = {**TEST_SETTINGS, "millrace.memory.bytes": str(MEMORY_BYTES), "millrace.wal.bytes": str(128 * MIB),
            "log.retention.check.interval.ms": "1000", "log.segment.delete.delay.ms": "0", "millrace.read.cache.bytes": "0"}
RETENTION = [("segment.bytes", str(32 * MIB)), ("retention.bytes", str(192 * MIB)), ("file.delete.delay.ms", "0")]
RETAINED_FETCH = wire.request(
    wire.FETCH, 4, wire.fetch_body(RETAINED, 0, 0, max_bytes=50 * MIB, partition_max_bytes=50 * MIB))


def large_batch():
    return wire.batch([os.urandom(16_000) for _ in range(60)])


class Load:
    """Client threads that run until they are stopped. Collects their errors."""

    def __init__(self, port):
        self.port, self.stop, self.errors, self.threads = port, threading.Event(), [], []
        self.moved, self.last, self.slowest = {}, {}, 0.0

    def begin(self, name, body, number):
        self.moved.setdefault(name, 0)

        def run():
            try:
                with Connection(self.port, seconds=REQUEST_TIMEOUT_SECONDS) as connection:
                    body(name, number, connection)
            except Exception as error:
                self.errors.append(f"{name} {number}: {error!r}")

        self.threads.append(threading.Thread(target=run, daemon=True))
        self.threads[-1].start()

    def count(self, name, number, amount):
        self.moved[name] += amount
        self.last[name, number] = time.monotonic()

    def produce(self, name, number, connection):
        """Produces as fast as possible with many requests in flight, which exceeds the memory of the broker."""
        block = large_batch()
        frame = wire.request(wire.PRODUCE, 3, wire.produce_body(TOPIC, block, number % PARTITIONS))
        sent = []
        slots = threading.Semaphore(IN_FLIGHT)

        def send():
            while not self.stop.is_set():
                if slots.acquire(timeout=1):
                    sent.append(time.monotonic())
                    connection.send(frame)

        sender = threading.Thread(target=send, daemon=True)
        sender.start()
        while sender.is_alive() or sent:
            if not sent:
                time.sleep(0.01)
                continue
            error, _ = wire.produced(connection.receive()[1])
            expect(error == 0, f"error {error}")
            self.slowest = max(self.slowest, time.monotonic() - sent.pop(0))
            slots.release()
            self.count(name, number, len(block))

    def consume(self, name, number, connection):
        """Consumes from the oldest or the newest record, and starts over after falling behind the log start offset."""
        partition = number % PARTITIONS
        offset = -1
        while not self.stop.is_set():
            if offset < 0:
                offset = wire.earliest(connection, TOPIC, partition)
            body = wire.fetch_body(TOPIC, offset, partition, max_bytes=50 * MIB, partition_max_bytes=50 * MIB)
            error, high, records = wire.fetched(connection.call(wire.FETCH, 4, body))
            expect(error in (0, 1), f"error {error}")
            self.count(name, number, len(records))
            offset = -1 if error else high if name == "tailing" else wire.next_offset(records) or offset
            time.sleep(0.05 if name == "lagging" else 0)

    def read_slowly(self, name, number, connection):
        """Reads slowly, so that a response takes longer than other clients may wait for its memory."""
        connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SLOW_RATE // 10)
        while not self.stop.is_set():
            connection.send(RETAINED_FETCH)
            left = int.from_bytes(connection.socket.recv(4, socket.MSG_WAITALL), "big")
            while left > 0 and not self.stop.is_set():
                got = len(connection.socket.recv(min(left, SLOW_RATE // 10)))
                expect(got > 0, "the broker disconnected a slow consumer")
                left -= got
                self.count(name, number, got)
                time.sleep(got / SLOW_RATE)

    def rates(self, seconds):
        """Measures the throughput of each kind of client, in MiB/s."""
        before, began = dict(self.moved), time.monotonic()
        time.sleep(seconds)
        passed = time.monotonic() - began
        return {name: (self.moved[name] - before[name]) / MIB / passed for name in before}


def stalled(port):
    """Opens a consumer that requests more than the socket buffers hold, and does not read."""
    connection = Connection(port)
    connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    connection.send(RETAINED_FETCH * STALLED_REQUESTS)
    return connection


def is_disconnected(connection):
    """Returns whether the broker has closed the connection, without reading from it."""
    # The state is the first byte of `struct tcp_info`; 1 is TCP_ESTABLISHED.
    return connection.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 8)[0] != 1


@check(f"memory: the limit holds under mixed load with {STALLED} stalled consumers", stage=FRESH,
       seconds=130 + ATTEMPTS_MAX * STALLED_SECONDS, targets=("millrace",), quick=False)
def limit(context):
    with MemoryCgroup("millrace-interop", RSS_MAX) as group:
        context.note(group.missing or f"in a cgroup with a limit of {group.limit // MIB} MiB")
        broker = context.fresh(SETTINGS)
        broker.prefix = group.prefix()
        with broker:
            context.broker = broker
            under_load(context, broker)
            expect(group.kills() == 0, f"the kernel killed {group.kills()} processes for exceeding the limit")


def stall_consumers(context, broker, load):
    """Adds stalled consumers for a while. Returns the percentage of their throughput that the active ones keep."""
    baseline = load.rates(BASELINE_SECONDS)
    held = [stalled(broker.port) for _ in range(STALLED)]
    busy = load.rates(STALLED_SECONDS)
    disconnected = sum(map(is_disconnected, held))
    for connection in held:
        connection.close()
    # Clients that waited for the memory of the stalled consumers must continue now.
    freed = time.monotonic()

    def idle():
        return [client for client, last in dict(load.last).items() if last < freed]
    until(lambda: load.errors or not idle(), lambda: f"no progress after the stalled consumers were closed: {idle()}", RECOVERY_SECONDS)
    for kind in baseline:
        context.note(f"{kind} {baseline[kind]:.0f} MiB/s, {busy[kind]:.0f} beside stalled consumers")
    percent = 100 * (busy["lagging"] + busy["tailing"]) / (baseline["lagging"] + baseline["tailing"])
    context.note(f"active consumers keep {percent:.0f} % of their throughput; {disconnected} of {STALLED} stalled consumers disconnected")
    return percent


def under_load(context, broker):
    with Connection(broker.port) as connection:
        for topic, partitions, configs in ((TOPIC, PARTITIONS, RETENTION), (RETAINED, 1, [])):
            body = wire.create_topic(topic, partitions, configs=configs)
            expect(wire.created(connection.call(wire.CREATE_TOPICS, 4, body)) == 0, "cannot create the topic")
        time.sleep(1)
        for _ in range(RETAINED_BATCHES):
            body = wire.produce_body(RETAINED, large_batch(), 0)
            error, _ = wire.produced(connection.call(wire.PRODUCE, 3, body))
            expect(error == 0, f"error {error}")
    load = Load(broker.port)
    for kind, body, count in (("producers", load.produce, PRODUCERS), ("lagging", load.consume, LAGGING),
                              ("tailing", load.consume, TAILING), ("slow", load.read_slowly, SLOW)):
        for number in range(count):
            load.begin(kind, body, number)
    time.sleep(2)
    # Another program can start to use the machine during a measurement. A broker that starves consumers fails each time.
    for _ in range(ATTEMPTS_MAX):
        percent = stall_consumers(context, broker, load)
        if percent >= THROUGHPUT_MIN_PERCENT:
            break
    load.stop.set()
    for thread in load.threads:
        thread.join(REQUEST_TIMEOUT_SECONDS)
    peak = broker.rss_mib("VmHWM")
    context.note(f"slowest acknowledgement {load.slowest:.2f} s; peak memory {peak} MiB of {RSS_MAX // MIB} MiB "
                 f"(millrace.memory.bytes: {MEMORY_BYTES // MIB} MiB)")
    expect(broker.alive(), f"the broker has exited:\n{broker.log_tail()}")
    expect(not load.errors, f"{len(load.errors)} clients got errors, such as {load.errors[:3]}")
    expect(len(load.last) == PRODUCERS + LAGGING + TAILING + SLOW, "some clients made no progress at all")
    expect(percent >= THROUGHPUT_MIN_PERCENT, f"active consumers keep only {percent:.0f} % of their throughput")
    expect(peak <= RSS_MAX // MIB, f"{peak} MiB of memory, limit {RSS_MAX // MIB} MiB")
