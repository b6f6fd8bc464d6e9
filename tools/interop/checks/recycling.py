"""Segments that overwrite the files of deleted ones. Deleted records must reach no client, no backup and no Apache Kafka."""

import contextlib
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from check import FRESH, Context, check, expect
from loop_disk import LoopDisk

from target import TEST_SETTINGS, Broker, Kafka

from . import confluent
from .corruption import tools

TOPIC = "recycled"
SETTINGS = {**TEST_SETTINGS, "millrace.wal.bytes": 16 << 20, "log.segment.bytes": 1 << 20, "log.segment.delete.delay.ms": 0}
# A segment has eight records, each of which is written directly.
RECORD_BYTES, SEGMENT_RECORDS = 125_000, 8
OPTIONS = {"stage": FRESH, "targets": ("millrace",), "seconds": 300}


def value(offset: int) -> bytes:
    return b"<%08d>" % offset * (RECORD_BYTES // 10)


class Log:
    """The only partition of a broker."""

    def __init__(self, context: Context) -> None:
        self.context, self.broker, self.start, self.end = context, context.broker, 0, 0
        self.path = self.broker.log_dirs[0] / f"{TOPIC}-0"
        confluent.create(context, TOPIC)

    def append(self, count: int) -> None:
        confluent.produce(self.context, TOPIC, [(0, value(self.end + n)) for n in range(count)], **{"batch.num.messages": 1})
        self.end += count

    def delete_sealed(self) -> None:
        from confluent_kafka import TopicPartition
        client, self.start = confluent.admin(self.context), int(self.active().stem)
        confluent.wait_for_all(client.delete_records([TopicPartition(TOPIC, 0, self.start)]))
        confluent.until(lambda: not list(self.path.glob("*.timeindex*")), "the deleted segments are still there")

    def active(self) -> Path:
        return max(self.path.glob("*.log"))

    def recycle(self) -> None:
        """Appends until the active segment has old bytes. On a slow machine, the partition may become idle first."""
        def has_old_bytes() -> bool:
            self.append(2 * SEGMENT_RECORDS + (2 - self.end) % SEGMENT_RECORDS)
            self.delete_sealed()
            self.append(SEGMENT_RECORDS)
            return self.has_deleted_records(self.active())

        confluent.until(has_old_bytes, "no segment is recycled", 120)

    def has_deleted_records(self, file: Path) -> bool:
        content = file.read_bytes()
        return any(value(offset)[:10] in content for offset in range(self.start))

    def expect_served_by(self, broker: Broker) -> None:
        self.context.broker = broker
        with broker:
            [found] = confluent.read_partitions(self.context, TOPIC, 1)
        expect(found == [(offset, value(offset)) for offset in range(self.start, self.end)],
               f"expected the offsets {self.start} to {self.end}, and found other records at {[offset for offset, _ in found]}")


@contextlib.contextmanager
def running(context: Context, file_system: str, settings: dict[str, object]) -> Iterator[Log]:
    with LoopDisk(context.work, file_system, 1024) as disk:
        context.broker = context.fresh({**SETTINGS, "log.dirs": disk.path / "data", **settings})
        with context.broker:
            yield Log(context)


def restored(context: Context, backup: Path) -> Broker:
    broker = context.fresh(SETTINGS, f"{backup.name}-restored")
    tools(context, "restore", backup, "--to", broker.data, code=0)
    return broker


def crash_and_back_up(context: Context, log: Log) -> None:
    log.recycle()
    data, backup = log.path.parent, context.work / "backup"
    log.broker.kill()
    out = tools(context, "verify", "--deep", data, code=0)
    expect("incomplete write" not in out, f"verify sees the old bytes: {out}")
    tools(context, "repair", data, code=0)
    # A backup copies everything after a corrupt batch.
    subprocess.run(["cp", "-a", data, context.work / "corrupt"], check=True)
    with open(context.work / "corrupt" / log.path.name / log.active().name, "r+b") as file:
        file.write(bytes(8))
    subprocess.run([context.target.binary.with_name("millrace-tools"), "backup", context.work / "corrupt", "--to", f"{backup}-corrupt"],
                   check=False, capture_output=True)
    tools(context, "backup", data, "--to", backup, code=0)
    copies = list(context.work.glob(f"backup*/*/{log.path.name}/{log.active().name}"))
    expect(len(copies) == 2 and not any(map(log.has_deleted_records, copies)), f"deleted records are in one of {copies}")
    log.expect_served_by(restored(context, backup))
    log.expect_served_by(log.broker)
    expect(not any(map(log.has_deleted_records, log.path.iterdir())), "deleted records have survived the restart")


@check("recycling: deleted records reach neither a recovery, nor a backup, nor Apache Kafka", needs=("venv", "loop", "jars"), **OPTIONS)
def old_bytes(context: Context) -> None:
    with running(context, "ext4", {}) as log:
        crash_and_back_up(context, log)
        with log.broker:
            log.recycle()
        log.expect_served_by(Kafka(context.work, "kafka", {"log.dirs": log.path.parent}))


@check("recycling: a slow backup does not copy the new content of a deleted segment", needs=("venv", "loop"), **OPTIONS)
def during_backup(context: Context) -> None:
    with running(context, "ext4", {}) as log:
        log.append(6 * SEGMENT_RECORDS)
        backup = context.work / "backup"
        command = [context.target.binary.with_name("millrace-tools"), "backup", log.path.parent, "--to", backup, "--max-rate", "1"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            confluent.until(lambda: list(backup.glob(f"*/{log.path.name}/*.log")), "the backup does not reach the partition")
            process.send_signal(signal.SIGSTOP)
            try:
                log.recycle()
                log.append(5 * SEGMENT_RECORDS)
            finally:
                process.send_signal(signal.SIGCONT)
        expect(process.returncode == 0, f"the backup has exited with {process.returncode}")
        tools(context, "verify", "--deep", restored(context, backup).data, code=0)


@check("recycling: the target of a symbolic link stays unchanged", needs=("venv", "loop"), **OPTIONS)
def symbolic_link(context: Context) -> None:
    with running(context, "ext4", {}) as log:
        log.append(SEGMENT_RECORDS + 1)
        log.broker.stop()
        segment = min(log.path.glob("*.log"))
        archived = segment.rename(log.path.parents[1] / "archived")
        segment.symlink_to(archived)
        content = archived.read_bytes()
        log.broker.start()
        log.recycle()
        expect(archived.read_bytes() == content, "the archived segment has changed")


@check("recycling: millrace.segment.recycle.ms=0 keeps no deleted record", needs=("venv", "loop"), **OPTIONS)
def turned_off(context: Context) -> None:
    with running(context, "ext4", {"millrace.segment.recycle.ms": 0}) as log:
        log.append(3 * SEGMENT_RECORDS + 1)
        log.delete_sealed()
        expect(not list(log.path.glob("millrace-*")) + list(log.path.glob("*.log.deleted")), f"files: {list(log.path.iterdir())}")
