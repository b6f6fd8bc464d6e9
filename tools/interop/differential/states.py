"""Takes a cluster through its states, and sends the requests in each.

A state lasts until the next begins: no session expires, no replica leaves the in-sync replicas by lagging, and nothing is rebalanced
or deleted by time. Requests are sent once every broker has reached the state, so the answers do not depend on the machine's speed.
"""

import itertools
from collections.abc import Iterable
from pathlib import Path

from check import expect
from checks.confluent import until
from cluster import Cluster

from . import admin_requests as admin
from . import consumer_group_requests as consumers
from . import group_requests as groups
from . import partition_requests as partitions
from . import share_fetch_requests as share_fetches
from . import share_group_requests as shares
from . import share_state_requests as share_state
from . import streams_group_requests as streams
from . import transaction_requests as transactions
from .partition_requests import records
from .probe import WAIT_SECONDS, Probe, is_success
from .schemas import Message

HOUR_MS = 3_600_000
SETTINGS = {
    "broker.session.timeout.ms": HOUR_MS, "replica.lag.time.max.ms": HOUR_MS, "producer.id.expiration.check.interval.ms": HOUR_MS,
    "auto.leader.rebalance.enable": "false", "log.retention.ms": -1, "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": len(groups.OFFSETS_REPLICAS), "replica.fetch.backoff.ms": 100, "replica.fetch.wait.max.ms": 100,
    "group.consumer.session.timeout.ms": HOUR_MS, "group.consumer.max.session.timeout.ms": HOUR_MS,
    "group.consumer.assignment.interval.ms": 0, "transaction.state.log.num.partitions": len(groups.OFFSETS_REPLICAS),
    "group.streams.session.timeout.ms": HOUR_MS, "group.streams.max.session.timeout.ms": HOUR_MS,
    "group.streams.assignment.interval.ms": 0, "group.streams.initial.rebalance.delay.ms": 0,
    "group.share.session.timeout.ms": HOUR_MS, "group.share.max.session.timeout.ms": HOUR_MS, "group.share.assignment.interval.ms": 0,
    "group.share.record.lock.duration.ms": HOUR_MS, "group.share.max.record.lock.duration.ms": HOUR_MS,
    "share.coordinator.state.topic.num.partitions": 1,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 50,
    "millrace.shards": 2, "millrace.wal.bytes": 16 << 20,
}
# The offsets in a topic that `fill` has written to.
FILLED_END = 5
TRANSACTIONAL_ID_NOT_FOUND = 105


