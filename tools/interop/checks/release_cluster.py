"""The data that releases have since 0.4: a quorum of three combined nodes with a share group, a streams group and a tiered topic."""

import json
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

import namespaces
import object_store
from check import expect
from client import run
from cluster import CombinedCluster
from differential import partition_requests, streams_group_requests
from differential.admin_requests import new_topic
from differential.consumer_group_requests import PARTITIONS
from differential.consumer_group_requests import TOPIC as SOURCE
from differential.group_requests import commit, fetch_offsets
from differential.probe import WAIT_SECONDS, Probe, is_success
from differential.schemas import Message
from differential.share_fetch_requests import ACCEPT, REJECT, RELEASE, Session, acquired, ranges
from differential.share_group_requests import TOPIC as QUEUE
from differential.share_group_requests import Member, alter_offsets, describe_offsets

from . import release_data, tiered_upload, wire
from .confluent import until
from .release_client import STAMP, TOPIC_RESOURCE, Client
from .release_features import FOREVER_MS

NEEDS = ("jars", "network")
TIERED, SHARE_GROUP, STREAMS_GROUP = "tiered", "workers", "application"
SETTINGS = {
    **release_data.SETTINGS, **tiered_upload.SETTINGS, "share.coordinator.state.topic.num.partitions": 2,
    "broker.session.timeout.ms": 6000, "broker.heartbeat.interval.ms": 500, "group.streams.initial.rebalance.delay.ms": 0,
    **{f"group.{kind}.{name}.timeout.ms": FOREVER_MS for kind in ("share", "streams") for name in ("session", "max.session")},
}
# The queue has ten records. The group has been given the first eight, and finished all of them but 2 and 5.
VERDICTS = ranges((0, 1, ACCEPT), (2, 2, RELEASE), (3, 3, REJECT), (4, 4, ACCEPT), (5, 5, RELEASE), (6, 7, ACCEPT))
NEXT_DELIVERY_COUNTS = {2: 2, 5: 2, 8: 1, 9: 1}


def cluster_on(directory: Path, shards: int) -> CombinedCluster:
    """The addresses of the voters are part of the data, so this moves the check to a network of its own, with fixed ports."""
    namespaces.enter_network()
    run(["ip", "link", "set", "lo", "up"])
    settings = SETTINGS | object_store.directory(directory / "bucket") | {"millrace.shards": shards}
    cluster = CombinedCluster(directory.with_name(f"{directory.name}-logs"), settings)
    for node in cluster.nodes:
        node.port, node.controller_port = 9090 + node.id, 9190 + node.id
        node.overrides["log.dirs"] = ",".join(str(directory / f"node-{node.id}" / name) for name in release_data.LOG_DIRS)
    return cluster


class ClusterClient(Probe):
    """Finds leaders and coordinators by asking each broker."""

    def anywhere(self, api: str, request: Message, holds: Callable[[Message], object] = bool) -> Message:
        """Returns the first response without errors for which a condition holds."""
        responses = {}

        def attempt() -> Message | None:
            for broker in self.brokers:
                response = responses[broker] = self.call(broker, api, request)
                if is_success(response) and holds(response):
                    return response
            return None
        return until(attempt, lambda: f"{api}: {responses}", WAIT_SECONDS)

    def topics(self) -> dict[str, list[Message]]:
        """Waits until all replicas are in sync. Returns the partitions by topic."""
        def is_in_sync(response: Message) -> bool:
            return all(len(each["IsrNodes"]) == len(self.brokers) for topic in response["Topics"] for each in topic["Partitions"])
        self.wait("all replicas in sync", "Metadata", {"Topics": None}, is_in_sync)
        topics = self.anywhere("Metadata", {"Topics": None})["Topics"]
        self.topic_ids = {topic["Name"]: topic["TopicId"] for topic in topics}
        return {topic["Name"]: topic["Partitions"] for topic in topics}

    def voters(self) -> list[Message]:
        request = {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]}
        return self.anywhere("DescribeQuorum", request)["Topics"][0]["Partitions"][0]["CurrentVoters"]

    def append(self, topic: str, values: list[bytes], partition: int = 0) -> int:
        request = partition_requests.produce(self, topic, wire.batch(values, stamp=STAMP), partition)
        return self.anywhere("Produce", request)["Responses"][0]["PartitionResponses"][0]["BaseOffset"]

    def tier_records(self, directory: Path) -> None:
        """Appends several segments, and waits until the first of them is only in the bucket."""
        first, *_ = [self.append(TIERED, [b"%03d" % number * 200]) for number in range(10)]
        until(lambda: min(int(file.stem) for file in directory.glob(f"node-*/*/{TIERED}-0/*.log")) > first,
              "the segments of the tiered topic stay on the disks", WAIT_SECONDS)

    def acquire(self, last: int) -> tuple[Session, dict[int, int]]:
        """Fetches the queue up to an offset. Returns the session, and the delivery counts by offset."""
        leader, found = self.topics()[QUEUE][0]["LeaderId"], {}
        session = Session(self, SHARE_GROUP, broker=leader)
        until(lambda: found.update(acquired(session.call("ShareFetch", session.fetch_request()))) or last in found,
              lambda: f"the share group gets only {found}", WAIT_SECONDS)
        return session, found

    def join(self, member: Member, is_assigned: Callable[[Message], object]) -> None:
        def send(request: Message) -> object:
            response = self.anywhere(member.HEARTBEAT, request)
            member.epoch = response["MemberEpoch"]
            return is_assigned(response)
        if not send(member.join_request()):
            until(lambda: send(member.request()), f"the member of {member.group} gets no assignment", WAIT_SECONDS)


