"""Consumers, offset lookups, share groups and new replicas on logs whose older records are only in the store."""

import time

import object_store
from check import Context, check, expect

from . import confluent, controllers, exactly_once, share_workers, wire
from .controllers import OPTIONS, three_nodes
from .share_groups import RETRIES, expect_dead_letters
from .share_workers import JOBS, PARTITIONS, call, job

SETTINGS = {**exactly_once.SETTINGS, "remote.log.manager.task.interval.ms": 100, "millrace.tiering.roll.ms": -1,
            "rlmm.config.remote.log.metadata.topic.num.partitions": 1}
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": "1", "segment.bytes": str(1 << 20)}
LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING = range(-1, -7, -1)
OFFSET_OUT_OF_RANGE, CORRUPT_MESSAGE, REQUEST_TIMED_OUT = 1, 2, 7
# Version 4 of Fetch has NOT_LEADER_OR_FOLLOWER in place of KAFKA_STORAGE_ERROR.
STORAGE_ERROR = 6
FILLER = b"1 " + b"x" * 600_000


def lookup(port: int, timestamp: int, partition: int = 0, **fields: int) -> dict:
    topic = {"Name": JOBS, "Partitions": [{"PartitionIndex": partition, "Timestamp": timestamp}]}
    return call(port, "ListOffsets", {"ReplicaId": -1, "Topics": [topic], **fields})["Topics"][0]["Partitions"][0]


def move_to_store(context: Context, port: int, partition: int = 0) -> None:
    """Fills the active segment, and waits until all records but the last have left the disk."""
    end = confluent.produce(context, JOBS, [(partition, FILLER)] * 2)[-1].offset()
    confluent.until(lambda: lookup(port, EARLIEST_LOCAL, partition)["Offset"] == end, "the records stay on the disk", 60)


def begin_transaction(context: Context, name: str) -> object:
    """Returns a producer that has written its name."""
    from confluent_kafka import Producer
    producer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": name, "transaction.timeout.ms": 600_000,
                         **confluent.QUIET})
    producer.list_topics(JOBS, 60)
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(JOBS, name, partition=0)
    producer.flush(60)
    return producer


def expect_committed(context: Context, wanted: list[bytes], fillers: int) -> None:
    values = [value for _, value in confluent.read_partitions(context, JOBS, 1)[0]]
    found = [value[:20] for value in values if value != FILLER], values.count(FILLER)
    expect(found == (wanted, fillers), f"a consumer of committed records got {found}")


def fetch(port: int, positions: list[tuple[str, int]], **limits: int) -> list[tuple[int, int | None]]:
    """The error and the next offset of each partition."""
    with wire.Connection(port, 60) as connection:
        response = connection.call(wire.FETCH, 4, wire.fetch_topics_body(positions, **limits))
    return [(error, wire.next_offset(records)) for error, records in wire.fetched_topics(response)]


def append(port: int, batch: bytes) -> tuple[int, int]:
    with wire.Connection(port, 60) as connection:
        return wire.produced(connection.call(wire.PRODUCE, 7, wire.produce_body(JOBS, batch)))


def expect_errors_for_bad_objects(context: Context) -> None:
    broker, first = context.broker, min((context.work / "bucket").rglob("*.log"))
    intact = first.read_bytes()
    broker.stop()
    first.unlink()
    broker.start()
    for content, wanted in ((None, (STORAGE_ERROR, None)), (intact[:100], (CORRUPT_MESSAGE, None)), (intact, (0, 3))):
        if content:
            first.write_bytes(content)
        confluent.until(lambda want=wanted: fetch(broker.port, [(JOBS, 2)], max_bytes=1) == [want], f"no fetch returns {wanted}")


@check("tiered reads: transactions, limits, all offset lookups and bad objects, across both tiers",
       **OPTIONS | {"needs": ("venv", "jars")})