class States:
    """Each public method leads to a state and asks its questions. They depend on the order in `run`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.probe, self.barriers = cluster, Probe(cluster), itertools.count(1 << 40)

    def _wait_for_metadata(self) -> None:
        """Waits until all brokers have applied every change so far. One that shows a second change has finished with the first."""
        for value in map(str, itertools.islice(self.barriers, 2)):
            self.probe.succeed("IncrementalAlterConfigs", admin.alter_setting(admin.TOPIC, "barrier", "retention.bytes", value))
            self.probe.wait("the latest metadata", "DescribeConfigs", admin.describe_settings(admin.TOPIC, "barrier", ["retention.bytes"]),
                            lambda response, value=value: [each["Value"] for each in response["Results"][0]["Configs"]] == [value])

    def _wait_for_offsets(self, topic: str, replicas: list[int], high_watermark: int, start: int = 0) -> None:
        def holds(response: Message) -> bool:
            partition = response["Responses"][0]["Partitions"][0]
            return (partition["HighWatermark"], partition["LogStartOffset"]) == (high_watermark, start)

        request = partitions.fetch(self.probe, topic, FetchOffset=high_watermark)
        self.probe.wait(f"offsets {start} to {high_watermark} of {topic}", "Fetch", request, holds, replicas)

    def _wait_for_followers(self, topic: str, leader: int, start: int = 0) -> None:
        """Waits until the leader knows the log start of all followers, which they report in their fetches."""
        self.probe.wait(f"fetches of {topic}", "DeleteRecords", partitions.delete_records(topic, start), is_success, [leader])

    def _create(self, topic: str, replicas: list[list[int]], settings: dict[str, str | None] | None = None) -> None:
        response = self.probe.succeed("CreateTopics", {"Topics": [admin.new_topic(topic, replicas, settings)]})
        self.probe.name_topic(topic, response["Topics"][0]["TopicId"])
        self._wait_for_metadata()
        self._wait_for_offsets(topic, replicas[0], 0)

    def _fill(self, topic: str, replicas: list[int]) -> None:
        """Creates a topic with two batches, whose timestamps are out of order."""
        self._create(topic, [replicas])
        for batch in (records(0, 10, 5), records(30, 20, producer=7, epoch=0, sequence=0)):
            self.probe.succeed("Produce", partitions.produce(self.probe, topic, batch), replicas[0])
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
        self.probe.wait("all brokers", "Metadata", {}, lambda response: len(response["Brokers"]) == len(probe.brokers))
        self._create("barrier", [[1]])
        for topic in ("__consumer_offsets", "__transaction_state"):
            self._create(topic, groups.OFFSETS_REPLICAS, {"cleanup.policy": "compact"})
        self._create("empty", [[1, 2]], {"max.message.bytes": "1000"})
        self._create("compacted", [[1, 2]], {"cleanup.policy": "compact"})
        for topic in ("orders", "trimmed"):
            self._fill(topic, [1, 2])
        self.probe.succeed("DeleteRecords", partitions.delete_records("trimmed", 1))
        self._wait_for_offsets("trimmed", [1, 2], FILLED_END, start=1)
        self._wait_for_followers("empty", 1)
        self.probe.wait("loaded groups", "ListGroups", {}, is_success)
        for broker in probe.brokers:
            probe.wait("a transaction coordinator", "DescribeTransactions", {"TransactionalIds": [groups.group_at(broker, "unknown")]},
                       lambda response: response["TransactionStates"][0]["ErrorCode"] == TRANSACTIONAL_ID_NOT_FOUND, [broker])
            request = groups.fetch_offsets(probe, groups.group_at(broker, "unknown"), None)
            self.probe.wait("a coordinator", "OffsetFetch", request, is_success, [broker])
        self.probe.wait("producer ids", "InitProducerId", {"TransactionalId": None}, is_success)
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
            self.probe.succeed("AlterConfigs", admin.alter_setting(admin.TOPIC, "compacted", "cleanup.policy", "compact"))
            self._wait_for_metadata()
        self._ask_appends("trimmed")

    def topic_created_again(self) -> None:
        """The new topic has another leader, and clients still use the id of the old one."""
        probe, group = self.probe, groups.group_at(1, "reader")
        probe.state = "topic created again"
        self._fill("again", [1, 2])
        old_id = probe.topic_ids["again"]
        self.probe.succeed("OffsetCommit", groups.commit(probe, group, "again"))
        self.probe.succeed("DeleteTopics", admin.delete_topic("again"))
        probe.name_topic("deleted", old_id)
        self._fill("again", [2, 3])
        self.probe.wait("no offsets of the deleted topic", "OffsetFetch", groups.fetch_offsets(probe, group, None),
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
        self.probe.succeed("Produce", partitions.produce(probe, "lagging", records(50), Acks=1))
        # Only a replica that has the record accepts a fetch after it.
        self.probe.wait("the last record", "Fetch", partitions.fetch(probe, "lagging", FetchOffset=FILLED_END + 1), is_success)
        self._ask("follower hangs", "lagging")
        self.probe.succeed("AlterPartitionReassignments", admin.reassign("lagging", [2, 1, 3]))
        self.probe.succeed("ElectLeaders", {"TopicPartitions": [{"Topic": "lagging", "Partitions": [0]}]})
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
        self.probe.wait("a fenced broker", "Metadata", {}, lambda response: len(response["Brokers"]) == len(probe.brokers))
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
        self.probe.succeed("AlterPartitionReassignments", admin.reassign("moving", [2, 3]))
        until(lambda: 2 in self._partition("moving")["IsrNodes"], "broker 2 does not catch up", WAIT_SECONDS)
        self._wait_for_metadata()
        self._wait_for_offsets("moving", [1, 2], FILLED_END)
        self._ask("reassignment", "moving", epoch=self._partition("moving")["LeaderEpoch"])
        self._ask_appends("moving")
        for _ in self.probe.ages():
            admin.ask_metadata(self.probe, "moving")
        self.probe.succeed("AlterPartitionReassignments", admin.reassign("moving", None))
        self._wait_for_metadata()
        self._ask_cluster("reassignment cancelled", "moving")

    def _create_for(self, clients: Iterable[str]) -> dict[str, str]:
        """Creates a topic for each client, and returns their names."""
        replicas = transactions.REPLICAS
        topics = {client: f"{self.probe.state} {client}".replace(" ", "-") for client in clients}
        response = self.probe.succeed("CreateTopics", {"Topics": [admin.new_topic(name, replicas) for name in topics.values()]})
        for created in response["Topics"]:
            self.probe.name_topic(created["Name"], created["TopicId"])
        self._wait_for_metadata()
        for topic, (partition, (leader, *_)) in itertools.product(topics.values(), enumerate(replicas)):
            self.probe.wait(f"a leader of {topic}", "Fetch", partitions.fetch(self.probe, topic, Partition=partition), is_success, [leader])
        return topics

    def _ask_transactions(self, state: str, clients: dict[str, dict[str, int]]) -> None:
        self.probe.state = state
        topics = self._create_for(clients)
        for client in self.probe.clients(clients):
            transactions.ask_life(self.probe, topics[client])

    def _lower_feature(self, name: str, level: int) -> None:
        self.probe.succeed("UpdateFeatures", {"FeatureUpdates": [{"Feature": name, "MaxVersionLevel": level, "UpgradeType": 2}]})
        self._wait_for_metadata()

    def transactions_running(self) -> None:
        probe = self.probe
        self._ask_transactions("transactions", transactions.PRODUCERS)
        probe.state = "requests of brokers"
        brokers = {"older": {"AddPartitionsToTxn": 4, "WriteTxnMarkers": 1, "Produce": 11}, "newer": {"Produce": 11}}
        topics = self._create_for(brokers)
        for client in probe.clients(brokers):
            transactions.ask_as_broker(probe, topics[client])

    def markers_delayed(self) -> None:
        """Broker 2 hangs, so it does not write the markers for partition 0."""
        probe, clients = self.probe, {name: transactions.PRODUCERS[name] for name in ("classic-0", "classic-4", "implicit-13")}
        probe.state = "markers delayed"
        topics = self._create_for(clients)
        producers = {client: transactions.Producer(probe, topics[client]) for client in probe.clients(clients)}
        for client in probe.clients(clients):
            producers[client].init("new id")
            producers[client].write("first record")
        self.cluster.brokers[2].freeze()
        for client in probe.clients(clients):
            producers[client].end("commit", True)
            transactions.ask_while_completing(producers[client])
        self.cluster.brokers[2].resume()
        for producer in producers.values():
            producer.wait_for("CompleteCommit")

    def consumer_groups(self) -> None:
        probe = self.probe
        probe.state = "consumer groups"
        self._create(consumers.TOPIC, [[1]] * len(consumers.PARTITIONS))
        for _ in probe.ages():
            consumers.ask_life(probe)
            for case, request in consumers.settings_cases().items():
                probe.ask("IncrementalAlterConfigs", case, request, [1])
            self._wait_for_metadata()
            consumers.ask_with_settings(probe)

    def streams_groups(self) -> None:
        self.probe.state = "streams groups"
        self._create(streams.CHANGELOG, [[1]] * len(consumers.PARTITIONS))
        self._create(streams.NARROW, [[1]])
        for _ in self.probe.ages():
            streams.ask_life(self.probe)

    def share_groups(self) -> None:
        probe = self.probe
        probe.state = "share groups"
        self._create(share_state.STATE_TOPIC, [[share_state.COORDINATOR]])
        self._fill(shares.TOPIC, [1, 2])
        probe.wait("a share coordinator", share_state.SUMMARY, share_state.request("unknown", probe.topic_ids[shares.TOPIC]), is_success,
                   [share_state.COORDINATOR])
        for _ in probe.ages():
            share_state.ask_life(probe)
            shares.ask_life(probe)
            share_fetches.ask_life(probe)
            probe.ask("Metadata", "state topic", {"Topics": [{"Name": share_state.STATE_TOPIC}]})
            probe.ask("Produce", "state topic", partitions.produce(probe, share_state.STATE_TOPIC, records(0)))

    def share_groups_disabled(self) -> None:
        self._lower_feature("share.version", 0)
        self.probe.state = "share version 0"
        member = shares.Member(self.probe, groups.group_at(1, "disabled"), "a")
        member.join("new group")
        member.describe("new group")
        shares.ask_offset_apis(self.probe, "new group", member.group)
        share_fetches.Session(self.probe, member.group).ask_both("new group")

    def features_lowered(self) -> None:
        for level in (1, 0):
            self._lower_feature("transaction.version", level)
            self._ask_transactions(f"transaction version {level}", {"classic-4": transactions.CLASSIC["classic-4"]})
        self._lower_feature("group.version", 0)
        self.probe.state = "group version 0"
        member = consumers.Member(self.probe, groups.group_at(1, "disabled"), "a")
        member.join("new group")
        member.describe("new group")

    def topics_created_on_demand(self) -> None:
        """These requests come last, because the controllers choose the replicas of such topics at random."""
        self.probe.state = "topics on demand"
        for age in self.probe.ages():
            self.probe.ask("Metadata", "new topic", {"Topics": [{"Name": f"on-demand-{age}"}]}, [1])
            self.probe.ask("FindCoordinator", "transaction", {"Key": "a", "KeyType": 1, "CoordinatorKeys": ["a"]}, [1], since=1)

    def _partition(self, topic: str) -> Message:
        return self.probe.call(1, "Metadata", {"Topics": [{"Name": topic}]})["Topics"][0]["Partitions"][0]


def run(directory: Path, kind: str) -> dict[str, Message]:
    """Returns the answers of a new cluster with three brokers of this kind."""
    with Cluster(directory, kind, controllers=1, overrides=SETTINGS) as cluster:
        states = States(cluster)
        states.healthy()
        states.topic_created_again()
        states.leader_changed()
        states.broker_down()
        states.reassignment_running()
        states.transactions_running()
        states.markers_delayed()
        states.consumer_groups()
        states.streams_groups()
        states.share_groups()
        states.share_groups_disabled()
        states.features_lowered()
        states.topics_created_on_demand()
        if kind == "millrace":
            expect(not (unasked := states.probe.unasked()), f"there are no requests for {unasked}")
        return states.probe.answers
