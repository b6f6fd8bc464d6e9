"""Share groups work in a cluster with both kinds of brokers, and move from Apache Kafka to millrace and back."""

import itertools
import time

import provision
from check import FRESH, Context, check, expect
from cluster import Cluster
from differential import partition_requests
from differential.admin_requests import new_topic, reassign
from differential.probe import Probe, is_success
from differential.share_fetch_requests import ACCEPT, CLOSE, REJECT, RELEASE, Session, acquired, ranges
from differential.share_group_requests import alter_offsets
from differential.share_state_requests import STATE_TOPIC

from . import cluster as clusters
from . import confluent, share_workers, wire
from .applications import WAIT_SECONDS
from .share_groups import DEAD_LETTERS, expect_dead_letters
from .share_workers import JOBS, NEEDS, Jobs

# Both kinds also have to load a state topic that the other one has pruned.
SETTINGS = {**clusters.SETTINGS, **share_workers.SETTINGS, "share.coordinator.state.topic.prune.interval.ms": 10_000,
            "share.coordinator.cold.partition.snapshot.interval.ms": 10_000}
# A topic, and a group whose records stay unfinished while the brokers are replaced.
PAUSED = "paused"
# The first version of Apache Kafka that can join a cluster with `share.version=2`.
KAFKA_WITH_DEAD_LETTERS = "4.4.0"


class Migration:
    """Each step ends when all workers make progress again."""

    def __init__(self, context: Context) -> None:
        self.context, self.brokers = context, context.broker.brokers
        probe = Probe(context.broker)
        probe.wait("all brokers", "Metadata", {}, lambda response: len(response["Brokers"]) == len(self.brokers))
        self.paused_id = probe.succeed("CreateTopics", {"Topics": [new_topic(PAUSED, [list(self.brokers)])]})["Topics"][0]["TopicId"]
        self.jobs = Jobs(context, JOBS, clusters.REPLICAS)
        self.groups = share_workers.start_groups(context, share_workers.CLIENTS, [JOBS], {})
        self.wait_for_progress("start")

    def probe(self) -> Probe:
        """Its connections are new, because brokers restart."""
        probe = Probe(self.context.broker)
        probe.name_topic(PAUSED, self.paused_id)
        return probe

    def wait_for_progress(self, what: str) -> None:
        since_ms = time.time() * 1000
        for group in self.groups:
            group.wait_for_progress(what, since_ms)

    def place(self, group_coordinator: int, share_coordinator: int) -> None:
        """Moves all coordinators to these brokers. Brokers 1 and 2 each lead a partition of the jobs."""
        probe, coordinators = self.probe(), {"__consumer_offsets": group_coordinator, STATE_TOPIC: share_coordinator}

        def is_placed() -> bool:
            misplaced = [(topic, each.id, leader) for topic, each in clusters.partitions(self.context)
                         if each.leader != (leader := coordinators.get(topic, 1 + each.id))]
            for topic, index, leader in misplaced:
                partition = {"PartitionIndex": index, "Replicas": [leader, *(self.brokers.keys() - {leader})]}
                probe.succeed("AlterPartitionReassignments", {"Topics": [{"Name": topic, "Partitions": [partition]}]})
                probe.call(1, "ElectLeaders", {"TopicPartitions": [{"Topic": topic, "Partitions": [index]}]})
            return not misplaced

        confluent.until(is_placed, f"the leaders do not move to {coordinators}", WAIT_SECONDS)
        self.wait_for_progress(f"coordinators {coordinators}")

    def restart(self, number: int, kind: str, kills: bool = False) -> None:
        broker = self.brokers[number]
        (broker.kill if kills else broker.stop)()
        self.wait_for_progress(f"without broker {number} ({broker.kind})")
        broker.kind = kind
        broker.start()
        clusters.wait_in_sync(self.context, f"broker {number} as {kind}", WAIT_SECONDS)
        self.wait_for_progress(f"broker {number} as {kind}")

    def fill_paused(self) -> None:
        probe = self.probe()
        probe.succeed("Produce", partition_requests.produce(probe, PAUSED, wire.batch([b"job"] * 8)))
        probe.wait("a start offset", "AlterShareGroupOffsets", alter_offsets(PAUSED, PAUSED, 0), is_success, [1])

    def continue_paused(self, counts: dict[int, int], types: dict[int, int]) -> None:
        """Expects exactly these offsets with these delivery counts. Acknowledges some with `types`, and releases the others."""
        session, found = Session(self.probe(), PAUSED, PAUSED), {}

        def is_complete() -> bool:
            found.update(acquired(session.call("ShareFetch", session.fetch_request())))
            return found.keys() >= counts.keys()

        confluent.until(is_complete, lambda: f"{PAUSED} has delivered only {found} of {counts}", WAIT_SECONDS)
        expect(found == counts, f"{PAUSED} has delivered {found} instead of {counts}")
        acknowledgements = ranges(*((offset, offset, types.get(offset, RELEASE)) for offset in counts))
        response = session.call("ShareAcknowledge", session.request(acknowledgements, ShareSessionEpoch=CLOSE))
        expect(is_success(response), f"{PAUSED}: {response}")


