"""Requests for group coordinators."""

import itertools

from .probe import Probe
from .schemas import Message

# The replicas of the partitions of `__consumer_offsets`. The last one has no leader while broker 3 is down.
OFFSETS_REPLICAS = [[1], [2], [3]]
# A subscription of the consumer protocol (version 0) to the topic `orders`.
SUBSCRIPTION = b"\0\0\0\0\0\1\0\6orders\xff\xff\xff\xff"


def group_at(broker: int, prefix: str) -> str:
    """A group id that this broker coordinates."""
    def partition(name: str) -> int:
        code = sum(ord(letter) * 31 ** power for power, letter in enumerate(reversed(name))) % (1 << 32)
        return min(code, (1 << 32) - code) % len(OFFSETS_REPLICAS)

    names = (f"{prefix}-{number}" for number in itertools.count())
    return next(name for name in names if OFFSETS_REPLICAS[partition(name)][0] == broker)


def join(group: str, **fields: object) -> Message:
    return {"GroupId": group, "SessionTimeoutMs": 1_800_000, "RebalanceTimeoutMs": 1_800_000, "ProtocolType": "consumer",
            "Protocols": [{"Name": "range", "Metadata": SUBSCRIPTION}], **fields}


def commit(probe: Probe, group: str, topic: str, partition: Message | None = None, **fields: object) -> Message:
    offset = {"CommittedOffset": 3, "CommittedLeaderEpoch": 0, "CommittedMetadata": "note", **(partition or {})}
    return {"GroupId": group, "Topics": [{**probe.topic(topic), "Partitions": [offset]}], **fields}


def fetch_offsets(probe: Probe, group: str, topic: str | None, **fields: object) -> Message:
    """Without a topic, the request is for all offsets of the group."""
    partitions = {"PartitionIndexes": [0, 7]}
    return {"GroupId": group, "Topics": topic and [{"Name": topic, **partitions}],
            "Groups": [{"GroupId": group, "Topics": topic and [{**probe.topic(topic), **partitions}], **fields}]}


def leave(group: str, member: str, instance: str | None = None) -> Message:
    return {"GroupId": group, "MemberId": member, "Members": [{"MemberId": member, "GroupInstanceId": instance}]}


