"""Uploads and deletions of tiered storage, while brokers and the store fail."""

import random
import time
from collections import defaultdict
from pathlib import Path

import object_store
from check import FRESH, IS_LONG, SEED, Context, check, expect
from cluster import Node

from . import confluent, controllers
from .confluent import until

OPTIONS = {"needs": ("venv", "seaweedfs"), "stage": FRESH, "targets": ("millrace",), "seconds": 400}
MIB = 1 << 20
RECORDS_PER_MIB = 10
SETTINGS = {"remote.log.manager.task.interval.ms": 100, "log.segment.delete.delay.ms": 0, "log.retention.check.interval.ms": 200,
            "rlmm.config.remote.log.metadata.topic.num.partitions": 3}
QUOTA = "remote.log.manager.copy.max.bytes.per.second"
TIERED = {"remote.storage.enable": "true", "segment.bytes": MIB, "local.retention.bytes": 1}
OFF = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
OBJECTS_PER_SEGMENT = 4
# Longer than the grace period after which an interrupted deletion is repeated.
SECONDS = 90


class Topic:
    """A tiered topic with one partition, whose values follow from their offsets."""

    def __init__(self, context: Context, s3: object_store.S3, name: str, config: dict | None = None, replicas: int = 1) -> None:
        self.context, self.s3, self.name, self.end = context, s3, name, 0
        confluent.create(context, name, 1, TIERED | (config or {}), replicas)

    @staticmethod
    def value(offset: int) -> bytes:
        return random.Random(offset).randbytes(100_000)

    def produce(self, mib: int) -> None:
        start, self.end = self.end, self.end + mib * RECORDS_PER_MIB
        records = [(0, self.value(offset)) for offset in range(start, self.end)]
        confluent.produce(self.context, self.name, records, **{"batch.num.messages": 1})

    def verify(self, start: int = 0) -> None:
        [found] = confluent.read_partitions(self.context, self.name, 1)
        offsets = [offset for offset, _ in found]
        expect(offsets == list(range(start, self.end)), f"{self.name} has the offsets {offsets}, not {start} to {self.end}")
        expect(all(value == self.value(offset) for offset, value in found), f"{self.name} has wrong values")

    def alter(self, config: dict) -> None:
        from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
        entries = [ConfigEntry(key, str(value), incremental_operation=AlterConfigOpType.SET) for key, value in config.items()]
        client = confluent.admin(self.context)
        confluent.wait_for_all(client.incremental_alter_configs([ConfigResource("topic", self.name, incremental_configs=entries)]))

    def delete_records(self, before: int) -> None:
        from confluent_kafka import TopicPartition
        client = confluent.admin(self.context)
        confluent.wait_for_all(client.delete_records([TopicPartition(self.name, 0, before)]))

    def delete(self) -> None:
        client = confluent.admin(self.context)
        confluent.wait_for_all(client.delete_topics([self.name]))

    def leader(self) -> Node:
        def find() -> Node | None:
            partition = confluent.admin(self.context).list_topics(self.name, timeout=30).topics[self.name].partitions.get(0)
            return partition and len(partition.isrs) == len(partition.replicas) and self.context.broker.brokers.get(partition.leader)
        return until(find, f"{self.name} is not in sync", SECONDS)

    def attempts(self) -> dict[str, bool]:
        """Returns for each upload in the bucket whether it is complete. Its name begins with its base offset."""
        counts = defaultdict(int)
        for key in self.s3.keys(f"{self.name}-"):
            counts[Path(key).name.split(".")[0]] += 1
        return {name: count == OBJECTS_PER_SEGMENT for name, count in counts.items()}

    def wait_for_running_upload(self) -> None:
        until(lambda: not all(self.attempts().values()), "no upload is under way", SECONDS)

    def wait_for_remote(self, bases: range | list) -> None:
        """Waits until the bucket has complete segments with exactly these base offsets, and nothing else."""
        wanted = {(base, True) for base in bases}
        until(lambda: {(int(name[:20]), is_complete) for name, is_complete in self.attempts().items()} == wanted,
              lambda: f"the bucket has {self.attempts()} of {self.name}, expected {bases}", SECONDS)

    def local(self, data: Path) -> list[int]:
        return sorted(int(file.stem) for file in (data / f"{self.name}-0").glob("*.log"))

    def wait_for_local_retention(self, data: Path) -> None:
        until(lambda: len(self.local(data)) == 1, lambda: f"{data} keeps the segments {self.local(data)}", SECONDS)


def kills(topic: Topic) -> None:
    broker, chance = topic.context.broker, random.Random(SEED)
    for _ in range(10 if IS_LONG else 1):
        topic.produce(8)
        topic.wait_for_running_upload()
        time.sleep(chance.uniform(0, 0.5))
        broker.kill()
        broker.start()
    topic.wait_for_local_retention(broker.data)
    until(lambda: all(topic.attempts().values()), lambda: f"failed uploads remain: {topic.attempts()}", SECONDS)
    topic.verify()


