"""Full disks, stalled disks and power failures, on ext4, xfs and btrfs file systems on loop devices."""

import os
import random
import time
from contextlib import ExitStack
from functools import partial

from check import FRESH, SEED, check, expect
from loop_disk import LoopDisk, run
from target import TEST_SETTINGS
from . import confluent, sigkill
from .expected_state import ExpectedState, parse, value

SMALL = {**TEST_SETTINGS, "millrace.wal.bytes": "16777216", "log.segment.bytes": "8388608"}
POWER_FAILURES = 10
PARTITIONS = 1_000
# Less than the consumer's session timeout, after which librdkafka leaves the group on its own.
STALL_SECONDS = 5


class Filler:
    """A producer without retries that keeps track of acknowledged and failed records."""

    def __init__(self, context, topic):
        from confluent_kafka import Producer
        self.client = Producer({"bootstrap.servers": context.bootstrap, "acks": "all", "retries": 0, "linger.ms": 2,
                                "message.timeout.ms": 20_000, **confluent.QUIET})
        self.topic, self.sent, self.acked, self.failed = topic, 0, {}, []

    def send(self, size=100_000):
        number, began = self.sent, time.monotonic()
        self.sent += 1

        def done(error, message):
            if error is None:
                self.acked[message.offset()] = number
            else:
                self.failed.append((error.name(), time.monotonic() - began))

        self.client.produce(self.topic, value(0, number, os.urandom(size)), partition=0, on_delivery=done)
        self.client.poll(0)

    def probe(self):
        """Sends one record. Returns its error, or None, and how long it took."""
        acked, failed, began = len(self.acked), len(self.failed), time.monotonic()
        self.send(20_000)
        expect(self.client.flush(25) == 0, "a record has neither an acknowledgement nor an error after 25 s")
        seconds = time.monotonic() - began
        expect(len(self.acked) + len(self.failed) == acked + failed + 1, "one record has more than one result")
        return (None if len(self.acked) > acked else self.failed[-1][0]), seconds

    def fill(self, seconds=60):
        """Sends records until the disk is full."""
        deadline = time.monotonic() + seconds
        while not self.failed:
            expect(time.monotonic() < deadline, f"the disk is not full after {seconds} s")
            self.send()
            while len(self.client) > 100:
                self.client.poll(0.1)
        expect(self.client.flush(25) == 0, "records have neither an acknowledgement nor an error after 25 s")
        names = {name for name, _ in self.failed}
        expect(names == {"KAFKA_STORAGE_ERROR"}, f"unexpected errors: {names}")


def expect_acknowledged(context, topic, acked):
    """Reads the topic and expects every acknowledged record at its offset."""
    reader = confluent.consumer(context, "disk-verify", **{"enable.partition.eof": True})
    from confluent_kafka import TopicPartition
    reader.assign([TopicPartition(topic, 0, 0)])
    found, deadline = {}, time.monotonic() + 60
    while True:
        expect(time.monotonic() < deadline, f"reading {topic} took more than 60 s")
        messages = reader.consume(500, timeout=1)
        ends = [each for each in messages if each.error() and each.error().name() == "_PARTITION_EOF"]
        for each in messages:
            expect(each.error() is None or each in ends, f"reading {topic}: {each.error()}")
            if each.error() is None:
                record = parse(each.value())
                expect(record is not None, f"{topic}@{each.offset()} is corrupt")
                found[each.offset()] = record[1]
        if ends:
            break
    reader.close()
    lost = {offset: number for offset, number in acked.items() if found.get(offset) != number}
    expect(not lost, f"{len(lost)} acknowledged records of {topic} are lost, such as {next(iter(lost.items()), None)}")


def free_space(context, cycle, topic):
    """Frees disk space in one of three ways. Returns the name of the method used."""
    from confluent_kafka import TopicPartition
    from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
    client = confluent.admin(context)
    method = ("delete topic", "delete records", "retention")[cycle % 3]
    if method == "delete topic":
        confluent.wait_for_all(client.delete_topics([topic]))
    elif method == "delete records":
        confluent.wait_for_all(client.delete_records([TopicPartition(topic, 0, -1)]))
    else:
        entry = ConfigEntry("retention.bytes", "8388608", incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[entry])
        confluent.wait_for_all(client.incremental_alter_configs([resource]))
    return method