def delete_offsets(group: str, topic: str) -> Message:
    return {"GroupId": group, "Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0}, {"PartitionIndex": 7}]}]}


def ask_about(probe: Probe, case: str, group: str, topic: str) -> None:
    """Requests that change nothing, to the coordinator and to the other brokers."""
    stranger = {"GroupId": group, "GenerationId": 1, "MemberId": "stranger"}
    probe.ask("FindCoordinator", case, {"Key": group, "CoordinatorKeys": [group]})
    probe.ask("DescribeGroups", case, {"Groups": [group], "IncludeAuthorizedOperations": True})
    probe.ask("OffsetFetch", case, fetch_offsets(probe, group, topic))
    probe.ask("OffsetFetch", f"{case}, all topics", fetch_offsets(probe, group, None), since=2)
    probe.ask("OffsetFetch", f"{case}, unknown topic", fetch_offsets(probe, group, "unknown"))
    probe.ask("OffsetFetch", f"{case}, unknown member", fetch_offsets(probe, group, topic, MemberId="stranger", MemberEpoch=1), since=9)
    probe.ask("JoinGroup", f"{case}, unknown member", join(group, MemberId="stranger"))
    probe.ask("Heartbeat", f"{case}, unknown member", stranger)
    probe.ask("SyncGroup", f"{case}, unknown member", {**stranger, "ProtocolType": "consumer", "ProtocolName": "range"})
    probe.ask("LeaveGroup", f"{case}, unknown member", leave(group, "stranger"))
    probe.ask("OffsetCommit", f"{case}, unknown member", commit(probe, group, topic, MemberId="stranger", GenerationIdOrMemberEpoch=1))
    probe.ask("OffsetCommit", f"{case}, unknown topic", commit(probe, group, "unknown"))
    probe.ask("OffsetDelete", f"{case}, unknown topic", delete_offsets(group, "unknown"))


def ask_absent_groups(probe: Probe, topic: str) -> None:
    for case, group in {"unknown group": group_at(1, "unknown"), "group of broker 3": group_at(3, "unknown"), "empty id": ""}.items():
        ask_about(probe, case, group, topic)
        probe.ask("DeleteGroups", case, {"GroupsNames": [group]})
    group = group_at(1, "unknown")
    for case, fields in {"short session": {"SessionTimeoutMs": 1}, "long session": {"SessionTimeoutMs": 1 << 30}}.items():
        probe.ask("JoinGroup", case, join(group, **fields))
    probe.ask("DeleteGroups", "group named twice", {"GroupsNames": [group, group]})
    probe.ask("DescribeGroups", "group named twice", {"Groups": [group, group]})
    probe.ask("FindCoordinator", "undefined key type", {"Key": group, "KeyType": 9, "CoordinatorKeys": [group]}, since=1)
    probe.ask("SyncGroup", "no protocol", {"GroupId": group, "MemberId": "stranger"})


def ask_group_life(probe: Probe, topic: str) -> None:
    """Takes a group of broker 1 from its first member to its deletion."""
    group = group_at(1, f"{probe.state} {probe.age}")

    def ask(api: str, case: str, request: Message, since: int = 0) -> Message:
        return probe.ask(api, case, request, [1], since)

    joined = ask("JoinGroup", "new member", join(group))
    if joined["ErrorCode"]:
        joined = ask("JoinGroup", "new member with its id", join(group, MemberId=joined["MemberId"]))
    name = joined["MemberId"]
    member = {"GroupId": group, "GenerationId": 1, "MemberId": name}
    sync = {**member, "ProtocolType": "consumer", "ProtocolName": "range", "Assignments": [{"MemberId": name, "Assignment": b"all"}]}
    own = {"MemberId": name, "GenerationIdOrMemberEpoch": 1}
    ask_about(probe, "rebalancing group", group, topic)
    ask("Heartbeat", "before the assignment", member)
    ask("OffsetCommit", "before the assignment", commit(probe, group, topic, **own))
    ask("SyncGroup", "wrong generation", {**sync, "GenerationId": 5})
    ask("SyncGroup", "wrong protocol", {**sync, "ProtocolName": "other"}, since=5)
    ask("SyncGroup", "assignment", sync)
    ask("SyncGroup", "repeated", sync)
    ask("Heartbeat", "member", member)
    ask("Heartbeat", "wrong generation", {**member, "GenerationId": 5})
    ask("JoinGroup", "other protocol type", join(group, ProtocolType="connect"))
    ask("JoinGroup", "no protocols", join(group, Protocols=[]))
    for case, request in {"member": commit(probe, group, topic, **own), "no member": commit(probe, group, topic),
                          "wrong generation": commit(probe, group, topic, MemberId=name, GenerationIdOrMemberEpoch=5),
                          "unknown partition": commit(probe, group, topic, {"PartitionIndex": 7}, **own),
                          "large metadata": commit(probe, group, topic, {"CommittedMetadata": "x" * 5000}, **own)}.items():
        ask("OffsetCommit", case, request)
    ask_about(probe, "stable group", group, topic)
    for case, request in {"all": {}, "by state": {"StatesFilter": ["stable"]}, "undefined state": {"StatesFilter": ["other"]},
                          "by type": {"TypesFilter": ["Classic"]}, "other type": {"TypesFilter": ["consumer"]}}.items():
        probe.ask("ListGroups", case, request)
    probe.ask("OffsetDelete", "group with a member", delete_offsets(group, topic))
    probe.ask("DeleteGroups", "group with a member", {"GroupsNames": [group]})
    ask("LeaveGroup", "member", leave(group, name))
    ask("OffsetCommit", "null metadata", commit(probe, group, topic, {"CommittedMetadata": None}))
    ask_about(probe, "empty group", group, topic)
    ask("OffsetDelete", "empty group", delete_offsets(group, topic))
    ask("OffsetFetch", "deleted offsets", fetch_offsets(probe, group, topic))
    ask("DeleteGroups", "empty group", {"GroupsNames": [group]})
    ask("DescribeGroups", "deleted group", {"Groups": [group]})


def ask_static_member(probe: Probe) -> None:
    group = group_at(1, f"static {probe.age}")
    first = probe.ask("JoinGroup", "static member", join(group, GroupInstanceId="one"), [1], since=5)["MemberId"]
    member = {"GroupId": group, "GenerationId": 1, "MemberId": first, "GroupInstanceId": "one"}
    probe.ask("SyncGroup", "static member", {**member, "ProtocolType": "consumer", "ProtocolName": "range"}, [1], since=3)
    probe.ask("JoinGroup", "static member returns", join(group, GroupInstanceId="one"), [1], since=5)
    probe.ask("Heartbeat", "replaced static member", member, [1], since=3)
    probe.ask("LeaveGroup", "replaced static member", leave(group, first, "one"), [1], since=3)
    probe.ask("LeaveGroup", "static member", leave(group, "", "one"), [1], since=3)
    probe.ask("DeleteGroups", "after a static member", {"GroupsNames": [group]}, [1])
