"""Requests for the members and the offsets of share groups (KIP-932). Broker 1 coordinates them.

The topic has one partition, because the assignors break ties in different ways."""

from . import consumer_group_requests as consumers
from .consumer_group_requests import LEAVE, new_group
from .group_requests import ask_about, commit, delete_offsets, join
from .probe import Probe
from .schemas import Message

# Broker 1 leads it. Its batches have the offsets 0 to 2, and 3 to 4.
TOPIC = "queue"


class Member(consumers.Member):
    HEARTBEAT, DESCRIBE = "ShareGroupHeartbeat", "ShareGroupDescribe"

    def join_request(self, **fields: object) -> Message:
        return self.request(**{"MemberEpoch": 0, "SubscribedTopicNames": [TOPIC], **self.fields, **fields})

    def wait_for_assignment(self, case: str) -> None:
        """A partition is assigned once the share coordinator has initialized it."""
        request = self.request(SubscribedTopicNames=[TOPIC])
        self.probe.repeat(case, lambda: bool((self.send(case, request)["Assignment"] or {}).get("TopicPartitions")))


def alter_offsets(group: str, topic: str, offset: int, partition: int = 0) -> Message:
    return {"GroupId": group, "Topics": [{"TopicName": topic, "Partitions": [{"PartitionIndex": partition, "StartOffset": offset}]}]}


def describe_offsets(group: str, topic: str | None = None, partition: int = 0) -> Message:
    return {"Groups": [{"GroupId": group, "Topics": topic and [{"TopicName": topic, "Partitions": [partition]}]}]}


def ask_offset_apis(probe: Probe, case: str, group: str, topic: str = TOPIC, broker: int = 1) -> None:
    probe.ask("DescribeShareGroupOffsets", case, describe_offsets(group, topic), [broker])
    probe.ask("DescribeShareGroupOffsets", f"{case}, all topics", describe_offsets(group), [broker])
    probe.ask("DeleteShareGroupOffsets", case, {"GroupId": group, "Topics": [{"TopicName": topic}]}, [broker])
    probe.ask("DescribeShareGroupOffsets", f"{case}, after the deletion", describe_offsets(group), [broker])
    probe.ask("AlterShareGroupOffsets", case, alter_offsets(group, topic, 1), [broker])


def ask_invalid_requests(probe: Probe) -> None:
    member = Member(probe, new_group(probe, "invalid queue"), "a")
    for case, fields in {
        "empty group id": {"GroupId": ""}, "no member id": {"MemberId": ""}, "long member id": {"MemberId": "a" * 37},
        "no subscription": {"SubscribedTopicNames": None}, "empty subscription": {"SubscribedTopicNames": []}, "empty rack": {"RackId": ""},
        "undefined epoch": {"MemberEpoch": -2}, "unknown group": {"MemberEpoch": 1}, "leaves an unknown group": {"MemberEpoch": LEAVE},
    }.items():
        member.join(case, **fields)
    probe.ask(Member.HEARTBEAT, "other coordinator", member.join_request(), [2])
    probe.ask(Member.DESCRIBE, "unknown groups", {"GroupIds": [member.group, "", member.group]})
    member = Member(probe, new_group(probe, "not a queue"), "a")
    probe.succeed("OffsetCommit", commit(probe, member.group, TOPIC))
    member.join("classic group")
    member.describe("classic group")
    ask_offset_apis(probe, "classic group", member.group)


def ask_membership(probe: Probe) -> None:
    group = new_group(probe, "workers")
    first, second = Member(probe, group, "a", RackId="rack"), Member(probe, group, "b")
    first.join("first member")
    first.wait_for_assignment("initialized partition")
    first.beat("no change")
    first.describe("one member")
    stale = first.epoch
    second.join("second member")
    second.join("repeated join")
    first.beat("shared partition")
    for case, fields in {"previous epoch": {"MemberEpoch": stale}, "older epoch": {"MemberEpoch": stale - 1},
                         "newer epoch": {"MemberEpoch": first.epoch + 1}, "unknown member": {"MemberId": "stranger"},
                         "unknown member leaves": {"MemberId": "stranger", "MemberEpoch": LEAVE}}.items():
        first.beat(case, **fields)
    first.describe("two members")
    ask_offset_apis(probe, "group with members", group)
    ask_about(probe, "share group", group, TOPIC)
    ask_other_protocols(probe, "share group", group)
    probe.ask("DeleteGroups", "share group", {"GroupsNames": [group]}, [1])
    probe.ask("ListGroups", "share groups", {"TypesFilter": ["share"], "StatesFilter": ["Stable"]}, [1], since=5)
    second.beat("other subscription", SubscribedTopicNames=["unknown"])
    second.beat("leaves", MemberEpoch=LEAVE)
    first.beat("last member leaves", MemberEpoch=LEAVE)
    first.describe("empty")
    ask_other_protocols(probe, "empty share group", group)
    probe.ask("DeleteGroups", "empty share group", {"GroupsNames": [group]}, [1])
    first.describe("deleted")


def ask_other_protocols(probe: Probe, case: str, group: str) -> None:
    probe.ask("JoinGroup", case, join(group), [1])
    probe.ask("OffsetCommit", case, commit(probe, group, TOPIC), [1])
    probe.ask("OffsetDelete", case, delete_offsets(group, TOPIC), [1])
    consumers.Member(probe, group, "c").join(case)
    consumers.Member(probe, group, "c").describe(case)


def ask_offsets(probe: Probe) -> None:
    group = new_group(probe, "reset")
    ask_offset_apis(probe, "empty group id", "")
    ask_offset_apis(probe, "other coordinator", group, broker=2)
    ask_offset_apis(probe, "unknown group", group)
    Member(probe, group, "a").describe("created with offsets")
    ask_offset_apis(probe, "empty group", group)
    ask_offset_apis(probe, "unknown topic", group, "unknown")
    ask_offset_apis(probe, "topic without state", group, "orders")
    for api in ("AlterShareGroupOffsets", "DeleteShareGroupOffsets"):
        probe.ask(api, "no topics", {"GroupId": group}, [1])
    probe.ask("DescribeShareGroupOffsets", "no topics", {"Groups": [{"GroupId": group}]}, [1])
    for case, (offset, partition) in {"unknown partition": (0, 7), "no offset": (-1, 0), "end of the log": (5, 0),
                                      "beyond the end": (99, 0)}.items():
        probe.ask("AlterShareGroupOffsets", case, alter_offsets(group, TOPIC, offset, partition), [1])
        probe.ask("DescribeShareGroupOffsets", case, describe_offsets(group, TOPIC, partition), [1])
    probe.ask("DeleteGroups", "share group with offsets", {"GroupsNames": [group]}, [1])
    probe.ask("DescribeShareGroupOffsets", "deleted group", describe_offsets(group, TOPIC), [1])
    # Kafka cannot delete a group after this request.
    probe.ask("AlterShareGroupOffsets", "negative partition", alter_offsets(group, TOPIC, 0, -1), [1])
    probe.ask("DescribeShareGroupOffsets", "negative partition", describe_offsets(group, TOPIC, -1), [1])


def ask_life(probe: Probe) -> None:
    ask_invalid_requests(probe)
    ask_membership(probe)
    ask_offsets(probe)
