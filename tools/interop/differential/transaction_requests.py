"""Requests of transactional producers. Broker 1 coordinates their transactions, and broker 2 their groups."""

from . import partition_requests as partitions
from .group_requests import fetch_offsets, group_at, join, leave
from .probe import Probe, is_success
from .schemas import Message

# Partition 0 of each topic is on another broker than the coordinator, and partition 1 on the same.
REPLICAS = [[2, 1], [1, 2]]
APIS = ("InitProducerId", "AddPartitionsToTxn", "AddOffsetsToTxn", "TxnOffsetCommit", "EndTxn", "Produce", "ListTransactions")
# Together, these producers use every version of the requests of transactions.
CLASSIC = {f"classic-{name}": dict(zip(APIS, versions)) for name, versions in enumerate([
    (0, 0, 0, 0, 0, 3, 0), (1, 1, 1, 1, 1, 7, 1), (2, 2, 2, 2, 2, 9, 2), (3, 3, 3, 3, 3, 10, 2), (4, 3, 4, 4, 4, 11, 2)])}
VERSION_2 = {f"implicit-{produce}": dict(zip(APIS, (5, 3, 4, 5, 5, produce, 2))) for produce in (12, 13)}
PRODUCERS = {**CLASSIC, **VERSION_2}
TIMEOUT_MS = 900_000
STRANGER = 999_999