def write(cluster: CombinedCluster, directory: Path) -> None:
    client, replicas = ClusterClient(cluster), [[1, 2, 3], [2, 3, 1], [3, 1, 2], [1, 3, 2]]
    until(lambda: len(client.voters()) == len(cluster.nodes), "not all nodes become voters", WAIT_SECONDS)
    tiered = {"remote.storage.enable": "true", "internal.segment.bytes": "2048", "local.retention.bytes": "1"}
    for topic in (new_topic(SOURCE, replicas), new_topic(QUEUE, replicas[1:2]), new_topic(TIERED, replicas[2:3], tiered)):
        client.anywhere("CreateTopics", {"Topics": [topic]})
    until(lambda: TIERED in client.topics(), "the topics are not created")
    client.tier_records(directory)
    client.anywhere("DeleteRecords", {"Topics": [{"Name": TIERED, "Partitions": [{"Offset": 1}]}], "TimeoutMs": 60_000})

    client.anywhere("FindCoordinator", {"CoordinatorKeys": [SHARE_GROUP]})
    member = streams_group_requests.Member(client, STREAMS_GROUP, "a")
    client.join(member, lambda response: response["ActiveTasks"])
    client.anywhere(member.HEARTBEAT, member.request(**member.owning(PARTITIONS)))
    client.anywhere("OffsetCommit", commit(client, STREAMS_GROUP, SOURCE, MemberId=member.name, GenerationIdOrMemberEpoch=member.epoch))

    client.anywhere("AlterShareGroupOffsets", alter_offsets(SHARE_GROUP, QUEUE, 0))
    client.join(Member(client, SHARE_GROUP, "a"), lambda response: (response["Assignment"] or {}).get("TopicPartitions"))
    client.append(QUEUE, [b"job"] * 8)
    session, _ = client.acquire(7)
    client.succeed("ShareAcknowledge", session.request(VERDICTS), session.broker)
    client.append(QUEUE, [b"later job"] * 2)
    for partition in PARTITIONS:
        client.append(SOURCE, [release_data.LAST_VALUE] * (3 + partition), partition)


def describe_topics(client: ClusterClient) -> Iterator[str]:
    for topic, partitions in client.topics().items():
        for each in partitions:
            name = f"{topic}-{each['PartitionIndex']}"
            yield f"partition {name} of {client.topic_ids[topic]} on {each['ReplicaNodes']}"
            if not topic.startswith("__"):
                with Client(client.cluster.brokers[each["LeaderId"]]) as leader:
                    start, end, batches = leader.read(topic, each["PartitionIndex"])
                    yield f"records {name} {start} {end} {zlib.crc32(b''.join(batches)):08x}"
                    yield from (f"config {topic} {key}={value}" for key, value in leader.stored_configs(TOPIC_RESOURCE, topic).items())


def describe(cluster: CombinedCluster) -> list[str]:
    """Returns sorted lines with everything that a cluster serves."""
    client = ClusterClient(cluster)
    lines = {*describe_topics(client), f"cluster {client.anywhere('Metadata', {})['ClusterId']}"}
    lines |= {f"voter {each['ReplicaId']} {each['ReplicaDirectoryId']}" for each in client.voters()}
    features = client.anywhere("ApiVersions", {"ClientSoftwareName": "a", "ClientSoftwareVersion": "1"})["FinalizedFeatures"]
    lines |= {f"feature {each['Name']} {each['MaxVersionLevel']}" for each in features}
    for api, request in {
        "ShareGroupDescribe": {"GroupIds": [SHARE_GROUP]}, "DescribeShareGroupOffsets": describe_offsets(SHARE_GROUP),
        "StreamsGroupDescribe": {"GroupIds": [STREAMS_GROUP]}, "OffsetFetch": fetch_offsets(client, STREAMS_GROUP, None),
    }.items():
        [group] = client.anywhere(api, request)["Groups"]
        lines |= {f"{api} {field} {json.dumps(value)}" for field, value in group.items()}
    return sorted(lines)


def expect_to_continue(cluster: CombinedCluster, directory: Path) -> None:
    """The groups, the uploads and the quorum must continue where the release has stopped."""
    client = ClusterClient(cluster)
    _, counts = client.acquire(max(NEXT_DELIVERY_COUNTS))
    expect(counts == NEXT_DELIVERY_COUNTS, f"the share group gets the offsets and delivery counts {counts}")
    member = streams_group_requests.Member(client, STREAMS_GROUP, "a")
    member.epoch = client.anywhere(member.DESCRIBE, {"GroupIds": [STREAMS_GROUP]})["Groups"][0]["Members"][0]["MemberEpoch"]
    client.anywhere(member.HEARTBEAT, member.request(), lambda response: response["MemberEpoch"] == member.epoch)
    client.tier_records(directory)
    client.anywhere("CreateTopics", {"Topics": [new_topic("new", [[1, 2, 3]])]})


def record(work: Path, folder: Path) -> None:
    """Writes `cluster-killed.tar.gz`, `cluster-clean.tar.gz` and `cluster-served.txt` into a folder."""
    directory = work / "recorded-cluster"
    with cluster_on(directory, shards=4) as cluster:
        write(cluster, directory)
        served = describe(cluster)
    folders = sorted(path.name for path in directory.iterdir())
    release_data.pack(directory, folder / "cluster-killed.tar.gz", folders)
    with cluster:
        changed = sorted({*describe(cluster)} ^ {*served})
        expect(not changed, f"the release itself serves something else after the kill: {changed}")
        codes = cluster.stop()
        expect(not any(codes.values()), f"exit codes: {codes}")
    release_data.pack(directory, folder / "cluster-clean.tar.gz", folders)
    (folder / "cluster-served.txt").write_text("".join(f"{line}\n" for line in served))
