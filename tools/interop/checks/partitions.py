"""Many partitions: time to create them and to recover after SIGKILL, and memory and descriptors per idle partition.

`INTEROP_GIB` sets how much is written before the kill (default 0.25).
"""

import os
import struct
import threading
import time

from check import FRESH, check, expect
from client import tool
from target import TEST_SETTINGS
from . import wire
from .wire import Connection

MIB = 1 << 20
COUNT, TOPIC = 1000, "many"
FILES_MAX = 2_000
SHARDS = int(TEST_SETTINGS["millrace.shards"])
# Descriptors that belong to no partition: sockets, io_uring rings, write-ahead logs, the metadata log.
OTHER_DESCRIPTORS = 200


def retry(call, seconds=60):
    """Retries after connection errors. Returns the result."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return call()
        except OSError:
            expect(time.monotonic() < deadline, f"no response within {seconds} s")
            time.sleep(0.002)


def append(connection, topic, partition, block):
    """Sends a batch until it is acknowledged. New partitions may not be available yet."""
    deadline = time.monotonic() + 30
    while True:
        error, _ = wire.produced(connection.call(wire.PRODUCE, 3, wire.produce_body(topic, block, partition)))
        if error == 0:
            return
        expect(error in (3, 5, 6) and time.monotonic() < deadline, f"{topic}-{partition}: error {error}")
        time.sleep(0.002)


def append_after_restart(port, partition, block):
    """Appends a batch, and reconnects until the broker accepts it."""

    def once():
        with Connection(port, seconds=60) as connection:
            append(connection, TOPIC, partition, block)

    retry(once)


def fill(port, topic, total):
    """Writes `total` bytes, evenly distributed over all partitions. Returns the bytes and the records per partition."""
    block = wire.batch([os.urandom(15_000) for _ in range(64)])
    frames = [wire.request(wire.PRODUCE, 3, wire.produce_body(topic, block, partition)) for partition in range(COUNT)]
    rounds = max(total // len(block) // COUNT, 1)
    with Connection(port, seconds=60) as connection:
        slots = threading.Semaphore(16)

        def send():
            for _ in range(rounds):
                for frame in frames:
                    slots.acquire()
                    connection.send(frame)

        sender = threading.Thread(target=send, daemon=True)
        sender.start()
        for _ in range(rounds * COUNT):
            error, _ = wire.produced(connection.receive()[1])
            expect(error == 0, f"filling {topic}: error {error}")
            slots.release()
        sender.join()
    return rounds * COUNT * len(block), rounds * 64


def ends(connection, topic, count):
    """Returns the error code and end offset of every partition, from one request."""
    bodies = [struct.pack(">iq", partition, -1) for partition in range(count)]
    body = struct.pack(">i", -1) + wire.array([wire.string(topic) + wire.array(bodies)])
    reader = wire.Reader(connection.call(wire.LIST_OFFSETS, 1, body))
    reader.take("i")
    reader.string()
    found = {}
    for _ in range(reader.take("i")):
        partition, error, _, offset = reader.take("ihqq")
        found[partition] = (error, offset)
    return found


def kill_and_start(broker):
    """Kills the broker and starts it again. Returns the time of the kill."""
    began = time.monotonic()
    broker.kill()
    broker.start()
    return began


def expect_end_offsets(port, topic, count, end):
    with Connection(port) as connection:
        found = ends(connection, topic, count)
        if any(error in (3, 5, 6) for error, _ in found.values()):
            raise ConnectionError("some partitions are not available yet")
    wrong = {partition: each for partition, each in found.items() if each != (0, end)}
    expect(not wrong and len(found) == count, f"{len(wrong)} partitions have wrong offsets: {list(wrong.items())[:3]}")


@check(f"partitions: {COUNT} created with kafka-topics, idle, and recovered after SIGKILL", needs=("jars",), stage=FRESH,
       seconds=900 if "INTEROP_GIB" in os.environ else 150, targets=("millrace",), quick=False, long=True)
def thousand(context):
    total = int(float(os.environ.get("INTEROP_GIB", "0.25")) * (1 << 30))
    with context.fresh(TEST_SETTINGS) as broker:
        memory, open_before = broker.rss_mib(), broker.descriptors()
        began = time.monotonic()
        tool("org.apache.kafka.tools.TopicCommand", "--bootstrap-server", broker.bootstrap, "--create", "--topic",
             TOPIC, "--partitions", str(COUNT), "--replication-factor", "1")
        created_in = time.monotonic() - began
        with Connection(broker.port) as connection:
            for partition in range(COUNT):
                append(connection, TOPIC, partition, wire.batch([b"first"]))
        context.note(f"created in {created_in:.1f} s including the JVM startup, "
                     f"a record in each after {time.monotonic() - began:.1f} s")
        # The broker writes the cached end of a log after 5 s without appends, and releases its memory later.
        time.sleep(25)
        idle = broker.rss_mib() - memory
        context.note(f"idle: {idle * 1024 / COUNT:.1f} KiB of memory and "
                     f"{(broker.descriptors() - open_before) / COUNT:.2f} descriptors per partition")
        written, records = fill(broker.port, TOPIC, total)
        peak = broker.descriptors()
        began = kill_and_start(broker)
        append_after_restart(broker.port, 0, wire.batch([b"last"]))
        first = time.monotonic() - began
        with Connection(broker.port, seconds=60) as connection:
            for partition in range(1, COUNT):
                append(connection, TOPIC, partition, wire.batch([b"last"]))
        retry(lambda: expect_end_offsets(broker.port, TOPIC, COUNT, records + 2))
        context.note(f"SIGKILL with {written / (1 << 30):.2f} GiB: first acknowledgement after {first:.2f} s, "
                     f"all partitions writable after {time.monotonic() - began:.2f} s")
        # A second kill right after the first: recovery must work with the files that the first one left.
        began = kill_and_start(broker)
        retry(lambda: expect_end_offsets(broker.port, TOPIC, COUNT, records + 2))
        with Connection(broker.port, seconds=60) as connection:
            for partition in range(COUNT):
                append(connection, TOPIC, partition, wire.batch([b"again"]))
        retry(lambda: expect_end_offsets(broker.port, TOPIC, COUNT, records + 3))
        context.note(f"second SIGKILL: all partitions writable after {time.monotonic() - began:.2f} s")
        peak = max(peak, broker.descriptors())
        context.note(f"at most {peak} descriptors")
        expect(peak <= SHARDS * FILES_MAX + OTHER_DESCRIPTORS, f"{peak} open descriptors")
        expect(broker.alive(), f"the broker has exited:\n{broker.log_tail()}")


@check("partitions: time from SIGKILL to the first acknowledgement with 100 partitions, 10 times", stage=FRESH,
       seconds=90, targets=("millrace",))
def recovery_time(context):
    with context.fresh(TEST_SETTINGS) as broker:
        with Connection(broker.port) as connection:
            error = wire.created(connection.call(wire.CREATE_TOPICS, 4, wire.create_topic(TOPIC, 100)))
            expect(error == 0, f"creating the topic: error {error}")
        times, block = [], wire.batch([os.urandom(1000)])
        for _ in range(10):
            with Connection(broker.port) as connection:
                for partition in range(100):
                    append(connection, TOPIC, partition, block)
            began = kill_and_start(broker)
            append_after_restart(broker.port, len(times), block)
            times.append(time.monotonic() - began)
        retry(lambda: expect_round_offsets(broker.port))
        context.note(f"median {sorted(times)[5]:.3f} s, slowest {max(times):.3f} s")


def expect_round_offsets(port):
    """Expects ten records in every partition, and one more in the ten that got the first append after a restart."""
    with Connection(port) as connection:
        found = ends(connection, TOPIC, 100)
        if any(error in (3, 5, 6) for error, _ in found.values()):
            raise ConnectionError("some partitions are not available yet")
    wrong = {partition: each for partition, each in found.items() if each != (0, 11 if partition < 10 else 10)}
    expect(not wrong, f"wrong end offsets: {wrong}")