class Producer:
    """A transactional producer with a topic of its own. Keyword arguments replace fields of its requests."""

    def __init__(self, probe: Probe, topic: str, name: str = "producer") -> None:
        self.probe, self.topic, self.is_classic = probe, topic, probe.age in CLASSIC
        self.name, self.group = group_at(1, f"{topic} {name}"), group_at(2, f"{topic} {name}")
        self.id, self.epoch, self.sequences = -1, -1, {}

    def identity(self, **fields: object) -> Message:
        return {"TransactionalId": self.name, "ProducerId": self.id, "ProducerEpoch": self.epoch, **fields}

    def strangers(self) -> dict[str, Message]:
        """Fields that make a request come from somebody else."""
        return {"older epoch": {"ProducerEpoch": self.epoch - 2}, "previous epoch": {"ProducerEpoch": self.epoch - 1},
                "newer epoch": {"ProducerEpoch": self.epoch + 1}, "other producer id": {"ProducerId": STRANGER},
                "unknown id": {"TransactionalId": group_at(1, "unknown")}}

    def adopt(self, response: Message) -> None:
        if not response["ErrorCode"] and response.get("ProducerId", -1) >= 0:
            self.id, self.epoch, self.sequences = response["ProducerId"], response["ProducerEpoch"], {}
            self.probe.normalizer.producers[self.id] = "the producer"

    def init(self, case: str, **fields: object) -> None:
        request = {"TransactionalId": self.name, "TransactionTimeoutMs": TIMEOUT_MS, **fields}
        self.adopt(self.probe.ask("InitProducerId", case, request, [1]))

    def add_request(self, indexes: list[int], topic: str | None = None, verify_only: bool = False, **fields: object) -> Message:
        transaction = self.identity(Topics=[{"Name": topic or self.topic, "Partitions": indexes}], **fields)
        return {"Transactions": [{**transaction, "VerifyOnly": verify_only}],
                **{f"V3AndBelow{name}": value for name, value in transaction.items()}}

    def add(self, case: str, indexes: list[int], **fields: object) -> None:
        self.probe.ask("AddPartitionsToTxn", case, self.add_request(indexes, **fields), [1])

    def produce(self, case: str, partition: int = 0, attributes: int = 0x10, **fields: object) -> None:
        who, sequence = self.identity(**fields), self.sequences.get(partition, 0)
        batch = partitions.records(0, producer=who["ProducerId"], epoch=who["ProducerEpoch"], sequence=sequence, attributes=attributes)
        request = partitions.produce(self.probe, self.topic, batch, partition, TransactionalId=who["TransactionalId"])
        if is_success(self.probe.ask("Produce", case, request, REPLICAS[partition][:1])) and not fields:
            self.sequences[partition] = sequence + 1

    def write(self, case: str, partition: int = 0) -> None:
        if self.is_classic:
            self.add(case, [partition])
        self.produce(case, partition)

    def add_group(self, case: str, **fields: object) -> None:
        self.probe.ask("AddOffsetsToTxn", case, self.identity(**{"GroupId": self.group, **fields}), [1])

    def offsets_request(self, offset: int, partition: Message | None = None, topic: str | None = None, **fields: object) -> Message:
        offsets = [{"CommittedOffset": offset, "CommittedLeaderEpoch": 0, "CommittedMetadata": "note", **(partition or {})}]
        return self.identity(**{"GroupId": self.group, "Topics": [{"Name": topic or self.topic, "Partitions": offsets}], **fields})

    def commit_offset(self, case: str, offset: int, **fields: object) -> None:
        self.probe.ask("TxnOffsetCommit", case, self.offsets_request(offset, **fields), [2])

    def end(self, case: str, commits: bool, **fields: object) -> None:
        response = self.probe.ask("EndTxn", case, self.identity(Committed=commits, **fields), [1])
        if not fields:
            self.adopt(response)

    def wait_for(self, *states: str) -> None:
        self.probe.wait(f"{self.name} in {states}", "DescribeTransactions", {"TransactionalIds": [self.name]},
                        lambda response: response["TransactionStates"][0]["TransactionState"] in states, [1])

    def wait_for_markers(self) -> None:
        self.wait_for("Empty", "Ongoing", "CompleteCommit", "CompleteAbort")

    def describe(self, case: str) -> None:
        self.probe.ask("DescribeTransactions", case, {"TransactionalIds": [self.name]}, [1])

    def observe(self, case: str) -> None:
        """Asks what consumers and operators see."""
        probe = self.probe
        self.wait_for_markers()
        self.describe(case)
        probe.ask("ListTransactions", case, {"ProducerIdFilters": [self.id]}, [1])
        probe.ask("DescribeProducers", case, {"Topics": [{"Name": self.topic, "PartitionIndexes": [0]}]}, [2])
        probe.ask("Fetch", case, partitions.fetch(probe, self.topic, request={"IsolationLevel": 1}), [2])
        probe.ask("ListOffsets", case, partitions.list_offsets(self.topic, -1, isolation=1), [2])
        probe.ask("OffsetFetch", case, fetch_offsets(probe, self.group, self.topic), [2])
        for name, topic in {"stable": self.topic, "stable, all topics": None}.items():
            probe.ask("OffsetFetch", f"{case}, {name}", {**fetch_offsets(probe, self.group, topic), "RequireStable": True}, [2])


def ask_strangers(producer: Producer, when: str) -> None:
    for name, fields in producer.strangers().items():
        case = f"{name}, {when}"
        producer.add(case, [1], **fields)
        producer.add_group(case, **fields)
        producer.commit_offset(case, 99, **fields)
        producer.produce(case, 1, **fields)
        producer.end(case, True, **fields)


def ask_first_transaction(producer: Producer) -> None:
    probe = producer.probe
    for case, timeout in {"no timeout": 0, "long timeout": TIMEOUT_MS + 1}.items():
        producer.init(case, TransactionTimeoutMs=timeout)
    for case in ("new id", "known id", "known id again"):
        producer.init(case)
    producer.observe("no transaction")
    producer.end("commit without a transaction", True)
    if producer.is_classic:
        producer.produce("partition not added")
        producer.commit_offset("group not added", 99)
        producer.add("unknown partition", [0, 7])
        producer.add("unknown topic", [0], topic="unknown")
    producer.write("first record")
    producer.write("second record")
    producer.produce("batch outside the transaction", attributes=0)
    producer.produce("no transactional id", TransactionalId=None)
    if producer.is_classic:
        producer.produce("partition outside the transaction", 1)
        producer.add_group("first group")
    producer.commit_offset("first offset", 5)
    producer.commit_offset("unknown topic", 5, topic="unknown")
    producer.commit_offset("unknown partition", 5, partition={"PartitionIndex": 7})
    producer.commit_offset("large metadata", 5, partition={"CommittedMetadata": "x" * 5000})
    ask_strangers(producer, "open transaction")
    for api, request in {"InitProducerId": {"TransactionalId": producer.name, "TransactionTimeoutMs": TIMEOUT_MS},
                         "AddPartitionsToTxn": producer.add_request([0]), "AddOffsetsToTxn": producer.identity(GroupId=producer.group),
                         "EndTxn": producer.identity(), "DescribeTransactions": {"TransactionalIds": [producer.name]}}.items():
        probe.ask(api, "other coordinator", request, [2])
    probe.ask("TxnOffsetCommit", "other coordinator", producer.offsets_request(99), [1])
    producer.observe("open transaction")


