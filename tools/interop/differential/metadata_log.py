"""Fetches the metadata log from a controller, as a broker does, and applies its records."""

import functools
import io
import struct
from collections import defaultdict
from collections.abc import Iterator

from check import expect
from checks import wire

from .normalize import CONTROL
from .probe import exchange
from .schemas import Codec, Message, read_uvarint, schemas

METADATA_TOPIC_ID = f"{1:032x}"
BATCH_HEADER_BYTES = 61
TOPIC, BROKER = 2, 4
NO_LEADER_CHANGE = -2
ELIGIBLE = ("EligibleLeaderReplicas", "LastKnownElr")
# These records are about the quorum and its log, not about the cluster.
IGNORED = ("NoOp", "BeginTransaction", "EndTransaction", "RegisterController")


@functools.cache
def record_name(key: int) -> str:
    return next(name for name, schema in schemas().items() if schema["type"] == "metadata" and schema["apiKey"] == key)


def records(batch: bytes) -> Iterator[tuple[str, Message]]:
    """The types and fields of the metadata records in a batch."""
    data = io.BytesIO(batch[BATCH_HEADER_BYTES:])
    while data.tell() < len(batch) - BATCH_HEADER_BYTES:
        record = io.BytesIO(data.read(read_uvarint(data) >> 1))
        # Attributes, timestamp, offset, the lengths of the absent key and of the value, and the version of the frame come first.
        *_, key, version = (read_uvarint(record) for _ in range(8))
        yield record_name(key).removesuffix("Record"), Codec(record_name(key), version).decode(record)


