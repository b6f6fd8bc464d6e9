"""Lets a broker store a little of everything, and describes what a broker serves.

Only requests that the first release understands are used. Nothing that is stored expires, so the description stays true.
"""

import struct
import subprocess
import zlib

from check import expect

from . import confluent, wire
from .wire import Connection, Reader, array, string

OFFSET_FETCH, JOIN_GROUP, LEAVE_GROUP, SYNC_GROUP, LIST_GROUPS = 9, 11, 13, 14, 16
DESCRIBE_CONFIGS, CREATE_PARTITIONS, INCREMENTAL_ALTER_CONFIGS = 32, 37, 44
TOPIC_RESOURCE, BROKER_RESOURCE = 2, 4
# The source of the settings that are stored for a topic, and for all brokers.
STORED_SOURCE = {TOPIC_RESOURCE: 1, BROKER_RESOURCE: 3}
# Errors while a coordinator or a partition is opened.
NOT_READY = (3, 5, 6, 14, 15, 16, 56)
LOG_DIRS = ("first", "second")
# The first of January 2100. Producers expire by the timestamps of their records.
STAMP = 4_102_444_800_000
# Where `keyed_batch` has its key.
KEY = slice(67, 69)
LAST_VALUE = b"acknowledged just before the kill"
SETTINGS = {
    "log.retention.ms": -1, "log.message.timestamp.after.max.ms": 2**63 - 1, "offsets.retention.minutes": 2**31 - 1,
    "offsets.topic.num.partitions": 2, "group.initial.rebalance.delay.ms": 0, "log.cleaner.backoff.ms": 100,
    "log.flush.offset.checkpoint.interval.ms": 200, "millrace.admin.listener": "", "millrace.wal.bytes": 16 << 20,
}


def broker_on(context, directory, shards):
    """Returns a broker whose log directories are in `directory`."""
    log_dirs = ",".join(str(directory / name) for name in LOG_DIRS)
    return context.fresh({**SETTINGS, "log.dirs": log_dirs, "millrace.shards": shards}, directory.name)


def keyed_batch(key, value):
    """A batch of one record, with a key of two bytes and a value of 64 to 8,000."""
    body = b"\0\0\0" + wire.varint(len(key)) + key + wire.varint(len(value)) + value + b"\0"
    checked = wire.batch([value], stamp=STAMP)[21:61] + wire.varint(len(body)) + body
    return struct.pack(">qiibI", 0, 9 + len(checked), -1, 2, wire.crc32c(checked)) + checked


def split_batches(records):
    while len(records) >= 61 and len(records) >= (size := 12 + struct.unpack_from(">i", records, 8)[0]):
        yield records[:size]
        records = records[size:]