def ask_ends(producer: Producer) -> None:
    before = {"ProducerEpoch": producer.epoch}
    producer.end("commit", True)
    producer.observe("committed")
    producer.end("repeated commit", True, **before)
    producer.end("abort after the commit", False, **before)
    producer.produce("late batch", **before)
    producer.commit_offset("late offset", 99, **before)
    for partition in (0, 1):
        producer.write(f"partition {partition} of the second transaction", partition)
    if producer.is_classic:
        producer.add_group("second transaction")
    producer.commit_offset("second transaction", 6)
    producer.observe("second transaction")
    before = {"ProducerEpoch": producer.epoch}
    producer.end("abort", False)
    producer.observe("aborted")
    producer.end("repeated abort", False, **before)
    producer.end("commit after the abort", True, **before)
    producer.end("abort without a transaction", False)
    producer.observe("aborted again")


def ask_fencing(producer: Producer) -> None:
    producer.write("zombie")
    zombie = {"ProducerId": producer.id, "ProducerEpoch": producer.epoch}
    producer.init("open transaction")
    producer.observe("fenced")
    producer.init("after the abort")
    producer.produce("fenced", **zombie)
    producer.end("fenced", True, **zombie)
    if producer.probe.versions["InitProducerId"] >= 3:
        producer.init("fenced", **zombie)
        producer.init("other producer id", ProducerId=STRANGER, ProducerEpoch=0)
        own = {"ProducerId": producer.id, "ProducerEpoch": producer.epoch}
        for case in ("own epoch", "own epoch repeated"):
            producer.init(case, **own)
    producer.observe("initialized again")


def ask_members(producer: Producer) -> None:
    """Offsets of a classic group with a member."""
    probe, group = producer.probe, producer.group
    member = probe.succeed("JoinGroup", join(group, GroupInstanceId="one"), 2)["MemberId"]
    probe.succeed("SyncGroup", {"GroupId": group, "GenerationId": 1, "MemberId": member, "ProtocolType": "consumer",
                                "ProtocolName": "range"}, 2)
    if producer.is_classic:
        producer.add_group("group with a member")
    own = {"MemberId": member, "GenerationId": 1}
    for case, fields in {"member": own, "no member": {}, "stale generation": {**own, "GenerationId": 0},
                         "unknown member": {**own, "MemberId": "stranger"},
                         "replaced static member": {**own, "MemberId": "stranger", "GroupInstanceId": "one"}}.items():
        producer.commit_offset(case, 7, **fields)
    probe.succeed("LeaveGroup", leave(group, member), 2)
    probe.ask("DeleteGroups", "pending offsets", {"GroupsNames": [group]}, [2])
    producer.end("group deleted", True)
    producer.observe("group deleted")


def ask_timeout(probe: Probe, topic: str) -> None:
    producer = Producer(probe, topic, "slow")
    producer.init("short timeout", TransactionTimeoutMs=1)
    producer.add("short timeout", [1])
    producer.wait_for("CompleteAbort")
    producer.describe("timed out")
    producer.produce("timed out", 1)
    producer.add("timed out", [1])
    producer.end("commit after the timeout", True)
    producer.end("abort after the timeout", False, ProducerEpoch=producer.epoch)
    producer.wait_for_markers()
    producer.init("own epoch after the timeout", ProducerId=producer.id, ProducerEpoch=producer.epoch)