class MetadataLog:
    """`state` has the metadata by kind and key. Random ids and offsets, which differ between clusters, are kept apart."""

    def __init__(self, connection: wire.Connection) -> None:
        self.connection = connection
        self.end, self.leader_epoch, self.last_epoch = 0, 0, 0
        self.state: dict[str, Message] = {kind: {} for kind in ("brokers", "topics", "configs", "features", "acls", "others")}
        self.topic_ids: dict[str, str] = {}
        self.broker_epochs: dict[int, list[int]] = defaultdict(list)
        # The keys of topics and ACLs by their ids.
        self.names: dict[str, str] = {}
        # The log directories of partitions that were deleted while their ISR was empty.
        self.abandoned: set[str] = set()

    def catch_up(self) -> bool:
        """Applies all committed records. Returns false if the controller does not lead yet."""
        while True:
            position = {"CurrentLeaderEpoch": self.leader_epoch, "FetchOffset": self.end, "LastFetchedEpoch": self.last_epoch,
                        "PartitionMaxBytes": 1 << 20}
            response = exchange(self.connection, "Fetch", {"Topics": [{"TopicId": METADATA_TOPIC_ID, "Partitions": [position]}]})
            expect(not response["ErrorCode"], f"Fetch has failed: {response}")
            found = response["Responses"][0]["Partitions"][0]
            if found["ErrorCode"]:
                self.leader_epoch = max(self.leader_epoch, found["CurrentLeader"]["LeaderEpoch"])
                return False
            expect(found["SnapshotId"]["EndOffset"] < 0 and found["DivergingEpoch"]["EndOffset"] < 0, f"offset {self.end}: {found}")
            self.apply_batches(found["Records"] or b"")
            if self.end >= found["HighWatermark"]:
                return True

    def apply_batches(self, data: bytes) -> None:
        while data:
            offset, length, self.last_epoch, _, _, attributes, last = struct.unpack_from(">qiibIhi", data)
            expect(offset == self.end, f"a batch begins at offset {offset}, not at {self.end}")
            for kind, record in () if attributes & CONTROL else records(data[:12 + length]):
                if kind not in IGNORED:
                    self.apply(kind, record)
            self.end, data = offset + last + 1, data[12 + length:]

    def apply(self, kind: str, record: Message) -> None:
        if "Broker" in kind:
            self.apply_to_broker(kind, record)
        elif kind in ("Topic", "RemoveTopic", "Partition", "PartitionChange", "ClearElr"):
            self.apply_to_topic(kind, record)
        elif kind == "Config":
            self.put("configs", f"{record['ResourceType']}/{record['ResourceName']}/{record['Name']}", record["Value"])
        elif kind == "FeatureLevel":
            self.put("features", record["Name"], record["FeatureLevel"] or None)
        elif kind == "AccessControlEntry":
            key = self.names[record["Id"]] = str({**record, "Id": None})
            self.put("acls", key, self.state["acls"].get(key, 0) + 1)
        elif kind == "RemoveAccessControlEntry":
            del self.state["acls"][self.names[record["Id"]]]
        elif kind == "ClientQuota":
            entity = sorted(f"{part['EntityType']}={part['EntityName']!r}" for part in record["Entity"])
            self.put("others", f"{record['Key']} of {entity}", None if record["Remove"] else record["Value"])
        elif kind.endswith("UserScramCredential"):
            self.put("others", f"credential {record['Mechanism']} of {record['Name']}", record if "Salt" in record else None)
        else:
            expect(kind == "ProducerIds", f"unexpected {kind}Record: {record}")
            self.put("others", "producer ids", (record["BrokerId"], record["NextProducerId"]))

    def put(self, kind: str, key: str, value: object) -> None:
        if value is None:
            self.state[kind].pop(key, None)
        else:
            self.state[kind][key] = value

    def apply_to_broker(self, kind: str, record: Message) -> None:
        key, epoch, epochs = str(record["BrokerId"]), record.pop("BrokerEpoch"), self.broker_epochs[record["BrokerId"]]
        if kind == "RegisterBroker":
            keeps_epoch = epoch in epochs[-1:]
            expect(keeps_epoch or all(old < epoch for old in epochs), f"broker {key} has had the epochs {epochs}, and gets {epoch}")
            epochs += [] if keeps_epoch else [epoch]
            features = sorted(record["Features"], key=repr)
            self.put("brokers", key, {"CordonedLogDirs": None, **record, "Features": features, "KeepsEpoch": keeps_epoch})
            return
        expect(epoch == epochs[-1], f"{kind}Record has the epoch {epoch}, but broker {key} has {epochs[-1]}")
        if kind == "UnregisterBroker":
            del self.state["brokers"][key]
            return
        broker = self.state["brokers"][key]
        broker |= {name: record[name] > 0 for name in ("Fenced", "InControlledShutdown") if record.get(name)}
        broker["LogDirs"] = record.get("LogDirs") or broker["LogDirs"]
        if record.get("CordonedLogDirs") is not None:
            broker["CordonedLogDirs"] = record["CordonedLogDirs"]

    def apply_to_topic(self, kind: str, record: Message) -> None:
        topics = self.state["topics"]
        if kind == "ClearElr":
            for name in [record["TopicName"]] if record["TopicName"] else topics:
                for partition in topics[name].values():
                    if any(partition[field] for field in ELIGIBLE):
                        partition |= {**{field: [] for field in ELIGIBLE}, "PartitionEpoch": partition["PartitionEpoch"] + 1}
            return
        topic_id, index = record.pop("TopicId"), str(record.pop("PartitionId", ""))
        name = self.names.setdefault(topic_id, record.get("Name"))
        if kind == "Topic":
            self.topic_ids[name], topics[name] = topic_id, {}
        elif kind == "RemoveTopic":
            self.abandoned.update(*(each["Directories"] for each in topics.pop(name).values() if not each["Isr"]))
            self.state["configs"] = {key: value for key, value in self.state["configs"].items() if not key.startswith(f"{TOPIC}/{name}/")}
        elif kind == "Partition":
            topics[name][index] = record | {field: record.get(field) or [] for field in ELIGIBLE}
        else:
            unchanged = {"Leader": NO_LEADER_CHANGE, "LeaderRecoveryState": -1}
            partition = topics[name][index]
            partition |= {field: value for field, value in record.items() if value != unchanged.get(field)}
            partition["LeaderEpoch"] += record["Leader"] != NO_LEADER_CHANGE
            partition["PartitionEpoch"] += 1
