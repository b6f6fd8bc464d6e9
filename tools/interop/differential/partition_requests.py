"""Requests for the replicas of a partition. Each goes to all brokers: the leader, followers, and those without a replica."""

from checks import wire

from .probe import Probe
from .schemas import Message

# Records have fixed timestamps, so that their bytes can be compared.
TIME = 1_700_000_000_000
CONSUMER, DEBUGGER, FUTURE_REPLICA, STRANGER = -1, -2, -3, 9
TIMESTAMPS = {"latest": -1, "earliest": -2, "largest timestamp": -3, "earliest local": -4, "latest tiered": -5,
              "earliest pending upload": -6, "undefined timestamp": -7, "time 0": 0, "time within a batch": TIME + 7,
              "time of the last committed record": TIME + 30, "time after the committed records": TIME + 40,
              "time after all records": TIME + 99}


def records(*times: int, **fields: int) -> bytes:
    """A batch with a record for each time, in milliseconds after `TIME`."""
    return wire.batch([b"value"] * len(times), stamps=[TIME + time for time in times], **fields)


def produce(probe: Probe, topic: str, batch: bytes, partition: int = 0, **fields: object) -> Message:
    data = {**probe.topic(topic), "PartitionData": [{"Index": partition, "Records": batch}]}
    return {"Acks": -1, "TimeoutMs": 100_000, "TopicData": [data], **fields}


def fetch(probe: Probe, topic: str, replica: int = CONSUMER, request: Message | None = None, **fields: int) -> Message:
    data = {**probe.topic(topic, "Topic"), "Partitions": [{"PartitionMaxBytes": 1 << 20, **fields}]}
    return {"ReplicaId": replica, "ReplicaState": {"ReplicaId": replica}, "Topics": [data], **(request or {})}


def list_offsets(topic: str, timestamp: int, replica: int = CONSUMER, isolation: int = 0, **fields: int) -> Message:
    return {"ReplicaId": replica, "IsolationLevel": isolation,
            "Topics": [{"Name": topic, "Partitions": [{"Timestamp": timestamp, **fields}]}]}


def delete_records(topic: str, offset: int, partition: int = 0, timeout_ms: int = 100_000) -> Message:
    return {"Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Offset": offset}]}], "TimeoutMs": timeout_ms}


def epochs(current: int) -> dict[str, int]:
    return {"current epoch": current, "newer epoch": current + 1, **({"older epoch": current - 1} if current else {})}


def ask_offsets(probe: Probe, topic: str, epoch: int) -> None:
    for case, timestamp in TIMESTAMPS.items():
        probe.ask("ListOffsets", case, list_offsets(topic, timestamp))
        probe.ask("ListOffsets", f"{case}, read_committed", list_offsets(topic, timestamp, isolation=1), since=2)
        for replica in (DEBUGGER, FUTURE_REPLICA, STRANGER):
            probe.ask("ListOffsets", f"{case}, replica id {replica}", list_offsets(topic, timestamp, replica))
    for case, current in epochs(epoch).items():
        for replica in (CONSUMER, DEBUGGER):
            request = list_offsets(topic, -1, replica, CurrentLeaderEpoch=current)
            probe.ask("ListOffsets", f"{case}, replica id {replica}", request, since=4)
    probe.ask("ListOffsets", "unknown partition", list_offsets(topic, -1, PartitionIndex=7))
    probe.ask("ListOffsets", "undefined isolation level", list_offsets(topic, -1, isolation=2), since=2)
    twice = list_offsets(topic, -1)
    probe.ask("ListOffsets", "partition named twice", {**twice, "Topics": twice["Topics"] * 2})

    def epoch_end(replica: int = CONSUMER, **fields: int) -> Message:
        return {"ReplicaId": replica, "Topics": [{"Topic": topic, "Partitions": [fields]}]}

    for wanted in range(-1, epoch + 2):
        probe.ask("OffsetForLeaderEpoch", f"end of epoch {wanted}", epoch_end(LeaderEpoch=wanted))
    for case, current in epochs(epoch).items():
        probe.ask("OffsetForLeaderEpoch", case, epoch_end(CurrentLeaderEpoch=current))
    probe.ask("OffsetForLeaderEpoch", "replica id -2", epoch_end(DEBUGGER), since=3)
    probe.ask("OffsetForLeaderEpoch", "unknown partition", epoch_end(Partition=7))


def ask_records(probe: Probe, topic: str, epoch: int) -> None:
    for offset in (-1, 0, 1, 3, 5, 6, 7):
        probe.ask("Fetch", f"offset {offset}", fetch(probe, topic, FetchOffset=offset))
    for replica in (DEBUGGER, FUTURE_REPLICA, STRANGER):
        probe.ask("Fetch", f"replica id {replica}", fetch(probe, topic, replica, FetchOffset=3))
    probe.ask("Fetch", "replica id 9, current epoch", fetch(probe, topic, STRANGER, FetchOffset=3, CurrentLeaderEpoch=epoch), since=13)
    for case, current in epochs(epoch).items():
        probe.ask("Fetch", case, fetch(probe, topic, CurrentLeaderEpoch=current), since=9)
    for last in range(epoch + 2):
        for offset in (0, 3, 9):
            request = fetch(probe, topic, FetchOffset=offset, LastFetchedEpoch=last)
            probe.ask("Fetch", f"offset {offset} after epoch {last}", request, since=12)
    for case, fields in {"read_committed": {"IsolationLevel": 1}, "undefined isolation level": {"IsolationLevel": 2},
                         "response limit of 1 byte": {"MaxBytes": 1}, "rack": {"RackId": "a"}}.items():
        probe.ask("Fetch", case, fetch(probe, topic, request=fields, FetchOffset=1))
    probe.ask("Fetch", "read_committed at the end", fetch(probe, topic, request={"IsolationLevel": 1}, FetchOffset=5))
    for limit in (0, 1):
        probe.ask("Fetch", f"partition limit of {limit} bytes", fetch(probe, topic, FetchOffset=1, PartitionMaxBytes=limit))
    probe.ask("Fetch", "limit within a batch", fetch(probe, topic, FetchOffset=1, PartitionMaxBytes=150))
    for partition in (-1, 7):
        probe.ask("Fetch", f"unknown partition {partition}", fetch(probe, topic, Partition=partition))
    twice = fetch(probe, topic, FetchOffset=3)
    probe.ask("Fetch", "partition named twice", {**twice, "Topics": twice["Topics"] * 2})