def ask_life(probe: Probe, topic: str) -> None:
    """Commits, aborts, fences and lets time out, with the versions of one of the `PRODUCERS`."""
    producer = Producer(probe, topic)
    ask_first_transaction(producer)
    ask_ends(producer)
    ask_fencing(producer)
    ask_members(producer)
    ask_timeout(probe, topic)


def ask_while_completing(producer: Producer) -> None:
    """The markers of the last transaction cannot be written yet."""
    case = "previous transaction incomplete"
    producer.describe(case)
    producer.add(case, [1])
    producer.add_group(case)
    producer.produce(case, 1)
    producer.probe.ask("TxnOffsetCommit", case, producer.offsets_request(99, GroupId=group_at(1, producer.topic)), [1])
    producer.end(case, True)
    producer.end(f"{case}, abort", False)
    producer.init(case)


def ask_as_broker(probe: Probe, topic: str) -> None:
    """The requests that brokers send to each other, and those of `kafka-transactions`."""
    producer = Producer(probe, topic)
    producer.init("for brokers")
    for case, indexes, verify_only in [("verify without a transaction", [0], True), ("add", [0], False), ("verify", [0, 1], True),
                                       ("verify an unknown partition", [0, 7], True), ("no partitions", [], False)]:
        producer.add(case, indexes, verify_only=verify_only)
    for name, fields in {**producer.strangers(), "empty id": {"TransactionalId": ""}}.items():
        producer.add(f"verify, {name}", [0], verify_only=True, **fields)
    both = [producer.add_request([0], verify_only=True, **fields)["Transactions"][0] for fields in ({}, {"TransactionalId": "b"})]
    probe.ask("AddPartitionsToTxn", "two transactions", {"Transactions": both}, [1])
    own = {"ProducerIdFilters": [producer.id]}
    for case, fields in {"state": {"StateFilters": ["Ongoing"]}, "other state": {"StateFilters": ["Empty", "ongoing"]},
                         "long duration": {"DurationFilter": TIMEOUT_MS}, "pattern": {"TransactionalIdPattern": f"{topic} .*"},
                         "part of the id": {"TransactionalIdPattern": topic}, "empty pattern": {"TransactionalIdPattern": ""},
                         "invalid pattern": {"TransactionalIdPattern": "("}}.items():
        probe.ask("ListTransactions", case, {**own, **fields}, [1])

    def marker(case: str, name: str = topic, indexes: tuple[int, ...] = (0,), at: int = 2, **fields: object) -> None:
        request = {"ProducerId": producer.id, "ProducerEpoch": 1, "CoordinatorEpoch": 5, "TransactionVersion": 1,
                   "Topics": [{"Name": name, "PartitionIndexes": list(indexes)}], **fields}
        probe.ask("WriteTxnMarkers", case, {"Markers": [request]}, [at])

    producer.produce("before the marker")
    marker("follower", at=1)
    marker("unknown topic", "unknown")
    marker("same epoch in version 2", ProducerEpoch=0, TransactionVersion=2)
    marker("abort", indexes=(0, 7))
    marker("repeated")
    marker("older producer epoch", ProducerEpoch=0)
    marker("older coordinator epoch", CoordinatorEpoch=4)
    marker("unknown producer", ProducerId=STRANGER, TransactionResult=True)
    marker("other coordinator of groups", "__consumer_offsets")
    producer.observe("after the markers")
    for api in ("AddOffsetsToTxn", "EndTxn"):
        probe.ask(api, "empty id", producer.identity(TransactionalId=""), [1])
    probe.ask("TxnOffsetCommit", "no topics", {**producer.offsets_request(1), "Topics": []}, [2])
    probe.ask("Produce", "transaction log", partitions.produce(probe, "__transaction_state", partitions.records(0)), [1])
