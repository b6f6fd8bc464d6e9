"""Requests of share consumers for the leader of a partition, which is broker 1."""

from .consumer_group_requests import new_group
from .normalize import delivery_counts
from .probe import UNKNOWN_ID, Probe
from .schemas import Message
from .share_group_requests import TOPIC, alter_offsets, describe_offsets

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
OPEN, CLOSE = 0, -1
RECORD_LIMIT = 1
OFFSET_MAX = (1 << 63) - 1
NO_RECORDS = {"MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": 0, "MaxRecords": 0}


def ranges(*acknowledged: tuple[int, ...]) -> Message:
    """Each range has its first offset, its last offset, and its acknowledgement types."""
    return {"AcknowledgementBatches": [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types}
                                       for first, last, *types in acknowledged]}


def acquired(response: Message) -> dict[int, int]:
    return delivery_counts([each for topic in response["Responses"] for at in topic["Partitions"] for each in at["AcquiredRecords"]])


class Session:
    """A share session with one partition. `partition` and keyword arguments replace fields of its requests."""

    def __init__(self, probe: Probe, group: str, topic: str = TOPIC, member: str = "a", broker: int = 1) -> None:
        self.probe, self.group, self.member, self.broker = probe, group, member, broker
        self.topic_id, self.epoch = probe.topic_ids.get(topic, UNKNOWN_ID), OPEN
        self.response: Message = {}

    def request(self, partition: Message | None = None, **fields: object) -> Message:
        return {"GroupId": self.group, "MemberId": self.member, "ShareSessionEpoch": self.epoch,
                "Topics": [{"TopicId": self.topic_id, "Partitions": [partition or {}]}], **fields}

    def fetch_request(self, partition: Message | None = None, **fields: object) -> Message:
        return self.request(partition, **{"MaxWaitMs": 20, "MinBytes": 1, "MaxRecords": 100, "BatchSize": 100, **fields})

    def call(self, api: str, request: Message, case: str = "") -> Message:
        """Keeps the answer if it has a `case`."""
        response = self.probe.ask(api, case, request, [self.broker]) if case else self.probe.call(self.broker, api, request)
        if response.get("ErrorCode") == 0:
            self.epoch = request["ShareSessionEpoch"] + 1
        self.response = response
        return response

    def fetch(self, case: str, partition: Message | None = None, **fields: object) -> Message:
        return self.call("ShareFetch", self.fetch_request(partition, **fields), case)

    def acquire(self, case: str, **fields: object) -> None:
        """Fetches until there are records, because leaders load their state and release records in the background."""
        self.probe.repeat(case, lambda: bool(acquired(self.fetch(case, **fields))))

    def acknowledge(self, case: str, partition: Message | None = None, **fields: object) -> None:
        self.call("ShareAcknowledge", self.request(partition, **fields), case)

    def ask_both(self, case: str, partition: Message | None = None, **fields: object) -> None:
        self.fetch(case, partition, **fields)
        self.acknowledge(case, partition, **fields)

    def describe(self, case: str) -> None:
        self.probe.ask("DescribeShareGroupOffsets", f"acknowledged: {case}", describe_offsets(self.group), [1])


def new_session(probe: Probe, name: str, start: int = 0) -> Session:
    """A member of a new group. Leaders do not check whether it has joined."""
    group = new_group(probe, name)
    probe.succeed("AlterShareGroupOffsets", alter_offsets(group, TOPIC, start))
    return Session(probe, group)


def ask_sessions(probe: Probe) -> None:
    session = new_session(probe, "sessions")
    for case, fields in {"no group id": {"GroupId": None}, "empty member id": {"MemberId": ""}, "no member id": {"MemberId": None},
                         "long member id": {"MemberId": "a" * 37}, "unknown session": {"ShareSessionEpoch": 1},
                         "closes an unknown session": {"ShareSessionEpoch": CLOSE}}.items():
        session.ask_both(case, **fields)
    session.ask_both("acknowledgement without a session", ranges((0, 0, ACCEPT)))
    session.ask_both("no partitions", Topics=[])
    session.acquire("added partition")
    for case, epoch in {"previous epoch": session.epoch - 1, "newer epoch": session.epoch + 1, "undefined epoch": -2}.items():
        session.ask_both(case, ShareSessionEpoch=epoch)
    session.ask_both("nothing new")
    session.fetch("forgotten partition", ranges((0, 2, RELEASE)), ForgottenTopicsData=[{"TopicId": session.topic_id, "Partitions": [0]}])
    session.fetch("empty session", Topics=[])
    session.acquire("partition added again")
    session.acknowledge("closes the session", ranges((0, 2, ACCEPT)), ShareSessionEpoch=CLOSE)
    session.ask_both("closed session", ShareSessionEpoch=1)
    session.acquire("records of a closed session")
    session.fetch("closes the session", ranges((3, 4, ACCEPT)), ShareSessionEpoch=CLOSE)
    session.describe("everything")