@check("share groups: leaders and coordinators are of either kind, and a cluster moves to millrace and back with records in flight",
       needs=NEEDS, stage=FRESH, seconds=1500, quick=False, long=True)
def migration(context: Context) -> None:
    """Kafka 4.3.1 can itself lose a confirmed acknowledgement when its coordinator moves: a late write lowers the start offset.
    That is ignored only before millrace joins. If this check fails that way later, `__share_group_state` shows which broker lowered it."""
    with Cluster(context.work, "kafka", controllers=1, overrides=SETTINGS) as context.broker:
        steps, ours = Migration(context), context.target.name
        steps.place(1, 2)
        steps.fill_paused()
        steps.continue_paused(dict.fromkeys(range(8), 1), {0: ACCEPT, 2: ACCEPT, 5: REJECT})
        for group in steps.groups:
            group.checked_since_ms = time.time() * 1000
        steps.restart(1, ours)
        for coordinators in itertools.product((2, 1), repeat=2):
            steps.place(*coordinators)
        steps.restart(1, ours, kills=True)
        steps.place(2, 2)
        steps.restart(2, ours, kills=True)
        steps.restart(3, ours)
        steps.place(1, 2)
        steps.continue_paused(dict.fromkeys([1, 3, 4, 6, 7], 2), {1: REJECT, 6: ACCEPT})
        for number in steps.brokers:
            steps.restart(number, "kafka")
        steps.place(1, 2)
        steps.continue_paused(dict.fromkeys([3, 4, 7], 3), {})
        steps.jobs.finish()
        share_workers.finish_groups(context, steps.groups)


@check("share groups: millrace and Apache Kafka 4.4 send dead letters to each other", needs=("venv", "jars"), stage=FRESH,
       targets=("millrace",), seconds=900, quick=False, long=True)
def mixed_dead_letters(context: Context) -> None:
    settings = {**SETTINGS, "share.coordinator.state.topic.min.isr": 1, "broker.session.timeout.ms": 30_000}
    cluster = Cluster(context.work, brokers=2, controllers=1, overrides=settings, features=["share.version=2"], controller_kind="millrace")
    cluster.brokers[2].kind, cluster.brokers[2].jars = "kafka", provision.kafka(KAFKA_WITH_DEAD_LETTERS)
    with cluster as context.broker:
        probe, groups = Probe(cluster), []
        probe.wait("all brokers", "Metadata", {}, lambda response: len(response["Brokers"]) == 2)
        topics = [new_topic(JOBS, [[1], [2]]), new_topic(DEAD_LETTERS, [[2]], {"errors.deadletterqueue.group.enable": "true"})]
        for created in probe.succeed("CreateTopics", {"Topics": topics})["Topics"]:
            probe.name_topic(created["Name"], created["TopicId"])
        batch = wire.batch([share_workers.job(number).encode() for number in range(50)])
        for index, leader in enumerate(cluster.brokers):
            probe.wait("jobs", "Produce", partition_requests.produce(probe, JOBS, batch, index), is_success, [leader])
        for leader in (2, 1):
            probe.succeed("AlterPartitionReassignments", reassign(DEAD_LETTERS, [leader]))
            probe.wait("the leader of the dead letters", "Metadata", {"Topics": [{"Name": DEAD_LETTERS}]},
                       lambda response, at=leader: [each["LeaderId"] for each in response["Topics"][0]["Partitions"]] == [at])
            group = share_workers.ShareGroup(context, f"to-{leader}", [JOBS], {"errors.deadletterqueue.topic.name": DEAD_LETTERS,
                                                                               "errors.deadletterqueue.copy.record.enable": "true"})
            group.join("librdkafka", "batch_optimized")
            share_workers.finish_groups(context, [group])
            groups.append(group)
        expect_dead_letters(context, groups)
