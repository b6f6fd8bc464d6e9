"""Requests for groups with the streams protocol (KIP-1071). Broker 1 coordinates them.

A member has all tasks or none, because the assignors break ties in different ways."""

from . import consumer_group_requests as consumers
from .consumer_group_requests import LEAVE, PARTITIONS, TOPIC, new_group
from .group_requests import ask_about, commit, delete_offsets, join
from .probe import Probe
from .schemas import Message

# The first has as many partitions as `TOPIC`, and the second fewer.
CHANGELOG, NARROW = "counted", "narrow"
NO_TASKS: Message = {"ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []}


def topology(**fields: object) -> Message:
    return {"Topology": {"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": [TOPIC], "StateChangelogTopics": [{"Name": CHANGELOG}],
                                            **fields}]}}


class Member(consumers.Member):
    HEARTBEAT, DESCRIBE = "StreamsGroupHeartbeat", "StreamsGroupDescribe"

    def join_request(self, **fields: object) -> Message:
        return self.request(**{"MemberEpoch": 0, "RebalanceTimeoutMs": 1_800_000, "ProcessId": self.name, **NO_TASKS, **topology(),
                               **self.fields, **fields})

    def owning(self, indexes: list[int]) -> Message:
        return {**NO_TASKS, "ActiveTasks": [{"SubtopologyId": "0", "Partitions": indexes}]}


def ask_invalid_requests(probe: Probe) -> None:
    member = Member(probe, new_group(probe, "invalid application"), "a")
    for case, fields in {
        "empty group id": {"GroupId": ""}, "no member id": {"MemberId": ""}, "no rebalance timeout": {"RebalanceTimeoutMs": -1},
        "no topology": {"Topology": None}, "no list of tasks": {"StandbyTasks": None}, "owns tasks": member.owning([0]),
        "undefined epoch": {"MemberEpoch": -3}, "topology with an epoch": {"MemberEpoch": 1},
        "unknown group": {"MemberEpoch": 1, "Topology": None}, "leaves an unknown group": {"MemberEpoch": LEAVE, "Topology": None},
        "pattern": topology(SourceTopicRegex=[".*"]), "topic of the broker": topology(SourceTopics=["__consumer_offsets"]),
        "invalid name": topology(RepartitionSinkTopics=["no name"]),
        "changelog with partitions": topology(StateChangelogTopics=[{"Name": CHANGELOG, "Partitions": 1}]),
        "repartition topic without a writer": topology(RepartitionSourceTopics=[{"Name": "unwritten"}]),
    }.items():
        member.join(case, **fields)
    probe.ask(Member.HEARTBEAT, "other coordinator", member.join_request(), [2])
    probe.ask(Member.DESCRIBE, "unknown groups", {"GroupIds": [member.group, ""]})


def ask_unsuitable_topics(probe: Probe) -> None:
    for case, fields in {
        "missing source": topology(SourceTopics=["unknown"]), "narrow changelog": topology(StateChangelogTopics=[{"Name": NARROW}]),
        "not copartitioned": topology(SourceTopics=[TOPIC, NARROW], CopartitionGroups=[{"SourceTopics": [0, 1]}]),
    }.items():
        member = Member(probe, new_group(probe, case), "a")
        member.join(case, **fields)
        member.describe(case)


def ask_membership(probe: Probe) -> None:
    group = new_group(probe, "application")
    probe.succeed("OffsetCommit", commit(probe, group, TOPIC))
    first = Member(probe, group, "a", RackId="rack", UserEndpoint={"Host": "first", "Port": 80}, ClientTags=[{"Key": "k", "Value": "v"}])
    second = Member(probe, group, "b")
    first.join("converts a group with offsets")
    first.beat("acknowledgement", **first.owning(PARTITIONS))
    first.beat("unknown task", **first.owning([9]))
    first.beat("newer epoch", MemberEpoch=first.epoch + 1)
    first.beat("unknown member", MemberId="stranger")
    first.describe("one member")
    second.join("other topology", **topology(StateChangelogTopics=[]))
    for case, epoch in {"streams: member epoch": first.epoch, "streams: newer epoch": first.epoch + 1}.items():
        first.commit(case, epoch)
    ask_about(probe, "streams group", group, TOPIC)
    probe.ask("JoinGroup", "streams group", join(group), [1])
    consumers.Member(probe, group, "c").join("streams group")
    consumers.Member(probe, group, "c").describe("streams group")
    probe.ask("OffsetDelete", "source topic", delete_offsets(group, TOPIC), [1])
    probe.ask("DeleteGroups", "streams group", {"GroupsNames": [group]}, [1])
    probe.ask("ListGroups", "streams groups", {"TypesFilter": ["streams"]}, [1], since=5)
    first.beat("shutdown", ShutdownApplication=True)
    first.beat("leaves", MemberEpoch=LEAVE)
    first.describe("empty")
    second.join("joins an empty group")
    second.beat("leaves again", MemberEpoch=LEAVE)
    probe.ask("DeleteGroups", "empty streams group", {"GroupsNames": [group]}, [1])


def ask_life(probe: Probe) -> None:
    ask_invalid_requests(probe)
    ask_unsuitable_topics(probe)
    ask_membership(probe)