class Client(Connection):
    """Sends requests that have to succeed."""

    def __init__(self, broker):
        super().__init__(broker.port, seconds=30)

    def succeed(self, key, version, body, parse):
        """Repeats a request until the broker is ready. `parse` returns the error code first. Returns the rest."""
        answer = []

        def is_answered():
            answer[:] = parse(self.call(key, version, body))
            return answer[0] not in NOT_READY
        confluent.until(is_answered, f"the broker is not ready for request {key}", 30)
        expect(answer[0] == 0, f"request {key} failed with error {answer[0]}")
        return answer[1:]

    def create(self, topic, partitions=1, configs=()):
        self.succeed(wire.CREATE_TOPICS, 4, wire.create_topic(topic, partitions, configs=configs), lambda data: [wire.created(data)])

    def produce(self, topic, batch, partition=0):
        """Returns the offset."""
        return self.succeed(wire.PRODUCE, 3, wire.produce_body(topic, batch, partition), wire.produced)[0]

    def append(self, topic, values, partition=0, **fields):
        return self.produce(topic, wire.batch(values, **{"stamp": STAMP, **fields}), partition)

    def producer_id(self):
        body = struct.pack(">hi", -1, 60_000)
        return self.succeed(wire.INIT_PRODUCER_ID, 0, body, lambda data: Reader(data).take("ihq")[1:])[0]

    def append_idempotently(self, topic):
        producer = self.producer_id()
        for sequence in (0, 2, 4):
            self.append(topic, [b"once", b"only"], producer=producer, epoch=0, sequence=sequence)

    def delete_records(self, topic, before):
        self.succeed(wire.DELETE_RECORDS, 1, wire.delete_records_body(topic, before), wire.deleted_records)

    def alter(self, kind, resource, name, value):
        """Returns the error code."""
        change = array([string(name) + b"\0" + string(value)])
        body = array([struct.pack(">b", kind) + string(resource) + change]) + b"\0"
        return Reader(self.call(INCREMENTAL_ALTER_CONFIGS, 0, body)).take("iih")[2]

    def commit(self, group, topic, partition, offset):
        self.succeed(wire.FIND_COORDINATOR, 0, string(group), lambda data: [Reader(data).take("h")])
        offsets = array([string(topic) + array([struct.pack(">iq", partition, offset) + string(f"at-{offset}")])])
        body = string(group) + struct.pack(">i", -1) + string("") + struct.pack(">q", -1) + offsets
        self.succeed(wire.OFFSET_COMMIT, 2, body, lambda data: struct.unpack(">h", data[-2:]))

    def join_and_leave(self, group):
        """Makes the coordinator store the group itself."""
        def joined(data):
            reader = Reader(data)
            return *reader.take("hi"), reader.string(), reader.string(), reader.string()
        protocols = array([string("range") + struct.pack(">ihii", 10, 0, 0, -1)])
        body = string(group) + struct.pack(">i", 30_000) + string("") + string("consumer") + protocols
        generation, _, _, member = self.succeed(JOIN_GROUP, 0, body, joined)
        sync = struct.pack(">i", generation) + string(member) + array([string(member) + struct.pack(">i", 0)])
        for key, rest in ((SYNC_GROUP, sync), (LEAVE_GROUP, string(member))):
            self.succeed(key, 0, string(group) + rest, lambda data: [Reader(data).take("h")])

    def metadata(self):
        """Returns the cluster id, and the number of partitions by topic."""
        reader, topics = Reader(self.call(wire.METADATA, 2, struct.pack(">i", -1))), {}
        for _ in range(reader.take("i")):
            _ = reader.take("i"), reader.string(), reader.take("i"), reader.string()
        cluster = reader.string()
        for _ in range(reader.take("ii")[1]):
            _, name, (_, topics[name]) = reader.take("h"), reader.string(), reader.take("bi")
            for _ in range(topics[name]):
                reader.skip(4 * reader.take("hiii")[3])
                reader.skip(4 * reader.take("i"))
        return cluster, topics

    def stored_configs(self, kind, resource):
        body = array([struct.pack(">b", kind) + string(resource) + struct.pack(">i", -1)]) + b"\0"
        reader, configs = Reader(self.call(DESCRIBE_CONFIGS, 1, body)), {}
        _ = reader.take("iih"), reader.string(), reader.take("b"), reader.string()
        for _ in range(reader.take("i")):
            name, value, (_, source, _, _) = reader.string(), reader.string(), reader.take("bbbi")
            if source == STORED_SOURCE[kind]:
                configs[name] = value
        return configs

    def read(self, topic, partition):
        """Returns the first offset, the end offset and the batches of a partition."""
        def listed(data):
            reader = Reader(data)
            _ = reader.take("i"), reader.string()
            return reader.take("iihqq")[2:]
        body = struct.pack(">i", -1) + array([string(topic) + array([struct.pack(">iq", partition, -2)])])
        offset = start = self.succeed(wire.LIST_OFFSETS, 1, body, listed)[1]
        batches = []
        while True:
            end, records = self.succeed(wire.FETCH, 4, wire.fetch_body(topic, offset, partition, wait=0), wire.fetched)
            if offset >= end:
                return start, end, batches
            batches += split_batches(records)
            offset = wire.next_offset(records)

    def groups(self):
        """Yields a line for each group, and for each of its committed offsets."""
        def listed(data):
            reader = Reader(data)
            error, count = reader.take("hi")
            return error, [(reader.string(), reader.string()) for _ in range(count)]
        for group, protocol_type in self.succeed(LIST_GROUPS, 0, b"", listed)[0]:
            yield f"group {group} type={protocol_type}"
            [reader] = self.succeed(OFFSET_FETCH, 2, string(group) + struct.pack(">i", -1),
                                    lambda data: (struct.unpack(">h", data[-2:])[0], Reader(data)))
            for _ in range(reader.take("i")):
                topic = reader.string()
                for _ in range(reader.take("i")):
                    (partition, offset), text, _ = reader.take("iq"), reader.string(), reader.take("h")
                    yield f"committed {group} {topic}-{partition} {offset} {text}"

    def partition(self, topic, partition, is_compacted):
        """Yields the lines that describe a partition."""
        name = f"{topic}-{partition}"
        start, end, batches = self.read(topic, partition)
        yield f"offsets {name} {start} {end}"
        if is_compacted:
            # Only the newest record of each key has to stay.
            newest = {batch[KEY]: batch for batch in batches if batch[KEY] and not topic.startswith("__")}
            yield from (f"key {name} {key.decode()} {zlib.crc32(batch):08x}" for key, batch in newest.items())
            return
        yield f"records {name} {zlib.crc32(b''.join(batches)):08x}"
        found = self.call(wire.LIST_OFFSETS, 7, wire.list_offsets_body(topic, STAMP + 30, partition), flexible=True)
        if (offset := wire.listed_offset(found)[2]) >= 0:
            yield f"timestamp {name} {STAMP + 30} {offset}"
        if batches and (last := wire.batch_headers(batches[-1])[0]).producer >= 0:
            # A broker that knows the producer recognizes the duplicate.
            offset = self.produce(topic, bytes(8) + batches[-1][8:], partition)
            yield f"producer {name} {last.producer} sequence {last.sequence} offset {offset}"


