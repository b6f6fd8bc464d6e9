"""Requests for groups with the consumer protocol (KIP-848). Broker 1 coordinates them."""

import struct

from checks import wire

from . import admin_requests as admin
from .group_requests import ask_about, commit, delete_offsets, fetch_offsets, group_at, join, leave
from .probe import Probe
from .schemas import Message
from .transaction_requests import TIMEOUT_MS

TOPIC, PARTITIONS = "divided", [0, 1, 2, 3]
LEAVE, LEAVE_FOR_A_WHILE = -1, -2


class Member:
    """Keyword arguments replace fields of its requests. Groups use `range`, whose result does not depend on hash order."""

    HEARTBEAT, DESCRIBE = "ConsumerGroupHeartbeat", "ConsumerGroupDescribe"

    def __init__(self, probe: Probe, group: str, name: str, **fields: object) -> None:
        self.probe, self.group, self.name, self.fields, self.epoch = probe, group, name, fields, 0

    def request(self, **fields: object) -> Message:
        return {"GroupId": self.group, "MemberId": self.name, "MemberEpoch": self.epoch, **fields}

    def join_request(self, **fields: object) -> Message:
        return self.request(**{"MemberEpoch": 0, "RebalanceTimeoutMs": 1_800_000, "SubscribedTopicNames": [TOPIC], "TopicPartitions": [],
                               "ServerAssignor": "range", **self.fields, **fields})

    def owning(self, indexes: list[int]) -> Message:
        return {"TopicPartitions": [{"TopicId": self.probe.topic_ids[TOPIC], "Partitions": indexes}]}

    def send(self, case: str, request: Message) -> Message:
        response = self.probe.ask(self.HEARTBEAT, case, request, [1])
        if not response["ErrorCode"]:
            self.epoch = response["MemberEpoch"]
        return response

    def join(self, case: str, **fields: object) -> None:
        self.send(case, self.join_request(**fields))

    def beat(self, case: str, **fields: object) -> None:
        self.send(case, self.request(**fields))

    def describe(self, case: str) -> None:
        self.probe.ask(self.DESCRIBE, case, {"GroupIds": [self.group], "IncludeAuthorizedOperations": True}, [1])

    def commit(self, case: str, epoch: int, partition: int = 0) -> None:
        request = commit(self.probe, self.group, TOPIC, {"PartitionIndex": partition}, MemberId=self.name, GenerationIdOrMemberEpoch=epoch)
        self.probe.ask("OffsetCommit", case, request, [1])
        request = fetch_offsets(self.probe, self.group, TOPIC, MemberId=self.name, MemberEpoch=epoch)
        self.probe.ask("OffsetFetch", case, request, [1], since=9)


def new_group(probe: Probe, name: str) -> str:
    return group_at(1, f"{name} {probe.age}")


def ask_invalid_requests(probe: Probe) -> None:
    member = Member(probe, new_group(probe, "invalid"), "a")
    for case, fields in {"empty group id": {"GroupId": ""}, "no rebalance timeout": {"RebalanceTimeoutMs": -1},
                         "no subscription": {"SubscribedTopicNames": None}, "no list of partitions": {"TopicPartitions": None},
                         "owns partitions": member.owning([0]), "unknown assignor": {"ServerAssignor": "other"},
                         "empty instance id": {"InstanceId": ""}, "empty rack": {"RackId": ""}, "undefined epoch": {"MemberEpoch": -3},
                         "unknown group": {"MemberEpoch": 1}, "leaves an unknown group": {"MemberEpoch": LEAVE},
                         "no instance id": {"MemberEpoch": LEAVE_FOR_A_WHILE}, "epoch without an id": {"MemberId": "", "MemberEpoch": 1},
                         }.items():
        member.join(case, **fields)
    probe.ask("ConsumerGroupHeartbeat", "other coordinator", member.join_request(), [2])
    probe.ask("ConsumerGroupDescribe", "unknown groups", {"GroupIds": [member.group, "", member.group]})
    Member(probe, new_group(probe, "nameless"), "").join("no member id", ServerAssignor=None)


