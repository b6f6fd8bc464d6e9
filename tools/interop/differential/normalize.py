"""Replaces the parts of a response that differ between any two clusters: addresses, random ids, times and hash order."""

import re
import struct
import zlib
from typing import Any

from .schemas import Message

# Only the sign of these numbers can be compared. A name with a dot applies to one API.
VARYING = {"SessionId", "TotalBytes", "UsableBytes", "LogAppendTimeMs", "FinalizedFeaturesEpoch", "LastFetchTimestamp",
           "LastCaughtUpTimestamp", "DescribeQuorum.HighWatermark", "DescribeQuorum.LogEndOffset", "DescribeQuorum.LeaderEpoch",
           "TransactionStartTimeMs"}
# The fields that identify an element of an array. The order of such elements means nothing.
KEYS = ("Name", "Topic", "TopicName", "TopicId", "PartitionIndex", "Partition", "PartitionId", "Index", "Key", "NodeId", "BrokerId",
        "ReplicaId", "ApiKey", "GroupId", "MemberId", "ResourceName", "ProducerId", "Feature", "User", "LogDir", "TransactionalId")
# Arrays whose order clients rely on, and arrays of numbers that are sets.
ORDERED = {"Synonyms", "DescribeTopicPartitions.Topics", "DescribeTopicPartitions.Partitions"}
SETS = {"IsrNodes", "OfflineReplicas", "SubscribedTopicNames", "UnknownStateFilters", "ConsumerGroupHeartbeat.Partitions",
        "ConsumerGroupDescribe.Partitions", "DescribeTransactions.Partitions", "StreamsGroupHeartbeat.Partitions",
        "StreamsGroupDescribe.Partitions", "SourceTopics"}
# Only markers have later timestamps: they have the current time.
FIXED_TIMES_END = 1_700_000_001_000
TRANSACTIONAL, CONTROL = 0x10, 0x20
MEMBER_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
# The allowed timestamps in an error message depend on the current time.
TIME_RANGE = re.compile(r"\[-?\d{13,}, \d{13,}]")
GENERATED_MEMBER_ID = re.compile(r"[\w-]{22}")
RANDOM_ID = re.compile(r"^(?!0{32})[0-9a-f]{32}$")


def content(batch: bytes) -> str:
    """The checksum of a batch, or in a transaction what does not depend on the producer id and the time."""
    attributes, _, _, _, _, epoch, sequence = struct.unpack_from(">hiqqqhi", batch, 21)
    if not attributes & TRANSACTIONAL:
        return f"checksum {zlib.crc32(batch):08x}"
    return f"{'marker' if attributes & CONTROL else 'records'} {batch[61:].hex()}, producer epoch {epoch}, sequence {sequence}"


def batches(records: bytes) -> list[str]:
    """Describes record batches by their base offset, their leader epoch and their content. Only those of the first
    epoch count: a response may end with it, depending on whether the records are in memory."""
    found, first_epoch = [], records[12:16]
    while records:
        offset, length, epoch = struct.unpack_from(">qii", records.ljust(16, b"\0"))
        if len(records) < 12 + length:
            return [*found, "incomplete batch"]
        if records[12:16] != first_epoch:
            break
        found.append(f"offset {offset}, epoch {epoch}, {content(records[:12 + length])}")
        records = records[12 + length:]
    return found


def delivery_counts(acquired: list[Message]) -> dict[int, int]:
    """The delivery count by offset. Clients do not care how the offsets are divided into ranges."""
    return {offset: each["DeliveryCount"] for each in acquired for offset in range(each["FirstOffset"], each["LastOffset"] + 1)}


class Normalizer:
    """`aliases` has a stable name for each text that is particular to a cluster, such as a port or a topic id, and
    `producers` for the ids of transactional producers."""

    def __init__(self) -> None:
        self.aliases: dict[str, str] = {}
        self.producers: dict[int, str] = {}

    def response(self, api: str, response: Message) -> Message:
        # Brokers name any of themselves as the controller.
        brokers = [broker.get("NodeId", broker.get("BrokerId")) for broker in response.get("Brokers", ())]
        if response.get("ControllerId") in brokers:
            response = {**response, "ControllerId": "one of the brokers"}
        if api == "InitProducerId" and response["ProducerId"] >= 0:
            response = {**response, "ProducerId": "a producer id"}
        return self.value(api, "", response)

    def value(self, api: str, name: str, value: Any) -> Any:
        names = {name, f"{api}.{name}"}
        if isinstance(value, dict):
            return {field: self.value(api, field, member) for field, member in value.items()}
        if name == "AcquiredRecords":
            return [f"offset {offset}, delivery {count}" for offset, count in delivery_counts(value).items()]
        if isinstance(value, list):
            items = [self.value(api, name, item) for item in value]
            if names & SETS:
                return sorted(items)
            return by_key(items, is_ordered=bool(names & ORDERED)) if items and isinstance(items[0], dict) else items
        if isinstance(value, bytes):
            return batches(value) if name == "Records" else value.hex()
        if isinstance(value, str):
            if name == "MemberId" and GENERATED_MEMBER_ID.fullmatch(value):
                return "a generated id"
            for text, alias in self.aliases.items():
                value = value.replace(text, alias)
            return RANDOM_ID.sub("a random id", MEMBER_ID.sub("uuid", TIME_RANGE.sub("a range", value)))
        if name == "ProducerId":
            return self.producers.get(value, value)
        if name == "LastTimestamp" and value > FIXED_TIMES_END:
            return "the time of the marker"
        if name == "Port":
            return self.aliases.get(f":{value}", value)
        return "positive" if names & VARYING and value > 0 else value


def by_key(items: list[Message], is_ordered: bool) -> Message:
    """Turns an array into a dictionary, so that a difference has a path such as `Topics[orders].Partitions[0].ErrorCode`."""
    fields = [] if is_ordered else [field for field in KEYS if field in items[0]]
    keyed = {}
    for index, item in enumerate(sorted(items, key=repr) if fields else items):
        key = next((item[field] for field in fields if item[field] is not None), index)
        while f"[{key}]" in keyed:
            key = f"{key} again"
        keyed[f"[{key}]"] = item
    return keyed