def ask_in_session(probe: Probe, topic: str) -> None:
    for broker in probe.brokers:
        def ask(case: str, session: int, epoch: int, broker: int = broker, **fields: object) -> Message:
            request = fetch(probe, topic, request={"SessionId": session, "SessionEpoch": epoch, **fields}, FetchOffset=5)
            return probe.ask("Fetch", f"session: {case}", request, [broker], since=7)

        session = ask("new", 0, 0)["SessionId"]
        ask("no changes", session, 1, Topics=[])
        ask("wrong epoch", session, 7)
        ask("partition removed", session, 2, Topics=[], ForgottenTopicsData=[{**probe.topic(topic, "Topic"), "Partitions": [0]}])
        ask("closed", session, -1)
        ask("unknown", session, 3)


def ask_partition(probe: Probe, topic: str, epoch: int = 0) -> None:
    """Requests that change nothing. `epoch` is the leader epoch of partition 0."""
    ask_offsets(probe, topic, epoch)
    ask_records(probe, topic, epoch)
    ask_in_session(probe, topic)
    probe.ask("DescribeProducers", "partitions", {"Topics": [{"Name": topic, "PartitionIndexes": [0, 7]}]})
    probe.ask("DescribeLogDirs", "partitions", {"Topics": [{"Topic": topic, "Partitions": [0, 7]}]})
    for case, request in {"after the end": delete_records(topic, 99), "negative offset": delete_records(topic, -2),
                          "nothing to delete": delete_records(topic, 0, timeout_ms=50),
                          "unknown partition": delete_records(topic, 0, 7)}.items():
        probe.ask("DeleteRecords", case, request)
    for case, request in {"wrong checksum": produce(probe, topic, records(0, crc=1)),
                          "undefined acks": produce(probe, topic, records(0), Acks=2),
                          "unknown partition": produce(probe, topic, records(0), 7)}.items():
        probe.ask("Produce", case, request)
    for broker in probe.brokers:
        for case, path in {"same directory": str(probe.cluster.brokers[broker].data), "unknown directory": "/unknown"}.items():
            # Kafka remembers the directory for a replica that it does not have, which changes nothing if there is only one.
            request = {"Dirs": [{"Path": path, "Topics": [{"Name": topic, "Partitions": [0, 7]}]}]}
            probe.ask("AlterReplicaLogDirs", case, request, [broker])


def ask_appends(probe: Probe, topic: str) -> None:
    """Appends records, and deletes some."""
    producer = {"oldest": 11, "newest": 12}[probe.age]
    for case, batch in {"records": records(60, 61), "gzip": wire.compress(records(62)),
                        "first sequence": records(63, producer=producer, epoch=1, sequence=0),
                        "repeated sequence": records(63, producer=producer, epoch=1, sequence=0),
                        "gap in the sequence": records(64, producer=producer, epoch=1, sequence=5),
                        "older producer epoch": records(64, producer=producer, epoch=0, sequence=1)}.items():
        probe.ask("Produce", case, produce(probe, topic, batch))
    probe.ask("DeleteRecords", "first record", delete_records(topic, 1))


def ask_invalid_appends(probe: Probe, topic: str, compacted: str) -> None:
    """`topic` has a limit of 1,000 bytes for batches."""
    for case, batch in {"empty records": b"", "incomplete batch": records(0)[:-1], "two batches": records(0) * 2,
                        "wrong count": records(0, count=2), "wrong offsets": wire.batch([b"a", b"b"], stamp=TIME, deltas=[0, 0]),
                        "too large": wire.batch([bytes(2000)], stamp=TIME), "control batch": records(0, attributes=0x20),
                        "far in the future": wire.batch([b"a"], stamp=TIME * 9), "undefined codec": records(0, attributes=7),
                        "producer without sequence": records(0, producer=5, epoch=0),
                        "transactional batch": records(0, attributes=0x10, producer=5, epoch=0, sequence=0)}.items():
        probe.ask("Produce", case, produce(probe, topic, batch))
    probe.ask("Produce", "no key in a compacted topic", produce(probe, compacted, records(0)))
    probe.ask("Produce", "internal topic", produce(probe, "__consumer_offsets", records(0)))
    probe.ask("Produce", "no topics", {"Acks": 1})
    probe.ask("DeleteRecords", "compacted topic", delete_records(compacted, 0))
    probe.ask("DeleteRecords", "internal topic", delete_records("__consumer_offsets", 0))
    for api in ("Fetch", "ListOffsets", "OffsetForLeaderEpoch", "DeleteRecords", "DescribeProducers", "AlterReplicaLogDirs"):
        probe.ask(api, "no topics", {})
    probe.ask("DescribeProducers", "invalid name", {"Topics": [{"Name": "a b", "PartitionIndexes": [0]}]})