def ask_reconciliation(probe: Probe) -> None:
    group = new_group(probe, "consumer")
    first, second = Member(probe, group, "a", RackId="rack"), Member(probe, group, "b")
    first.join("first member")
    first.join("repeated join")
    first.beat("acknowledgement", **first.owning(PARTITIONS))
    first.beat("no change")
    first.describe("one member")
    stale = first.epoch
    second.join("second member")
    first.beat("revocation")
    second.beat("unreleased partitions")
    first.describe("reconciling")
    first.commit("while revoking", first.epoch, 3)
    first.beat("still owns the partitions", **first.owning(PARTITIONS))
    first.beat("revoked", **first.owning([0, 1]))
    second.beat("released partitions")
    first.beat("previous epoch", MemberEpoch=stale, **first.owning([0, 1]))
    first.beat("previous epoch with lost partitions", MemberEpoch=stale, **first.owning(PARTITIONS))
    first.beat("newer epoch", MemberEpoch=first.epoch + 1)
    first.beat("unknown member", MemberId="stranger")
    first.describe("two members")
    for case, (epoch, partition) in {"member epoch": (first.epoch, 0), "stale epoch, own partition": (stale, 0),
                                     "stale epoch, lost partition": (stale, 3), "newer member epoch": (first.epoch + 1, 0)}.items():
        first.commit(case, epoch, partition)
    ask_transactional_commits(first, stale)
    ask_about(probe, "consumer group", group, TOPIC)
    probe.ask("OffsetCommit", "consumer group, no member", commit(probe, group, TOPIC), [1])
    probe.ask("OffsetDelete", "subscribed topic", delete_offsets(group, TOPIC), [1])
    probe.ask("DeleteGroups", "consumer group", {"GroupsNames": [group]}, [1])
    probe.ask("ListGroups", "stable consumer groups", {"StatesFilter": ["Stable"], "TypesFilter": ["consumer"]}, [1], since=5)
    second.beat("other subscription", SubscribedTopicNames=["unknown"], **second.owning([2, 3]))
    second.beat("leaves", MemberEpoch=LEAVE)
    first.beat("takes over")
    probe.ask("LeaveGroup", "member of a consumer group", leave(group, first.name), [1], since=3)
    first.beat("removed")
    first.describe("empty")
    probe.ask("DeleteGroups", "empty consumer group", {"GroupsNames": [group]}, [1])


def ask_transactional_commits(member: Member, stale_epoch: int) -> None:
    probe, name = member.probe, group_at(1, member.group)
    response = probe.succeed("InitProducerId", {"TransactionalId": name, "TransactionTimeoutMs": TIMEOUT_MS})
    producer = {"TransactionalId": name, "ProducerId": response["ProducerId"], "ProducerEpoch": response["ProducerEpoch"]}
    probe.succeed("AddOffsetsToTxn", {**producer, "GroupId": member.group})
    for case, (sender, epoch, partition) in {
        "member epoch": (member.name, member.epoch, 0), "stale epoch, own partition": (member.name, stale_epoch, 0),
        "stale epoch, lost partition": (member.name, stale_epoch, 3), "unknown member of a consumer group": ("stranger", member.epoch, 0),
        "no member of a consumer group": ("", -1, 0),
    }.items():
        topics = [{"Name": TOPIC, "Partitions": [{"PartitionIndex": partition, "CommittedOffset": 9}]}]
        request = {**producer, "GroupId": member.group, "MemberId": sender, "GenerationId": epoch, "Topics": topics}
        probe.ask("TxnOffsetCommit", case, request, [1], since=3)
    probe.succeed("EndTxn", producer)
    probe.wait("the abort", "DescribeTransactions", {"TransactionalIds": [name]},
               lambda response: response["TransactionStates"][0]["TransactionState"] == "CompleteAbort", [1])