def fill_cycle(context, disk, cycle, steady):
    """Fills the disk, checks errors and reads, frees space, and waits until appends succeed again."""
    topic = f"fill-{cycle}"
    confluent.create(context, topic, 1)
    filler = Filler(context, topic)
    filler.fill()
    error, failed_in = filler.probe()
    if error and failed_in > 1:
        # The machine may have stalled.
        error, failed_in = filler.probe()
    expect(error == "KAFKA_STORAGE_ERROR", f"cycle {cycle}: a record on a full disk: {error}")
    expect(failed_in <= 1, f"cycle {cycle}: the error came after {failed_in:.1f} s")
    if cycle % 2:
        context.broker.kill()
        context.broker.start()
        # Recovery moved the content of the write-ahead logs to segments, which may have freed some space.
        again = Filler(context, topic)
        again.fill()
        filler.acked.update(again.acked)
    expect_acknowledged(context, topic, filler.acked)
    expect_acknowledged(context, "steady", steady.acked)
    full, began = disk.free_mib(), time.monotonic()
    method = free_space(context, cycle, topic)
    # Each partition retries on its own. The limits are below the 60 s after which files are deleted anyway.
    for name in (topic, "steady") if cycle % 3 else ("steady",):
        while (result := Filler(context, name).probe()[0]) is not None:
            expect(time.monotonic() - began < 20,
                   f"cycle {cycle}: {name} 20 s after {method}, {disk.free_mib()} MiB free: {result}")
            time.sleep(0.1)
    resumed_in = time.monotonic() - began
    for _ in range(20):
        steady.send(1000)
    expect(steady.client.flush(20) == 0 and not steady.failed, f"cycle {cycle}: {steady.failed[:1]}")
    # Files are deleted immediately only while the disk is full, so keep it full until the space is free.
    filler = Filler(context, topic if cycle % 3 else "steady")
    while disk.free_mib() < full + 50:
        expect(time.monotonic() - began < 40, f"cycle {cycle}: {disk.free_mib()} MiB free 40 s after {method}")
        for _ in range(20):
            filler.send()
        expect(filler.client.flush(20) == 0,
               f"cycle {cycle}: records have neither an acknowledgement nor an error after 20 s")
    return failed_in, resumed_in


def failing_partitions(context, partitions, content):
    """Sends a record to each of these partitions. Returns the partitions where it failed."""
    from confluent_kafka import Producer
    client = Producer({"bootstrap.servers": context.bootstrap, "acks": "all", "retries": 0, "linger.ms": 2,
                       "message.timeout.ms": 60_000, **confluent.QUIET})
    errors = {}
    for partition in partitions:
        def done(error, _, partition=partition):
            errors.update({partition: error.name()} if error else {})
        client.produce("many", content, partition=partition, on_delivery=done)
    expect(client.flush(65) == 0, "records have neither an acknowledgement nor an error after 65 s")
    expect(set(errors.values()) <= {"KAFKA_STORAGE_ERROR"}, f"unexpected errors: {set(errors.values())}")
    return set(errors)


def fill_and_free(context, kind, mib, cycles):
    with LoopDisk(context.work, kind, mib) as disk:
        broker = context.broker = context.fresh(SMALL)
        broker.data = disk.path / "data"
        with broker:
            confluent.create(context, "steady", 1)
            steady = Filler(context, "steady")
            for _ in range(100):
                steady.send(1000)
            expect(steady.client.flush(20) == 0 and not steady.failed, f"{steady.failed[:1]}")
            times = [fill_cycle(context, disk, cycle, steady) for cycle in range(cycles)]
            expect_acknowledged(context, "steady", steady.acked)
            code = broker.stop()
        expect(code == 0, f"SIGTERM: exit code {code}\n{broker.log_tail()}")
        disk.unmount()
    context.note(f"{kind}: {len(times)} cycles, appends fail after at most {max(t[0] for t in times):.2f} s "
                 f"and resume after at most {max(t[1] for t in times):.1f} s")


# The minimum size of an xfs file system is 300 MiB.
FULL = {kind: (cycles, partial(fill_and_free, kind=kind, mib=size, cycles=cycles))
        for kind, size, cycles in (("ext4", 256, 5), ("xfs", 320, 3), ("btrfs", 400, 3))}
for name, (count, fill) in FULL.items():
    check(f"full disk, {name}: appends fail, reads and deletions work, appends resume, {count} times",
          needs=("venv", "loop"), stage=FRESH, seconds=180, targets=("millrace",), quick=False, long=name != "ext4")(fill)


@check("full disk, ext4: the broker starts again although it never had room for a write-ahead log",
       needs=("venv", "loop"), stage=FRESH, seconds=120, targets=("millrace",), quick=False)
