"""A client that stores and reads the data of a release, with requests that the first release understands."""

import struct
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
# The first of January 2100. Producers expire by the timestamps of their records.
STAMP = 4_102_444_800_000
# Where `release_data.keyed_batch` has its key.
KEY = slice(67, 69)


def split_batches(records):
    while len(records) >= 61 and len(records) >= (size := 12 + struct.unpack_from(">i", records, 8)[0]):
        yield records[:size]
        records = records[size:]


class Client(Connection):
    """Sends requests that have to succeed."""

    def __init__(self, broker):
        super().__init__(broker.port, seconds=30)

    def succeed(self, key, version, body, parse, **options):
        """Repeats a request until the broker is ready. `parse` returns the error code first. Returns the rest."""
        answer = []

        def is_answered():
            answer[:] = parse(self.call(key, version, body, **options))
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
        is_transactional = batches and batches[-1][22] & 0x10
        if batches and not is_transactional and (last := wire.batch_headers(batches[-1])[0]).producer >= 0:
            # A broker that knows the producer recognizes the duplicate.
            offset = self.produce(topic, bytes(8) + batches[-1][8:], partition)
            yield f"producer {name} {last.producer} sequence {last.sequence} offset {offset}"
