"""Topics whose records follow from their offsets, so that they can be verified while retention and compaction remove some."""

import random
import time
from collections.abc import Iterable
from typing import Any

from check import expect

from . import confluent, mirror
from .sigkill import RECONNECT
from .soak_cluster import LOG_USER, SoakCluster

PARTITIONS = 3
RECORDS_PER_STEP, VALUE_BYTES = 10, 500
# Neither retention nor compaction may remove a younger record. Every failure is shorter.
KEPT_SECONDS = 180
SEGMENTS = {"segment.ms": 20_000}
RETAINED = SEGMENTS | {"retention.ms": KEPT_SECONDS * 1000}
COMPACTED = SEGMENTS | {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01,
                        "min.compaction.lag.ms": KEPT_SECONDS * 1000, "delete.retention.ms": KEPT_SECONDS * 1000}
# Each generation of records has its own keys, and ends with tombstones for all but one. No later write hides a lost or resurrected key.
GENERATION_RECORDS, GENERATION_KEYS = 200, 20


def key_at(offset: int) -> bytes:
    return b"%d-%d" % (offset // GENERATION_RECORDS, offset % GENERATION_KEYS)


def is_tombstone(offset: int) -> bool:
    return offset % GENERATION_RECORDS > GENERATION_RECORDS - GENERATION_KEYS


def live_offsets(offsets: Iterable[int]) -> set[int]:
    """Returns the offsets of the values that a table has after it has applied these records."""
    return {offset for offset in {key_at(offset): offset for offset in offsets}.values() if not is_tombstone(offset)}


class Log:
    """An idempotent producer writes to a new topic in `origin`, and a member of a group reads that topic in the cluster."""

    def __init__(self, cluster: SoakCluster, origin: mirror.Side, name: str, config: dict[str, object], replicas: int) -> None:
        from confluent_kafka import Producer
        self.cluster, self.topic, self.is_compacted = cluster, f"{LOG_USER}.{name}", config.get("cleanup.policy") == "compact"
        confluent.create(origin, self.topic, PARTITIONS, config, replicas)
        login = cluster.client_settings(LOG_USER) | RECONNECT | {"reconnect.backoff.max.ms": 1000}
        # With several requests in flight, librdkafka can duplicate a batch when the leader changes.
        self.producer = Producer(login | {"bootstrap.servers": origin.bootstrap, "enable.idempotence": True, "max.in.flight": 1,
                                          "message.timeout.ms": 600_000})
        self.consumer = confluent.consumer(cluster, self.topic, **login, **{
            "auto.offset.reset": "error", "enable.auto.commit": True, "heartbeat.interval.ms": 3000, "fetch.wait.max.ms": 2000})
        # By offset, which is the same in all partitions.
        self.timestamps: list[int] = []
        self.positions = [0] * PARTITIONS

    def subscribe(self) -> None:
        def resume(consumer: Any, partitions: list[Any]) -> None:
            for each in partitions:
                each.offset = self.positions[each.partition]
            consumer.assign(partitions)
        self.consumer.subscribe([self.topic], on_assign=resume)

    def value_at(self, partition: int, offset: int) -> bytes | None:
        return None if is_tombstone(offset) else random.Random(f"{self.topic} {partition} {offset}").randbytes(VALUE_BYTES)

    def expect_record(self, partition: int, offset: int, timestamp: int, key: bytes, value: bytes | None) -> None:
        expect(offset < len(self.timestamps) and
               (timestamp, key, value) == (self.timestamps[offset], key_at(offset), self.value_at(partition, offset)),
               f"{self.topic}-{partition} has a wrong record at {offset}, with the key {key!r} and the timestamp {timestamp}")

    def write(self) -> None:
        for _ in range(RECORDS_PER_STEP):
            offset = len(self.timestamps)
            self.timestamps.append(int(time.time() * 1000))
            for partition in range(PARTITIONS):
                self.producer.produce(self.topic, self.value_at(partition, offset), key_at(offset), partition, timestamp=self.timestamps[-1],
                                      on_delivery=lambda error, _: expect(not error, f"the producer of {self.topic}: {error}"))
        self.producer.poll(0)

    def read(self) -> None:
        """The consumer must get every record once, and in order."""
        while (message := self.consumer.poll(0)) is not None:
            expect(not message.error(), f"the consumer of {self.topic}: {message.error()}")
            partition, offset = message.partition(), message.offset()
            expect(offset == self.positions[partition], f"{self.topic}-{partition}: read {offset}, expected {self.positions[partition]}")
            self.expect_record(partition, offset, message.timestamp()[1], message.key(), message.value())
            self.positions[partition] += 1

    def start_offset(self, partition: int) -> int:
        from confluent_kafka import TopicPartition
        from confluent_kafka.admin import OffsetSpec
        [found] = self.cluster.admin.list_offsets({TopicPartition(self.topic, partition): OffsetSpec.earliest()}).values()
        return found.result().offset

    def audit(self) -> int:
        """Reads the topic from its start. Returns how many records have been removed, each of which must have been due."""
        consumed, stored, removed = list(self.positions), [[] for _ in range(PARTITIONS)], 0
        for partition, offset, (_, timestamp), key, value in mirror.records(self.cluster, self.topic):
            self.expect_record(partition, offset, timestamp, key, value)
            stored[partition].append(offset)
        due_ms = (time.time() - KEPT_SECONDS) * 1000
        for partition, offsets in enumerate(stored):
            name = f"{self.topic}-{partition}"
            expect(offsets and len(offsets) == len(set(offsets)), f"{name} is empty, or repeats offsets")
            written = range(max(consumed[partition], offsets[-1] + 1))
            missing = set(written).difference(offsets)
            early = sorted(offset for offset in missing if self.timestamps[offset] > due_ms)
            expect(not early, f"{name} has lost {len(early)} records: {early[:10]}")
            if self.is_compacted:
                found, wanted = live_offsets(offsets), live_offsets(written)
                expect(found == wanted, f"{name} has lost {sorted(wanted - found)[:10]}, and resurrected {sorted(found - wanted)[:10]}")
            elif (hole := max(missing, default=0)) > offsets[0]:
                # Retention can overtake the reader.
                expect(hole < self.start_offset(partition), f"{name} has a hole at {hole}")
            removed += len(missing)
        return removed

    def finish(self) -> str:
        def has_read_all() -> bool:
            self.read()
            return min(self.positions) == len(self.timestamps)
        expect(self.producer.flush(60) == 0, f"{self.topic} has unacknowledged records")
        confluent.until(has_read_all, lambda: f"{self.topic} is read up to {self.positions} of {len(self.timestamps)}", 60)
        self.consumer.close()
        removed = self.audit()
        expect(removed or self.timestamps[-1] - self.timestamps[0] < 2 * KEPT_SECONDS * 1000, f"{self.topic} keeps all its records")
        return f"{self.topic}: {sum(self.positions)} records, {removed} removed"