def restart_without_wal(context):
    with LoopDisk(context.work, "ext4", 16) as disk:
        broker = context.broker = context.fresh(SMALL)
        broker.data = disk.path / "data"
        with broker:
            confluent.create(context, "small", 1)
            filler = Filler(context, "small")
            expect(filler.probe()[0] is None, "an append fails before the disk is full")
            for _ in range(3):
                broker.kill()
                # The kernel may keep the files of a killed process open for a while.
                with ExitStack() as held, disk.filled():
                    for file in broker.data.glob("millrace-reserve-*"):
                        held.enter_context(open(file, "rb"))
                    broker.start()
                    expect_acknowledged(context, "small", filler.acked)
        disk.unmount()


def overwrite_on_full_disk(context, kind: str) -> None:
    """Other files take all space, so that the broker cannot even overwrite its write-ahead log."""
    with LoopDisk(context.work, kind, 400) as disk:
        broker = context.broker = context.fresh(SMALL)
        broker.data = disk.path / "data"
        with broker:
            confluent.create(context, "small", 1)
            filler = Filler(context, "small")
            expect(filler.probe()[0] is None, "an append fails before the disk is full")
            # On xfs, only blocks that are shared with a copy need new space.
            confluent.until(lambda: list(broker.data.glob("millrace-wal-*[0-9]")), "there is no WAL file")
            for file in broker.data.glob("millrace-wal-*[0-9]"):
                run("cp", "--reflink=always", file, disk.path)
            with disk.filled():
                confluent.until(lambda: filler.probe()[0], "appends do not fail on a full disk", seconds=60)
            confluent.until(lambda: filler.probe()[0] is None, "appends do not resume", seconds=30)
            broker.kill()
            broker.start()
            expect_acknowledged(context, "small", filler.acked)
        disk.unmount()


@check("full disk, btrfs: appends resume after the write-ahead log could not be overwritten",
       needs=("venv", "loop"), stage=FRESH, seconds=120, targets=("millrace",), quick=False)
def overwrite_btrfs(context):
    overwrite_on_full_disk(context, "btrfs")


@check("full disk, xfs: appends resume after a write-ahead log with reflinks could not be overwritten",
       needs=("venv", "loop"), stage=FRESH, seconds=120, targets=("millrace",), quick=False, long=True)
def overwrite_xfs(context):
    overwrite_on_full_disk(context, "xfs")


@check("full disk, 1,000 partitions: all accept appends again after space is freed",
       needs=("venv", "loop"), stage=FRESH, seconds=300, targets=("millrace",), quick=False, long=True)
def full_many(context):
    """The space is freed by deleting a file that does not belong to the broker."""
    with LoopDisk(context.work, "ext4", 700) as disk:
        ballast = disk.path / "ballast"
        with open(ballast, "wb") as file:
            os.posix_fallocate(file.fileno(), 0, 300 << 20)
        broker = context.broker = context.fresh({**SMALL, "millrace.wal.bytes": "33554432"})
        broker.data = disk.path / "data"
        with broker:
            confluent.create(context, "many", PARTITIONS)
            everything = set(range(PARTITIONS))
            left, began = everything, time.monotonic()
            # A few may still find room for a record of four bytes. If filling is slow, idle partitions return their reserved space.
            while len(left) >= 0.1 * PARTITIONS:
                while left:
                    expect(time.monotonic() - began < 120, f"{len(left)} partitions still accept records after 120 s")
                    left = left - failing_partitions(context, left, os.urandom(30_000))
                left = everything - failing_partitions(context, everything, b"full")
            ballast.unlink()
            left, began = everything, time.monotonic()
            while left := failing_partitions(context, left, b"free"):
                waited = time.monotonic() - began
                expect(waited < 30, f"{len(left)} partitions still fail {waited:.1f} s after space was freed")
                time.sleep(0.1)
            resumed_in = time.monotonic() - began
            code = broker.stop()
        expect(code == 0, f"SIGTERM: exit code {code}\n{broker.log_tail()}")
        disk.unmount()
    context.note(f"all {PARTITIONS} partitions accept records after {resumed_in:.1f} s")


def acknowledgement_rate(expected):
    """Measures the acknowledged records per second, for one second."""
    before, began = expected.count(), time.monotonic()
    time.sleep(1)
    return (expected.count() - before) / (time.monotonic() - began)


@check("stalled disk: no acknowledgements, the consumer stays in its group, and throughput recovers",
       needs=("venv", "loop"), stage=FRESH, seconds=90, targets=("millrace",), quick=False)