def both_tiers(context: Context) -> None:
    settings = SETTINGS | object_store.directory(context.work / "bucket") | {"remote.fetch.max.wait.ms": 30_000}
    with context.fresh(settings) as context.broker:
        port, now = context.broker.port, int(time.time() * 1000)
        confluent.create(context, JOBS, config=TIERED)
        confluent.create(context, "local")
        confluent.produce(context, "local", [(0, "recent")])
        append(port, wire.batch([b"old", b"newest", b"newer"], stamps=[now - 9_000, now + 900_000, now + 800_000]))
        producers = [begin_transaction(context, name) for name in ("committed", "remote marker", "local marker")]
        confluent.produce(context, JOBS, [(0, FILLER)] * 2)
        producers[0].commit_transaction(60)
        producers[1].abort_transaction(60)
        local = confluent.produce(context, JOBS, [(0, FILLER)] * 2)[-1].offset()
        producers[2].abort_transaction(60)
        confluent.until(lambda: lookup(port, EARLIEST_LOCAL)["Offset"] == local, "the records stay on the disk", 60)
        for positions, limit, wanted in (([(JOBS, 0)], 1, [3]), ([(JOBS, 0), ("local", 0)], 1, [3, None]),
                                         ([("local", 0), (JOBS, 0)], 1, [1, None]), ([("local", 0), (JOBS, 0)], 9_000, [1, 6])):
            found = fetch(port, positions, wait=0, max_bytes=limit)
            expect(found == [(0, offset) for offset in wanted], f"a fetch of {limit} bytes from {positions} returns {found}")
        expect_committed(context, [b"old", b"newest", b"newer", b"committed"], 4)
        offsets = {EARLIEST: 0, MAX_TIMESTAMP: 1, LATEST_TIERED: local - 1, EARLIEST_PENDING: local, 0: 0, now: 1, now + 900_001: -1}
        listed = {timestamp: lookup(port, timestamp)["Offset"] for timestamp in offsets}
        expect(listed == offsets, f"ListOffsets returns {listed} instead of {offsets}")
        call(port, "DeleteRecords", {"Topics": [{"Name": JOBS, "Partitions": [{"Offset": 2}]}], "TimeoutMs": 30_000})
        expect({lookup(port, each)["Offset"] for each in (EARLIEST, MAX_TIMESTAMP, 0)} == {2}, "a lookup finds a deleted record")
        expect(fetch(port, [(JOBS, 1)]) == [(OFFSET_OUT_OF_RANGE, None)], "a deleted record can be fetched")
        expect_errors_for_bad_objects(context)


def reassign(port: int, replicas: list[int]) -> None:
    def in_sync() -> list[int]:
        return call(port, "Metadata", {"Topics": [{"Name": JOBS}]})["Topics"][0]["Partitions"][0]["IsrNodes"]

    call(port, "AlterPartitionReassignments", {"Topics": [{"Name": JOBS, "Partitions": [{"Replicas": replicas}]}]})
    confluent.until(lambda: sorted(in_sync()) == replicas, f"the replicas do not become {replicas}", 90)