def describe(broker):
    """Returns sorted lines with everything that a broker serves."""
    with Client(broker) as client:
        cluster, topics = client.metadata()
        lines = [f"cluster {cluster}"]
        lines += [f"default {name}={value}" for name, value in client.stored_configs(BROKER_RESOURCE, "").items()]
        for topic, partitions in topics.items():
            configs = client.stored_configs(TOPIC_RESOURCE, topic)
            lines += [f"config {topic} {name}={value}" for name, value in configs.items()]
            for partition in range(partitions):
                lines += client.partition(topic, partition, configs.get("cleanup.policy") == "compact")
        return sorted([*lines, *client.groups()])


def write_first_run(client):
    """What a clean shutdown puts into segments, indexes, snapshots and checkpoint files."""
    small_segments = ("internal.segment.bytes", "2048")
    client.create("orders", 3, [("max.message.bytes", "500000"), ("retention.bytes", "1000000000")])
    client.create("rolled", configs=[small_segments])
    client.create("compacted", configs=[small_segments, ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")])
    client.create("recreated")
    client.create("idempotent")
    for number in range(40):
        client.append("orders", [b"order %d" % number] * 2, number % 3)
        client.append("rolled", [b"%03d" % number * 50], stamp=STAMP + number)
        client.produce("compacted", keyed_batch(b"k%d" % (number % 3), b"%03d" % number * 40))
    # Enough for index entries and a segment checkpoint.
    for _ in range(8):
        client.append("orders", [b"indexed" * 5_000], 1)
    client.produce("orders", wire.compress(wire.batch([b"compressed"] * 5, stamp=STAMP)))
    client.append("recreated", [b"of the deleted topic"] * 9)
    client.delete_records("recreated", 5)
    client.delete_records("rolled", 12)
    client.append_idempotently("idempotent")
    client.commit("early", "orders", 0, 7)
    client.commit("late", "orders", 1, 3)
    client.join_and_leave("early")
    # The first release refuses this.
    client.alter(BROKER_RESOURCE, "", "message.max.bytes", "900000")


def write_second_run(client, directory):
    """What checkpoints record while the broker runs, and then what only the write-ahead log has."""
    client.succeed(wire.DELETE_TOPICS, 1, array([string("recreated")]) + struct.pack(">i", 10_000), lambda data: [wire.deleted_topic(data)])
    client.create("recreated")
    client.delete_records("orders", 4)
    client.append("rolled", [b"written when the partition is idle"])

    def has_segment_checkpoint():
        client.append("orders", [b"makes a checkpoint due"], 1)
        # Releases differ in the name of the file. Apart from the write-ahead log, no other one begins like this.
        files = [file for file in directory.glob("*/millrace-*") if file.suffix != ".tmp" and 100 < file.stat().st_size < 1 << 20]
        return any(file.read_bytes().startswith(b"millr") for file in files)
    confluent.until(has_segment_checkpoint, "there is no segment checkpoint")
    client.create("late", 2, [("segment.ms", "3600000")])
    expect(client.alter(TOPIC_RESOURCE, "orders", "max.message.bytes", "600000") == 0, "the topic cannot be altered")
    client.call(CREATE_PARTITIONS, 0, array([string("orders") + struct.pack(">ii", 4, -1)]) + struct.pack(">i?", 10_000, False))
    client.append_idempotently("late")
    client.commit("late", "orders", 1, 9)
    # An item that is stored out of line.
    client.append("late", [b"medium" * 6_000], 1)
    for topic, partition in (("orders", 0), ("orders", 1), ("orders", 2), ("orders", 3), ("recreated", 0), ("late", 1)):
        client.append(topic, [LAST_VALUE], partition)


def pack(directory, archive):
    """Packs the log directories. Blocks of zeros become holes, which take no time to unpack."""
    sparse = directory.with_name("sparse")
    subprocess.run(["cp", "-r", "--sparse=always", directory, sparse], check=True)
    subprocess.run(["tar", "--create", "--sparse", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--remove-files",
                    "--use-compress-program=gzip -9n", "--file", archive, "--directory", sparse, *LOG_DIRS], check=True)
    sparse.rmdir()


def record(context, folder):
    """Writes `killed.tar.gz`, `clean.tar.gz` and `served.txt` into a folder."""
    directory = context.work / "recorded"
    with broker_on(context, directory, shards=3) as broker, Client(broker) as client:
        write_first_run(client)
        confluent.until((directory / "first/millrace-recovery-points-2").exists, "the third shard writes no recovery points")
    # The files of the third shard stay behind.
    with broker_on(context, directory, shards=2) as broker, Client(broker) as client:
        write_second_run(client, directory)
        served = describe(broker)
        broker.kill()
    for name in LOG_DIRS:
        counts = [sum(file.read_bytes().count(LAST_VALUE) for file in (directory / name).glob(files)) for files in ("*/*.log", "millrace-*")]
        expect(counts[0] < counts[1], f"{name} has no records that are only in the write-ahead log: record again")
    pack(directory, folder / "killed.tar.gz")
    with broker_on(context, directory, shards=2) as broker:
        expect(describe(broker) == served, "the release itself serves something else after the kill")
    pack(directory, folder / "clean.tar.gz")
    (folder / "served.txt").write_text("".join(f"{line}\n" for line in served))
