"""Takes a cluster through its states, and sends the requests in each.

A state lasts until the next begins: no session expires, no replica leaves the in-sync replicas by lagging, and nothing is rebalanced
or deleted by time. Requests are sent once every broker has reached the state, so the answers do not depend on the machine's speed.
"""

import itertools
from collections.abc import Callable
from pathlib import Path

from check import expect
from checks.confluent import until
from cluster import Cluster

from . import admin_requests as admin
from . import group_requests as groups
from . import partition_requests as partitions
from .partition_requests import records
from .probe import CLOSED, Probe
from .schemas import Message

HOUR_MS = 3_600_000
SETTINGS = {
    "broker.session.timeout.ms": HOUR_MS, "replica.lag.time.max.ms": HOUR_MS, "producer.id.expiration.check.interval.ms": HOUR_MS,
    "auto.leader.rebalance.enable": "false", "log.retention.ms": -1, "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": len(groups.OFFSETS_REPLICAS), "replica.fetch.backoff.ms": 100, "replica.fetch.wait.max.ms": 100,
    "millrace.shards": 2, "millrace.wal.bytes": 16 << 20,
}
WAIT_SECONDS = 120
# The offsets in a topic that `fill` has written to.
FILLED_END = 5


class States:
    """Each public method leads to a state and asks its questions. They depend on the order in `run`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.probe, self.barriers = cluster, Probe(cluster), itertools.count(1 << 40)

    def _succeed(self, api: str, request: Message, broker: int = 1) -> Message:
        response = self.probe.call(broker, api, request)
        expect(is_success(response), f"{self.probe.state}: {api} failed: {response}")
        return response

    def _wait(self, what: str, api: str, request: Message, holds: Callable[[Message], bool], at: list[int] | None = None) -> None:
        for broker in at or self.probe.brokers:
            until(lambda broker=broker: holds(self.probe.call(broker, api, request)),
                  f"{self.probe.state}: broker {broker} does not reach: {what}", WAIT_SECONDS)

    def _wait_for_metadata(self) -> None:
        """Waits until all brokers have applied every change so far. One that shows a second change has finished with the first."""
        for value in map(str, itertools.islice(self.barriers, 2)):
            self._succeed("IncrementalAlterConfigs", admin.alter_setting(admin.TOPIC, "barrier", "retention.bytes", value))
            self._wait("the latest metadata", "DescribeConfigs", admin.describe_settings(admin.TOPIC, "barrier", ["retention.bytes"]),
                       lambda response, value=value: [each["Value"] for each in response["Results"][0]["Configs"]] == [value])

    def _wait_for_offsets(self, topic: str, replicas: list[int], high_watermark: int, start: int = 0) -> None:
        def holds(response: Message) -> bool:
            partition = response["Responses"][0]["Partitions"][0]
            return (partition["HighWatermark"], partition["LogStartOffset"]) == (high_watermark, start)

        request = partitions.fetch(self.probe, topic, FetchOffset=high_watermark)
        self._wait(f"offsets {start} to {high_watermark} of {topic}", "Fetch", request, holds, replicas)

    def _wait_for_followers(self, topic: str, leader: int, start: int = 0) -> None:
        """Waits until the leader knows the log start of all followers, which they report in their fetches."""
        self._wait(f"fetches of {topic}", "DeleteRecords", partitions.delete_records(topic, start), is_success, [leader])

    def _create(self, topic: str, replicas: list[list[int]], settings: dict[str, str | None] | None = None) -> None:
        response = self._succeed("CreateTopics", {"Topics": [admin.new_topic(topic, replicas, settings)]})
        self.probe.name_topic(topic, response["Topics"][0]["TopicId"])
        self._wait_for_metadata()
        self._wait_for_offsets(topic, replicas[0], 0)

    def _fill(self, topic: str, replicas: list[int]) -> None:
        """Creates a topic with two batches, whose timestamps are out of order."""
        self._create(topic, [replicas])
        for batch in (records(0, 10, 5), records(30, 20, producer=7, epoch=0, sequence=0)):
            self._succeed("Produce", partitions.produce(self.probe, topic, batch), replicas[0])
        self._wait_for_offsets(topic, replicas, FILLED_END)

    def _ask(self, state: str, topic: str, epoch: int = 0) -> None:
        self.probe.state = state
        for _ in self.probe.ages():
            partitions.ask_partition(self.probe, topic, epoch)

    def _ask_cluster(self, state: str, topic: str) -> None:
        self.probe.state = state
        for _ in self.probe.ages():
            admin.ask_metadata(self.probe, topic)
            groups.ask_absent_groups(self.probe, topic)
            groups.ask_group_life(self.probe, topic)
            admin.ask_controllers(self.probe, topic)
            self._wait_for_metadata()

    def _ask_appends(self, topic: str) -> None:
        for _ in self.probe.ages():
            partitions.ask_appends(self.probe, topic)

    def healthy(self) -> None:
        probe = self.probe
        self._wait("all brokers", "Metadata", {}, lambda response: len(response["Brokers"]) == len(probe.brokers))
        self._create("barrier", [[1]])
        self._create("__consumer_offsets", groups.OFFSETS_REPLICAS, {"cleanup.policy": "compact"})
        self._create("empty", [[1, 2]], {"max.message.bytes": "1000"})
        self._create("compacted", [[1, 2]], {"cleanup.policy": "compact"})
        for topic in ("orders", "trimmed"):
            self._fill(topic, [1, 2])
        self._succeed("DeleteRecords", partitions.delete_records("trimmed", 1))
        self._wait_for_offsets("trimmed", [1, 2], FILLED_END, start=1)
        self._wait_for_followers("empty", 1)
        self._wait("loaded groups", "ListGroups", {}, is_success)
        for broker in probe.brokers:
            request = groups.fetch_offsets(probe, groups.group_at(broker, "unknown"), None)
            self._wait("a coordinator", "OffsetFetch", request, is_success, [broker])
        self._wait("producer ids", "InitProducerId", {"TransactionalId": None}, is_success)
        for state, topic in {"healthy": "orders", "empty log": "empty", "records deleted": "trimmed", "no topic": "unknown"}.items():
            self._ask(state, topic)
        self._ask_cluster("healthy", "orders")
        for _ in probe.ages():
            probe.ask("Fetch", "replica id 2", partitions.fetch(probe, "orders", 2, FetchOffset=FILLED_END, LogStartOffset=0))
            partitions.ask_invalid_appends(probe, "empty", "compacted")
            groups.ask_static_member(probe)
            admin.ask_optional_features(probe)
            admin.ask_settings(probe, "compacted")
            self._wait_for_metadata()
            # AlterConfigs has replaced all settings of the topic.
            self._succeed("AlterConfigs", admin.alter_setting(admin.TOPIC, "compacted", "cleanup.policy", "compact"))
            self._wait_for_metadata()
        self._ask_appends("trimmed")

    def topic_created_again(self) -> None:
        """The new topic has another leader, and clients still use the id of the old one."""
        probe, group = self.probe, groups.group_at(1, "reader")
        probe.state = "topic created again"
        self._fill("again", [1, 2])
        old_id = probe.topic_ids["again"]
        self._succeed("OffsetCommit", groups.commit(probe, group, "again"))
        self._succeed("DeleteTopics", admin.delete_topic("again"))
        probe.name_topic("deleted", old_id)
        self._fill("again", [2, 3])
        self._wait("no offsets of the deleted topic", "OffsetFetch", groups.fetch_offsets(probe, group, None),
                   lambda response: not response["Groups"][0]["Topics"], [1])
        self._ask("topic created again", "again")
        for _ in probe.ages():
            groups.ask_about(probe, "group of the deleted topic", group, "again")
            groups.ask_about(probe, "old topic id", group, "deleted")
        probe.ask("DeleteGroups", "group of the deleted topic", {"GroupsNames": [group]}, [1])
        self._ask_cluster("topic created again", "again")
        self._ask_appends("again")
        self._ask("id of a deleted topic", "deleted")

    def leader_changed(self) -> None:
        """Broker 3 hangs but stays in sync, so the high watermark cannot reach the start of the new leader's epoch."""
        probe = self.probe
        probe.state = "new leader"
        self._fill("lagging", [1, 2, 3])
        self.cluster.brokers[3].freeze()
        probe.brokers.remove(3)
        self._succeed("Produce", partitions.produce(probe, "lagging", records(50), Acks=1))
        # Only a replica that has the record accepts a fetch after it.
        self._wait("the last record", "Fetch", partitions.fetch(probe, "lagging", FetchOffset=FILLED_END + 1), is_success)
        self._ask("follower hangs", "lagging")
        self._succeed("AlterPartitionReassignments", admin.reassign("lagging", [2, 1, 3]))
        self._succeed("ElectLeaders", {"TopicPartitions": [{"Topic": "lagging", "Partitions": [0]}]})
        self._wait_for_metadata()
        self._ask("new leader", "lagging", epoch=1)
        self._ask_cluster("new leader", "lagging")
        for _ in probe.ages():
            probe.ask("Produce", "timeout", partitions.produce(probe, "lagging", records(60), TimeoutMs=50))
            probe.ask("DeleteRecords", "timeout", partitions.delete_records("lagging", 1, timeout_ms=50))
        self.cluster.brokers[3].resume()
        probe.brokers.append(3)
        self._wait_for_metadata()
        self._wait_for_offsets("lagging", [1, 2, 3], FILLED_END + 3, start=1)
        self._wait_for_followers("lagging", 2, start=1)
        self._ask("new leader caught up", "lagging", epoch=1)

    def broker_down(self) -> None:
        probe = self.probe
        probe.state = "broker down"
        for topic, replicas in {"failed-over": [3, 1, 2], "too-few": [1, 3], "offline": [3]}.items():
            self._fill(topic, replicas)
        self.cluster.brokers[3].stop(WAIT_SECONDS)
        probe.brokers.remove(3)
        self._wait("a fenced broker", "Metadata", {}, lambda response: len(response["Brokers"]) == len(probe.brokers))
        self._wait_for_metadata()
        self._wait_for_followers("failed-over", 1)
        for state, topic in {"broker down": "failed-over", "too few replicas": "too-few", "no leader": "offline"}.items():
            self._ask(state, topic, epoch=self._partition(topic)["LeaderEpoch"])
            self._ask_appends(topic)
        self._ask_cluster("broker down", "failed-over")

    def reassignment_running(self) -> None:
        """Broker 2 has caught up, and the reassignment waits for broker 3, which is down."""
        self.probe.state = "reassignment"
        self._fill("moving", [1])
        self._succeed("AlterPartitionReassignments", admin.reassign("moving", [2, 3]))
        until(lambda: 2 in self._partition("moving")["IsrNodes"], "broker 2 does not catch up", WAIT_SECONDS)
        self._wait_for_metadata()
        self._wait_for_offsets("moving", [1, 2], FILLED_END)
        self._ask("reassignment", "moving", epoch=self._partition("moving")["LeaderEpoch"])
        self._ask_appends("moving")
        for _ in self.probe.ages():
            admin.ask_metadata(self.probe, "moving")
        self._succeed("AlterPartitionReassignments", admin.reassign("moving", None))
        self._wait_for_metadata()
        self._ask_cluster("reassignment cancelled", "moving")

    def topics_created_on_demand(self) -> None:
        """These requests come last, because the controllers choose the replicas of such topics at random."""
        self.probe.state = "topics on demand"
        for age in self.probe.ages():
            self.probe.ask("Metadata", "new topic", {"Topics": [{"Name": f"on-demand-{age}"}]}, [1])
            for case, kind in {"transaction": 1, "share group": 2}.items():
                self.probe.ask("FindCoordinator", case, {"Key": "a", "KeyType": kind, "CoordinatorKeys": ["a"]}, [1], since=1)

    def _partition(self, topic: str) -> Message:
        return self.probe.call(1, "Metadata", {"Topics": [{"Name": topic}]})["Topics"][0]["Partitions"][0]


def error_codes(value: object) -> list[int]:
    if isinstance(value, list):
        return [code for item in value for code in error_codes(item)]
    if isinstance(value, dict):
        return [value.get("ErrorCode", 0), *error_codes(list(value.values()))]
    return []


def is_success(response: Message) -> bool:
    return response is not CLOSED and not any(error_codes(response))


def run(directory: Path, kind: str) -> dict[str, Message]:
    """Returns the answers of a new cluster with three brokers of this kind."""
    with Cluster(directory, kind, controllers=1, overrides=SETTINGS) as cluster:
        states = States(cluster)
        states.healthy()
        states.topic_created_again()
        states.leader_changed()
        states.broker_down()
        states.reassignment_running()
        states.topics_created_on_demand()
        if kind == "millrace":
            expect(not (unasked := states.probe.unasked()), f"there are no requests for {unasked}")
        return states.probe.answers