def replace_replica(context: Context, skips_uploaded: bool) -> None:
    settings = controllers.SETTINGS | SETTINGS | object_store.directory(context.work / "bucket")
    with three_nodes(context, settings | {"follower.fetch.last.tiered.offset.enable": str(skips_uploaded).lower()}) as cluster:
        cluster.start()
        old, new = cluster.brokers[1], cluster.brokers[2]
        config = TIERED | {"local.retention.bytes": "1500000", "min.insync.replicas": "1"}
        topic = {"Name": JOBS, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": [{"BrokerIds": [1]}],
                 "Configs": [{"Name": name, "Value": value} for name, value in config.items()]}
        confluent.until(lambda: not call(old.port, "CreateTopics", {"Topics": [topic]})["Topics"][0]["ErrorCode"], "no topic")
        first = wire.batch([b"once"], producer=987_654, epoch=0, sequence=0)
        confluent.until(lambda: append(old.port, first) == (0, 0), "the first record is refused")
        producer = begin_transaction(context, "aborted")
        last = confluent.produce(context, JOBS, [(0, FILLER)] * 6)[-1].offset()
        producer.abort_transaction(60)
        confluent.until(lambda: [lookup(old.port, each)["Offset"] for each in (EARLIEST_LOCAL, EARLIEST_PENDING)] == [last - 2, last],
                        "the records stay on the disk", 60)
        reassign(old.port, [1, 2])
        start = min(int(file.stem) for file in (new.data / f"{JOBS}-0").glob("*.log"))
        expect(start == (last if skips_uploaded else last - 2), f"the new replica begins at offset {start} of {last}")
        topic_id = call(new.port, "Metadata", {"Topics": [{"Name": JOBS}]})["Topics"][0]["TopicId"]
        request = {"Topics": [{"TopicId": topic_id, "Partitions": [{"PartitionMaxBytes": 1}]}]}
        confluent.until(lambda: call(new.port, "Fetch", request)["Responses"][0]["Partitions"][0]["Records"], "the follower serves nothing")
        reassign(new.port, [2])
        confluent.until(lambda: lookup(new.port, LATEST)["Offset"] > last, "the new replica does not lead")
        expect(append(new.port, first) == (0, 0), "the new leader does not recognize a duplicate of a remote batch")
        expect(lookup(new.port, EARLIEST)["LeaderEpoch"] == 0, "the new leader does not know the first leader epoch")
        confluent.produce(context, JOBS, [(0, FILLER)] * 4)
        confluent.until(lambda: lookup(new.port, EARLIEST_LOCAL)["Offset"] > last, "the new leader uploads nothing", 60)
        expect_committed(context, [b"once"], 10)


@check("tiered reads: a new replica copies only the local part, serves the rest, and then leads", **OPTIONS)
def new_replica(context: Context) -> None:
    replace_replica(context, False)


@check("tiered reads: a new replica skips all that is uploaded with follower.fetch.last.tiered.offset.enable", **OPTIONS, long=True)
def new_replica_skips_uploaded(context: Context) -> None:
    replace_replica(context, True)


@check("tiered reads: a share group works off remote records, and copies them to dead letters", **OPTIONS, long=True)
def share_group(context: Context) -> None:
    with context.fresh(SETTINGS | share_workers.SETTINGS | object_store.directory(context.work / "bucket")) as context.broker:
        confluent.create(context, JOBS, PARTITIONS, TIERED)
        share_workers.enable_dead_letters(context)
        for partition in range(PARTITIONS):
            confluent.produce(context, JOBS, [(partition, job(number)) for number in range(60)])
            move_to_store(context, context.broker.port, partition)
        groups = []
        for name, reset in (("earliest", "earliest"), ("by-time", "by_duration:PT1H")):
            groups.append(share_workers.ShareGroup(context, name, [JOBS], RETRIES | {"share.auto.offset.reset": reset}))
            groups[-1].join("librdkafka", "batch_optimized")
            groups[-1].wait_for_progress("start", 0)
        share_workers.finish_groups(context, groups)
        expect_dead_letters(context, groups)


@check("tiered reads: a hanging store delays no local partition, and consumers continue where they were",
       **OPTIONS | {"needs": ("venv", "seaweedfs")}, long=True)
def hanging_store(context: Context) -> None:
    from confluent_kafka import TopicPartition
    with object_store.S3(context.work) as store, context.fresh(SETTINGS | store.settings()) as context.broker:
        port = context.broker.port
        confluent.create(context, JOBS, config=TIERED)
        confluent.create(context, "local")
        confluent.produce(context, "local", [(0, "recent")])
        move_to_store(context, port)
        store.freeze()
        reader = confluent.consumer(context, "waiting", **{"auto.offset.reset": "latest"})
        reader.assign([TopicPartition(JOBS, 0, 0)])
        expect(fetch(port, [(JOBS, 0), ("local", 0)], wait=600_000) == [(0, None), (0, 1)], "the local record is missing")
        expect(lookup(port, 0, TimeoutMs=200)["ErrorCode"] == REQUEST_TIMED_OUT, "a search does not time out")
        expect(reader.poll(2) is None, "the consumer gets something while the store hangs")
        store.resume()
        expect([each.offset() for each in confluent.read(reader, 2, 90)] == [0, 1], "the consumer has skipped records")