def ask_wrong_partitions(probe: Probe) -> None:
    group = new_session(probe, "misdirected").group
    for case, (topic, index, broker) in {"unknown topic": ("unknown", 0, 1), "unknown partition": (TOPIC, 7, 1),
                                         "negative partition": (TOPIC, -1, 1), "follower": (TOPIC, 0, 2)}.items():
        session = Session(probe, group, topic, case, broker)
        partition = {"PartitionIndex": index, **ranges((0, 0, ACCEPT))}
        session.call("ShareFetch", session.fetch_request(Topics=[]))
        session.acknowledge(case, partition)
        session.fetch(case, partition, MaxWaitMs=100_000)


def ask_acknowledgements(probe: Probe) -> None:
    first = new_session(probe, "acknowledgements")
    second = Session(probe, first.group, member="b")
    first.acquire("limit within a batch of the queue", MaxRecords=2)
    second.acquire("second member")
    for case, acknowledged in {
        "reversed range": [(2, 0, ACCEPT)], "overlapping ranges": [(0, 2, ACCEPT), (1, 2, ACCEPT)], "no types": [(0, 2)],
        "descending ranges": [(2, 2, ACCEPT), (0, 0, ACCEPT)], "too few types": [(0, 2, ACCEPT, ACCEPT)], "undefined type": [(0, 2, 5)],
        "negative type": [(0, 2, -1)], "undeclared renewal": [(0, 2, RENEW)], "negative offsets": [(-OFFSET_MAX - 1, OFFSET_MAX, ACCEPT)],
        "enormous range": [(0, OFFSET_MAX, ACCEPT)], "offsets beyond the log": [(50, 60, ACCEPT)], "another member": [(3, 4, ACCEPT)],
        "partly of another member": [(0, 2, ACCEPT), (3, 4, ACCEPT)], "ranges with a common offset": [(0, 1, ACCEPT), (1, 2, ACCEPT)],
    }.items():
        first.ask_both(case, ranges(*acknowledged))
    first.acknowledge("a type for each record", ranges((0, 2, ACCEPT, RELEASE, REJECT)))
    for offset, case in enumerate(("before the start offset", "released record", "rejected record")):
        first.acknowledge(case, ranges((offset, offset, ACCEPT)))
    first.describe("first batch")
    second.acquire("released record")
    second.fetch("acknowledgement in a fetch", ranges((3, 3, GAP), (4, 4, ACCEPT)))
    second.describe("all but one")
    for count in range(3, 6):
        second.acknowledge(f"before delivery {count}", ranges((1, 1, RELEASE)))
        second.acquire(f"delivery {count}")
    second.acknowledge("delivery limit", ranges((1, 1, RELEASE)))
    second.fetch("delivery limit")
    second.describe("delivery limit")


def ask_limits(probe: Probe) -> None:
    new_session(probe, "inside", start=1).acquire("start offset within a batch")
    session = new_session(probe, "small")
    session.acquire("one byte", MaxBytes=1)
    for case, limit in {"no records": 0, "negative record limit": -1}.items():
        session.fetch(case, MaxRecords=limit)


def ask_batch_sizes(probe: Probe) -> None:
    """Other answers are compared offset by offset."""
    for size in (1, 3, 4):
        session = new_session(probe, f"batch size {size}")
        session.acquire(f"batch size {size}", BatchSize=size)
        found = session.response["Responses"][0]["Partitions"][0]["AcquiredRecords"]
        next(reversed(probe.answers.values()))["RangeEnds"] = [each["LastOffset"] for each in found]


def ask_empty_partitions(probe: Probe) -> None:
    first = new_session(probe, "drained")
    first.acquire("all records")
    opened, extended = (Session(probe, first.group, member=member) for member in "bc")
    opened.fetch("opens with an empty partition")
    opened.fetch("empty partition again")
    extended.fetch("opens without partitions", Topics=[])
    extended.fetch("adds and forgets a partition", ForgottenTopicsData=[{"TopicId": first.topic_id, "Partitions": [0]}])
    extended.fetch("adds an empty partition")
    Session(probe, first.group, member="d").fetch("opens with limits of 0", **NO_RECORDS)


def ask_version_2(probe: Probe) -> None:
    session = new_session(probe, "renewals")
    for case in ("record limit", "record limit across batches"):
        session.acquire(case, ShareAcquireMode=RECORD_LIMIT, MaxRecords=2)
    session.acknowledge("sent but not acquired", ranges((4, 4, ACCEPT)))
    session.acknowledge("partly acquired", ranges((3, 4, ACCEPT)))
    session.acknowledge("after the sent batch", ranges((4, 5, ACCEPT)))
    session.ask_both("renewal with limits", ranges((0, 1, RENEW)), IsRenewAck=True)
    session.fetch("renewal", ranges((0, 1, RENEW, ACCEPT)), IsRenewAck=True, **NO_RECORDS)
    session.acknowledge("renewal of an accepted record", ranges((1, 1, RENEW)), IsRenewAck=True)
    session.acknowledge("renewed record", ranges((0, 0, ACCEPT)))
    session.fetch("undefined acquire mode", ShareAcquireMode=9)


def ask_life(probe: Probe) -> None:
    ask_sessions(probe)
    ask_wrong_partitions(probe)
    ask_acknowledgements(probe)
    ask_limits(probe)
    ask_batch_sizes(probe)
    ask_empty_partitions(probe)
    if probe.age == "newest":
        ask_version_2(probe)