def ask_static_members(probe: Probe) -> None:
    group = new_group(probe, "static consumer")
    first, second = (Member(probe, group, name, InstanceId="one") for name in "ab")
    first.join("static member")
    first.join("static member repeats its join")
    second.join("instance id in use")
    second.beat("instance id of another member", InstanceId="one", MemberEpoch=first.epoch)
    first.beat("unknown instance id", InstanceId="two")
    first.beat("leaves for a while", InstanceId="one", MemberEpoch=LEAVE_FOR_A_WHILE)
    first.describe("static member away")
    second.join("static member returns")
    first.beat("replaced static member", InstanceId="one", MemberEpoch=second.epoch)
    second.beat("static member leaves", InstanceId="one", MemberEpoch=LEAVE)
    second.describe("after a static member")


def ask_regular_expressions(probe: Probe) -> None:
    def join_with(case: str, expression: str) -> Member:
        member = Member(probe, new_group(probe, case), "a", SubscribedTopicNames=None, SubscribedTopicRegex=expression)
        # Naming an assignor raises the epoch in Kafka 4.4, but not in 4.3.
        member.join(case, ServerAssignor=None)
        return member

    for case, expression in {"unbalanced": "(", "look-ahead": "(?=a)", "back reference": r"(a)\1", "large repetition": "a{1001}"}.items():
        join_with(f"expression: {case}", expression)
    member = join_with("expression", r"div\w+|order")
    probe.wait("the topics of the expression", "ConsumerGroupHeartbeat", member.request(**member.owning([])),
               lambda response: bool((response["Assignment"] or {}).get("TopicPartitions")), [1])
    member.describe("expression")
    member.beat("member with an expression leaves", MemberEpoch=LEAVE)


def classic_payload(*fields: bytes, user_data: bytes = b"") -> bytes:
    """A subscription or an assignment in version 0."""
    return b"\0\0" + wire.array([wire.string(TOPIC) + b"".join(fields)]) + struct.pack(">i", len(user_data)) + user_data


def join_classic(probe: Probe, group: str, user_data: bytes = b"", **fields: object) -> tuple[Message, Message]:
    """Makes a stable classic group. Returns the JoinGroup request of its member, and what identifies it in other requests."""
    request = join(group, Protocols=[{"Name": "range", "Metadata": classic_payload()}], **fields)
    request["MemberId"] = probe.call(1, "JoinGroup", request)["MemberId"]
    probe.succeed("JoinGroup", request)
    member = {"GroupId": group, "GenerationId": 1, "MemberId": request["MemberId"]}
    assignment = classic_payload(wire.array([struct.pack(">i", index) for index in PARTITIONS]), user_data=user_data)
    probe.succeed("SyncGroup", {**member, "ProtocolType": request["ProtocolType"], "ProtocolName": "range",
                                "Assignments": [{"MemberId": request["MemberId"], "Assignment": assignment}]})
    return request, member