def stalled(context):
    expected = ExpectedState(sigkill.PARTITIONS)
    with LoopDisk(context.work, "ext4", 512) as disk:
        broker = context.broker = context.fresh(TEST_SETTINGS)
        broker.data = disk.path / "data"
        with broker:
            confluent.create(context, sigkill.TOPIC, sigkill.PARTITIONS)
            producer = sigkill.Producer(broker.bootstrap, expected, 1)
            reader, joined = sigkill.Reader(context, expected), []
            assign, reader.assign = reader.assign, lambda *given: (joined.append(1), assign(*given))
            producer.start()
            reader.start()
            confluent.until(lambda: expected.commits, "no committed offset after 20 s", seconds=20)
            rate = acknowledgement_rate(expected)
            disk.freeze()
            try:
                # Acknowledgements of earlier records may still be on their way.
                sent, rss = list(expected.sent), broker.rss_mib()
                time.sleep(STALL_SECONDS)
                grown = broker.rss_mib() - rss
                expect(expected.sent != sent, "no records were sent while the disk was frozen")
                late = sum(number >= first for first, acked in zip(sent, expected.acked) for number in list(acked))
                expect(late == 0, f"{late} records were acknowledged while the disk was frozen")
            finally:
                disk.thaw()
            expect(broker.alive(), f"the broker exited:\n{broker.log_tail()}")
            backlog = sum(expected.sent)
            confluent.until(lambda: expected.count() >= backlog, "records are not acknowledged after the disk was thawed", 30)
            for _ in range(30):
                if (after := acknowledgement_rate(expected)) > rate / 2:
                    break
            producer.finish()
            time.sleep(2)
            expect(len(joined) == 1, f"the consumer joined the group {len(joined)} times")
            reader.finish()
            total = sigkill.verify(context, expected)
            code = broker.stop()
        disk.unmount()
    context.note(f"{rate:.0f} records/s before, {after:.0f} after, {total} in total; memory grew by {grown} MiB")
    expect(not expected.problems, "; ".join(expected.problems))
    expect(after > rate / 2, f"{rate:.0f} records/s before the stall, {after:.0f} after")
    expect(grown < 64, f"memory grew by {grown} MiB while the disk was frozen")
    expect(code == 0, f"SIGTERM: exit code {code}\n{broker.log_tail()}")


def power_failures(context, kind, count=POWER_FAILURES):
    rng, expected, acked = random.Random(SEED), ExpectedState(sigkill.PARTITIONS), []
    with LoopDisk(context.work, kind, 512) as disk:
        broker = context.broker = context.fresh({**TEST_SETTINGS, "log.segment.bytes": "1048576"})
        broker.data = disk.path / "data"
        with broker:
            confluent.create(context, sigkill.TOPIC, sigkill.PARTITIONS)
            producer = sigkill.Producer(broker.bootstrap, expected, SEED)
            producer.start()
            for cycle in range(count):
                before = expected.count()
                confluent.until(lambda: expected.count() > before or expected.problems,
                                f"cycle {cycle}: no acknowledgement", seconds=30)
                time.sleep(rng.uniform(0.1, 1))
                expect(broker.alive(), f"cycle {cycle}: the broker exited on its own:\n{broker.log_tail()}")
                # A broker without power acknowledges nothing. While XFS shuts down, it can report a flush as complete whose
                # metadata is lost, so the broker must not see the result.
                broker.freeze()
                disk.shut_down()
                broker.kill()
                acked.append(expected.count() - before)
                disk.unmount()
                disk.mount()
                broker.start()
            producer.finish()
            total = sigkill.verify(context, expected)
            code = broker.stop()
        disk.unmount()
    context.note(f"{kind}: {len(acked)} power failures, {total} records, {min(acked)} to {max(acked)} acknowledged "
                 "between two failures")
    expect(not expected.problems, "; ".join(expected.problems))
    expect(total == sum(expected.sent), f"{sum(expected.sent)} records were sent and acknowledged, {total} were read")
    expect(code == 0, f"SIGTERM: exit code {code}\n{broker.log_tail()}")


@check("power failure, ext4: every acknowledged record is recovered, 10 times", needs=("venv", "loop"),
       stage=FRESH, seconds=120, targets=("millrace",), quick=False)
def power_ext4(context):
    power_failures(context, "ext4")


@check("power failure, xfs: every acknowledged record is recovered, 10 times", needs=("venv", "loop"),
       stage=FRESH, seconds=120, targets=("millrace",), quick=False)
def power_xfs(context):
    power_failures(context, "xfs")


@check("power failure, btrfs: every acknowledged record is recovered, 3 times", needs=("venv", "loop"),
       stage=FRESH, seconds=120, targets=("millrace",), quick=False)
def power_btrfs(context):
    power_failures(context, "btrfs", 3)
