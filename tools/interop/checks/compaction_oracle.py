"""Lets the log cleaners of millrace and Apache Kafka clean the same segment files, and compares the records that are left."""

import os
import re
import shutil
import time

import client
import kafka_node
from check import FRESH, check, expect
from target import TEST_SETTINGS
from . import confluent

KEYS = int(os.environ.get("INTEROP_COMPACTION_RECORDS", "60000"))
TOPIC = "compaction"
SEGMENT_BYTES = max(1 << 20, KEYS * 4)
# The smallest offset map that is accepted. It is too small for all keys, so they are sorted on disk.
MAP_BYTES = max((1 << 20) + 1, KEYS * 24)
# The map takes at most an eighth of the memory.
SETTINGS = {**TEST_SETTINGS, "log.cleaner.backoff.ms": "100", "log.cleaner.dedupe.buffer.size": str(MAP_BYTES),
            "millrace.memory.bytes": str(max(512 << 20, MAP_BYTES * 10))}
TOPIC_SETTINGS = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "segment.bytes": str(SEGMENT_BYTES)}


def oracle(*arguments):
    """Runs Apache Kafka's log cleaner, without a broker."""
    source = kafka_node.HERE / "CompactionOracle.java"
    return client.tool(source, *arguments, seconds=60 + KEYS // 10_000,
                       options=client.SMALL_JVM if KEYS < 1_000_000 else ["-Xmx2g"]).strip()


def install(written, partition):
    """Replaces the log of a partition whose broker does not run."""
    for file in partition.iterdir():
        if file.name != "partition.metadata":
            file.unlink()
    for file in written.iterdir():
        shutil.copy(file, partition / file.name)


def wait_until_clean(broker, end):
    """Waits until the broker has reported that the log is clean up to `end`."""
    deadline = time.monotonic() + 60 + KEYS / 10_000
    while f"to_offset={end} " not in broker.log.read_text():
        expect(time.monotonic() < deadline, f"the log is not clean up to {end}\n{broker.log_tail()}")
        time.sleep(0.1)


@check("compaction leaves the same records as the log cleaner of Apache Kafka", needs=("venv", "jars"), stage=FRESH,
       seconds=120 + KEYS // 5_000, targets=("millrace",))
def same_records(context):
    written = context.work / "kafka" / f"{TOPIC}-0"
    oracle("write", written, KEYS, SEGMENT_BYTES)
    end = max(int(file.stem) for file in written.glob("*.log"))
    broker = context.broker = context.fresh(SETTINGS)
    with broker:
        confluent.create(context, TOPIC, 1, TOPIC_SETTINGS)
        confluent.wait_for_log(context, TOPIC)
        broker.kill()
        partition = broker.data / f"{TOPIC}-0"
        install(written, partition)
        before = sum(file.stat().st_size for file in partition.glob("*.log"))
        broker.start()
        wait_until_clean(broker, end)
        broker.stop()
    checkpoint = (broker.data / "cleaner-offset-checkpoint").read_text().splitlines()
    expect(f"{TOPIC} 0 {end}" in checkpoint, f"cleaner-offset-checkpoint: {checkpoint}")
    after = sum(file.stat().st_size for file in partition.glob("*.log"))
    found = oracle("compare", written, KEYS, SEGMENT_BYTES, partition).splitlines()[-1]
    cleanings = re.findall(r"records_removed=(\d+) records_left=(\d+)", broker.log.read_text())
    records = sum(int(removed) for removed, _ in cleanings) + int(cleanings[-1][1])
    context.note(f"{KEYS} keys, {records} records in {before >> 20} MiB, cleaned in {len(cleanings)} steps: {found} in "
                 f"{after >> 20} MiB")
