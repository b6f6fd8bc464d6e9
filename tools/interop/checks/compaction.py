"""Log compaction: what compacted topics accept, committed offsets, and log directories that move between millrace and
Apache Kafka."""

import contextlib
import time

from check import FRESH, check, expect
from target import TEST_SETTINGS, Kafka, segments
from . import confluent, wire
from .corruption import tools

INVALID_RECORD = 87
CLEANER_SETTINGS = {**TEST_SETTINGS, "log.cleaner.backoff.ms": "100"}
# A snapshot after each change of the metadata, and no more of the metadata log than necessary.
MOVING_SETTINGS = {**CLEANER_SETTINGS, "metadata.log.max.record.bytes.between.snapshots": "1",
                   "metadata.log.segment.ms": "500", "metadata.max.retention.bytes": "1"}
COMPACTED = {"cleanup.policy": "compact", "segment.bytes": "1048576", "min.cleanable.dirty.ratio": "0.01"}


def log_bytes(broker, partition):
    """Returns the size of the segments of a partition. The log cleaner may replace some of them meanwhile."""
    total = 0
    for path in segments(broker.data):
        if path.parent.name == partition:
            with contextlib.suppress(FileNotFoundError):
                total += path.stat().st_size
    return total


def produce(context, topic, records, **config):
    """Produces (key, value) pairs to partition 0. Returns the errors."""
    from confluent_kafka import Producer
    errors = []
    producer = Producer({"bootstrap.servers": context.bootstrap, **confluent.QUIET, **config})
    for key, value in records:
        producer.produce(topic, value, key, 0, callback=lambda error, _: errors.append(error) if error else None)
        producer.poll(0)
    expect(producer.flush(60) == 0, "records are still in flight after 60 s")
    return errors


def latest_values(context, topic):
    """Reads the whole topic. Returns the value of each key that is not deleted."""
    from confluent_kafka import TopicPartition
    reader = confluent.consumer(context, f"{topic}-verify", **{"enable.partition.eof": True})
    reader.assign([TopicPartition(topic, 0, 0)])
    values, is_at_end, deadline = {}, False, time.monotonic() + 60
    while not is_at_end:
        expect(time.monotonic() < deadline, f"reading {topic} took more than 60 s")
        for message in reader.consume(1000, timeout=0.5):
            if not message.error():
                values[message.key()] = message.value()
            elif message.error().name() == "_PARTITION_EOF":
                is_at_end = True
            else:
                expect(message.error().retriable(), f"reading back: {message.error()}")
    reader.close()
    return {key: value for key, value in values.items() if value is not None}


@check("compaction: records without a key are refused by compacted topics", needs=("venv",))
def keyless(context):
    confluent.create(context, "compaction.keys", config={"cleanup.policy": "compact"})
    with wire.Connection(context.broker.port) as connection:
        body = wire.produce_body("compaction.keys", wire.batch([b"one", b"two"]))
        reader = wire.Reader(connection.call(wire.PRODUCE, 8, body))
        reader.take("i")
        reader.string()
        _, _, code, offset, _, _ = reader.take("iihqqq")
        expect((code, offset) == (INVALID_RECORD, -1), f"error {code}, offset {offset}")
        rejected = [(reader.take("i"), reader.string()) for _ in range(reader.take("i"))]
        expect([index for index, _ in rejected] == [0, 1] and all(text for _, text in rejected),
               f"record errors: {rejected}")
        expect(reader.string(), "there is no error message")
    for codec in ("none", "gzip", "zstd"):
        errors = produce(context, "compaction.keys", [(None, b"x" * 100)], **{"compression.type": codec})
        expect([error.name() for error in errors] == ["INVALID_RECORD"], f"{codec}: {errors}")
        errors = produce(context, "compaction.keys", [(b"key", b"x" * 100)], **{"compression.type": codec})
        expect(not errors, f"{codec}, with a key: {errors}")


@check("compaction: __consumer_offsets does not grow with the number of commits", needs=("venv",), stage=FRESH,
       seconds=150)