def outage(topic: Topic) -> None:
    data = topic.context.broker.data
    topic.s3.freeze()
    topic.produce(6)
    time.sleep(0.5)
    expect(len(topic.local(data)) == 6, "segments were deleted before their upload")
    topic.s3.resume()
    topic.wait_for_local_retention(data)
    topic.wait_for_remote(range(0, 50, 10))
    topic.verify()


def retention(topic: Topic) -> None:
    topic.delete_records(15)
    topic.wait_for_remote(range(10, 50, 10))
    topic.alter({"retention.bytes": 3_500_000})
    topic.wait_for_remote(range(20, 50, 10))
    topic.context.broker.kill()
    topic.context.broker.start()
    topic.verify(20)
    topic.alter({"retention.ms": 1})
    until(lambda: topic.local(topic.context.broker.data) == [topic.end], "the active segment does not expire", SECONDS)
    topic.wait_for_remote([])


@check("tiered uploads: kills, a frozen store, retention and deleted topics", **OPTIONS)
def single_node(context: Context) -> None:
    with object_store.S3(context.work) as s3:
        settings = {QUOTA: 6 * MIB, "rsm.config.storage.s3.multipart.upload.part.size": 5 * MIB}
        with context.fresh(controllers.SETTINGS | s3.settings() | SETTINGS | settings) as context.broker:
            large, small = Topic(context, s3, "large", {"segment.bytes": 7 * MIB}), Topic(context, s3, "small")
            kills(large)
            outage(small)
            large.delete()
            large.wait_for_remote([])
            retention(small)


@check("tiered uploads: the bucket of another cluster is refused", **{**OPTIONS, "needs": ("venv",)})
def other_cluster(context: Context) -> None:
    bucket = context.work / "bucket"
    settings = controllers.SETTINGS | object_store.directory(bucket) | SETTINGS

    def objects() -> dict[Path, bytes]:
        return {file: file.read_bytes() for file in bucket.rglob("*") if file.is_file()}

    with context.fresh(settings, "owner") as context.broker:
        topic = Topic(context, None, "orders")
        topic.produce(2)
        topic.wait_for_local_retention(context.broker.data)
    before = objects()
    with context.fresh(settings, "other") as context.broker:
        until(lambda: "belongs to another cluster" in context.broker.log.read_text(), "the broker does not name the owner")
        topic = Topic(context, None, "orders")
        topic.produce(3)
        topic.verify()
        expect(len(topic.local(context.broker.data)) == 3, "segments were deleted without an upload")
    expect(objects() == before, "the other cluster has changed the bucket")


@check("tiered uploads: they resume after an outage, a copy lag and remote.log.copy.disable", **OPTIONS, long=True)
def resumed(context: Context) -> None:
    with object_store.S3(context.work) as s3, context.fresh(controllers.SETTINGS | s3.settings() | SETTINGS) as context.broker:
        broker, topic = context.broker, Topic(context, s3, "orders")
        s3.kill()
        topic.produce(4)
        broker.kill()
        broker.start()
        until(lambda: "cannot upload a segment of orders-0" in broker.log.read_text(), "the outage is not reported", 240)
        expect(len(topic.local(broker.data)) == 4, "segments were deleted before their upload")
        s3.start()
        topic.wait_for_local_retention(broker.data)
        topic.alter({"remote.log.copy.disable": "true", "local.retention.bytes": -2})
        topic.produce(4)
        topic.verify()
        topic.wait_for_remote(range(0, 30, 10))
        topic.alter({"remote.log.copy.disable": "false", "remote.copy.lag.ms": 3_600_000, "remote.copy.lag.bytes": 2_500_000})
        time.sleep(2)
        topic.wait_for_remote(range(0, 50, 10))
        topic.alter(OFF)
        topic.wait_for_remote([])
        topic.verify(30)


@check("tiered uploads: leaders die during uploads and deletions", **OPTIONS, long=True)
def dying_leaders(context: Context) -> None:
    settings = controllers.SHORT_SESSIONS | SETTINGS | {QUOTA: MIB}
    with object_store.S3(context.work) as s3, controllers.three_nodes(context, s3.settings() | settings) as cluster:
        cluster.start()
        topic = Topic(context, s3, "orders", replicas=3)

        def settle(start: int) -> None:
            for node in cluster.nodes:
                topic.wait_for_local_retention(node.data)
            topic.wait_for_remote(range(start, topic.end - 10, 10))
            topic.verify(start)

        for fail, recover in ((Node.kill, Node.start), (Node.freeze, Node.resume)):
            leader = topic.leader()
            topic.produce(4)
            topic.wait_for_running_upload()
            fail(leader)
            topic.wait_for_remote(range(0, topic.end - 10, 10))
            recover(leader)
            settle(0)

        # The frozen store keeps the leader from finishing its deletions.
        leader, start = topic.leader(), topic.end - 10
        s3.freeze()
        topic.alter(OFF)
        time.sleep(0.3)
        leader.kill()
        s3.resume()
        topic.produce(2)
        topic.alter(TIERED)
        leader.start()
        settle(start)

        leader = topic.leader()
        topic.produce(3)
        topic.wait_for_running_upload()
        topic.delete()
        leader.kill()
        topic.wait_for_remote([])