def ask_conversion(probe: Probe) -> None:
    for case, fields in {"assignment with user data": {"user_data": b"data"}, "group of Connect": {"ProtocolType": "connect"}}.items():
        _, member = join_classic(probe, new_group(probe, case), **fields)
        Member(probe, member["GroupId"], "a").join(case)
        probe.succeed("LeaveGroup", leave(member["GroupId"], member["MemberId"]))
    group = new_group(probe, "converted")
    rejoin, classic = join_classic(probe, group)
    new = Member(probe, group, "a")

    def ask(api: str, case: str, request: Message) -> Message:
        return probe.ask(api, f"classic member: {case}", request, [1])

    def rebalance(case: str) -> None:
        ask("Heartbeat", case, classic)
        classic["GenerationId"] = ask("JoinGroup", case, rejoin)["GenerationId"]
        ask("SyncGroup", case, {**classic, "ProtocolType": "consumer", "ProtocolName": "range"})
        ask("Heartbeat", f"{case}, afterwards", classic)

    new.describe("classic group")
    new.join("converts a classic group")
    new.describe("converted")
    rebalance("converted")
    new.beat("beside a classic member")
    new.describe("both protocols")
    ask("Heartbeat", "wrong generation", {**classic, "GenerationId": 9})
    ask("SyncGroup", "wrong generation", {**classic, "GenerationId": 9, "ProtocolType": "consumer", "ProtocolName": "range"})
    ask("JoinGroup", "other protocol type", join(group, ProtocolType="connect"))
    for case, generation in {"generation": classic["GenerationId"], "wrong generation": 9}.items():
        ask("OffsetCommit", case, commit(probe, group, TOPIC, MemberId=classic["MemberId"], GenerationIdOrMemberEpoch=generation))
    new.beat("last member with the consumer protocol leaves", MemberEpoch=LEAVE)
    new.describe("converted back")
    ask("DescribeGroups", "converted back", {"Groups": [group]})
    rebalance("converted back")
    ask("LeaveGroup", "converted back", leave(group, classic["MemberId"]))
    new.join("converts an empty classic group")
    new.beat("leaves the converted group", MemberEpoch=LEAVE)
    ask("JoinGroup", "converts an empty consumer group", join(group, GroupInstanceId="one"))
    ask("DescribeGroups", "after an empty consumer group", {"Groups": [group]})


def settings_cases() -> dict[str, Message]:
    def group(key: str, value: str, name: str = "tuned") -> Message:
        return admin.alter_setting(admin.GROUP, name, key, value)

    def metrics(key: str, value: str, name: str = "watched") -> Message:
        return admin.alter_setting(admin.CLIENT_METRICS, name, key, value)

    return {
        "group: short session": group("consumer.session.timeout.ms", "1"), "group: unknown setting": group("unknown", "1"),
        "group: long heartbeat interval": group("consumer.heartbeat.interval.ms", "50000"),
        "group: no number": group("consumer.heartbeat.interval.ms", "x"),
        "group: no name": group("consumer.heartbeat.interval.ms", "6000", ""),
        "group: invalid setting of share groups": group("share.auto.offset.reset", "x"),
        "group: heartbeat interval": group("consumer.heartbeat.interval.ms", "6000"),
        "metrics: short interval": metrics("interval.ms", "1"), "metrics: unknown setting": metrics("unknown", "1"),
        "metrics: unknown selector": metrics("match", "other=a"), "metrics: invalid pattern": metrics("match", "client_id=("),
        "metrics: no name": metrics("interval.ms", "60000", ""), "metrics: selector": metrics("match", "client_id=a.*"),
    }


def ask_with_settings(probe: Probe) -> None:
    """The valid ones of `settings_cases` have been applied."""
    probe.ask("DescribeConfigs", "group with settings", admin.describe_settings(admin.GROUP, "tuned", IncludeSynonyms=True), [1])
    probe.ask("DescribeConfigs", "subscription", admin.describe_settings(admin.CLIENT_METRICS, "watched", IncludeSynonyms=True), [1])
    probe.ask("ListConfigResources", "subscriptions", {"ResourceTypes": [admin.CLIENT_METRICS]}, [1])
    probe.ask("ListConfigResources", "groups", {"ResourceTypes": [admin.GROUP]}, [1], since=1)
    coordinator = probe.call(1, "FindCoordinator", {"CoordinatorKeys": ["tuned"]})["Coordinators"][0]["NodeId"]
    member = Member(probe, "tuned", "a")
    for case, request in {"group with settings": member.join_request(),
                          "leaves a group with settings": member.request(MemberEpoch=LEAVE)}.items():
        probe.ask("ConsumerGroupHeartbeat", case, request, [coordinator])


def ask_life(probe: Probe) -> None:
    ask_invalid_requests(probe)
    ask_reconciliation(probe)
    ask_static_members(probe)
    ask_conversion(probe)
    if probe.age == "newest":
        ask_regular_expressions(probe)