def committed_offsets(context):
    from confluent_kafka import TopicPartition
    broker = context.fresh({**CLEANER_SETTINGS, "offsets.topic.num.partitions": "1",
                            "offsets.topic.segment.bytes": "1048576"})
    context.broker = broker
    commits, note = 1_200, "n" * 4_000
    with broker:
        confluent.create(context, "compaction.commits")
        member = confluent.consumer(context, "compaction-commits")
        for offset in range(commits):
            member.commit(offsets=[TopicPartition("compaction.commits", 0, offset, metadata=note)], asynchronous=False)
        confluent.until(lambda: log_bytes(broker, "__consumer_offsets-0") < 2_200_000,
                        f"{commits * len(note)} bytes were committed and not compacted within 60 s", seconds=60)
        broker.kill()
        broker.start()
        found = member.committed([TopicPartition("compaction.commits", 0)], timeout=60)[0]
        expect((found.offset, found.metadata) == (commits - 1, note), f"committed after a restart: {found.offset}")
        context.note(f"{log_bytes(broker, '__consumer_offsets-0')} bytes after {commits} commits of {len(note)} bytes")


def clean_offset(broker, topic):
    """The offset up to which partition 0 of a topic is clean, from the checkpoint file."""
    try:
        lines = (broker.data / "cleaner-offset-checkpoint").read_text().splitlines()[2:]
    except FileNotFoundError:
        return 0
    return max([int(line.split()[2]) for line in lines if line.startswith(f"{topic} 0 ")], default=0)


def write_and_clean(context, topic, expected, generation):
    """Overwrites all keys, deletes some, and waits until the log is compacted."""
    keys = [f"key {number}".encode() for number in range(200)]
    # The first writes fill several segments, which the last write of each key makes obsolete.
    for write in range(3):
        records = [(key, f"{generation} {write} ".encode() + key * 1_200) for key in keys]
        expect(not produce(context, topic, records), "cannot produce")
        expected.update(records)
    deleted = keys[generation::10]
    expect(not produce(context, topic, [(key, None) for key in deleted]), "cannot produce tombstones")
    for key in deleted:
        del expected[key]
    broker = context.broker

    def values_bytes():
        """Unlike the files, these include records that are only in memory."""
        [records] = confluent.read_partitions(context, topic, 1)
        return sum(len(value or b"") for _, value in records)

    # These are 4.5 MB. The latest values have 1.5 MB, and the active segment is not compacted.
    confluent.until(lambda: log_bytes(broker, f"{topic}-0") < 3_200_000 and values_bytes() < 3_200_000,
                    f"the log has {log_bytes(broker, f'{topic}-0')} bytes after 60 s", seconds=60)
    expect_values(context, topic, expected)


def expect_values(context, topic, expected):
    found = latest_values(context, topic)
    different = [key for key in found.keys() | expected.keys() if found.get(key) != expected.get(key)]
    expect(not different, f"{len(different)} keys have a wrong value, such as {sorted(different)[:3]}")


@check("compaction: a log directory moves from Apache Kafka to millrace and back", needs=("venv", "jars"), stage=FRESH,
       seconds=240, targets=("millrace",), quick=False, long=True)
def moving(context):
    topic, expected, offsets = "compaction.moving", {}, []
    kafka = Kafka(context.work, "data", MOVING_SETTINGS)
    broker = context.fresh(MOVING_SETTINGS)
    for generation, owner in enumerate((kafka, broker, kafka, broker)):
        context.broker = owner
        with owner:
            if generation == 0:
                confluent.create(context, topic, config=COMPACTED)
            expect_values(context, topic, expected)
            write_and_clean(context, topic, expected, generation)
            owner.stop()
        offsets.append(clean_offset(owner, topic))
        tools(context, "verify", "--deep", owner.data, code=0)
    expect(offsets == sorted(set(offsets)) and offsets[0] > 0, f"clean offsets: {offsets}")
    metadata_start = min(int(path.stem) for path in broker.data.glob("__cluster_metadata-0/*.log"))
    expect(metadata_start > 0, "the metadata log was not shortened")
    context.note(f"clean offsets: {offsets}; the metadata log begins at offset {metadata_start}")
