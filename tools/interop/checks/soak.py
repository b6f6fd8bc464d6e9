"""All features at once on a secured cluster, which is upgraded from release 0.4 and then fails in rounds.

`INTEROP_SOAK_MINUTES` sets the length (default 60). The upgrade and the first round need about 7 minutes.
"""

import os
import random
import time
from collections.abc import Callable

from check import SEED, Context, check, expect
from cluster import CombinedNode

from . import confluent
from .cluster import compare_log_dirs, wait_in_sync
from .combined_failures import NodeFailures
from .console_cluster import NEEDS
from .reassignments import assignment, plan
from .releases import BUILD_SECONDS, OURS
from .soak_cluster import SoakCluster, expect_no_errors
from .soak_load import Load
from .soak_logs import PARTITIONS
from .soak_resources import Resources, disable_huge_pages, fill_receive_buffers

SECONDS = 60 * int(os.environ.get("INTEROP_SOAK_MINUTES", "60"))
# No further round begins this close to the end, so that the checkers still write during its failures.
ROUND_SECONDS = 180
MUST_BE_ZERO = ("millrace_mirror_failed_partitions", "millrace_tiering_corrupt_reads_total", "millrace_tiering_missing_objects",
                "millrace_log_cleaner_uncleanable_partitions")


class SoakFailures(NodeFailures):
    """The survivor is paused but never killed, so that its leaks add up."""

    def wait_until_fenced(self, node: CombinedNode, what: str) -> None:
        self.log(f"node {node.id} {what}")
        client = confluent.admin(next(other for other in self.cluster.nodes if other is not node))
        confluent.until(lambda: node.id not in client.list_topics(timeout=90).brokers, f"node {node.id} {what}, but is not fenced", 90)

    def victim(self) -> CombinedNode:
        return self.rng.choice([node for node in self.cluster.nodes if node is not self.cluster.survivor])

    def upgrade(self) -> None:
        for node in self.cluster.nodes:
            self.restart(node)
            wait_in_sync(self.context, f"the upgrade of node {node.id}", 120, answers=3)

    def kill_until_fenced(self) -> None:
        self.kill(self.victim())

    def kill_and_start(self) -> None:
        node = self.victim()
        node.kill()
        node.start()
        self.expect_progress(f"node {node.id} was killed, and started at once")

    def pause(self) -> None:
        self.freeze(self.rng.choice(self.cluster.nodes))

    def rebalance(self) -> None:
        """Crowds one topic onto two nodes and spreads it again. The replicas of another topic move between log directories."""
        cluster, topic, compacted = self.cluster, self.load.moved.topic, self.load.compacted.topic
        pair, file = self.rng.sample(sorted(cluster.brokers), 2), self.context.work / "reassignment.json"
        between_disks = [(compacted, partition, replicas, [str(self.rng.choice(cluster.brokers[it].log_dirs)) for it in replicas])
                         for partition, replicas in enumerate(assignment(self.context, compacted))]
        file.write_text(plan(*((topic, partition, pair) for partition in range(PARTITIONS)), *between_disks))
        command = ("reassign-partitions", "--reassignment-json-file", file)
        cluster.tool(*command, "--execute")
        self.expect_progress(f"{topic} moves to {pair}")
        confluent.until(lambda: "in progress" not in cluster.tool(*command, "--verify"), lambda: cluster.tool(*command, "--verify"), 120)
        cluster.tool("rebalance", "--topic", topic, "--execute")
        self.expect_progress(f"{topic} is rebalanced")
        spread = assignment(self.context, topic)
        expect(sorted(node for replicas in spread for node in replicas) == sorted(2 * [*cluster.brokers]), f"{topic} is on {spread}")

    def kinds(self) -> list[Callable[[], None]]:
        return [self.kill_until_fenced, self.kill_and_start, self.pause, self.rebalance]


def expect_healthy(cluster: SoakCluster) -> None:
    for node in cluster.nodes:
        expect_no_errors(node)
        for name in MUST_BE_ZERO:
            expect(not cluster.metric(node, name), f"node {node.id} has {name} above 0")


@check("soak: transactions, a queue, compaction, tiering, a mirror and the console survive an upgrade and failures, without leaks",
       needs=NEEDS, seconds=BUILD_SECONDS + SECONDS + 1200, long=True, **OURS)
def soak(context: Context) -> None:
    disable_huge_pages()
    cluster = SoakCluster(context)
    with cluster.source, cluster:
        deadline = time.monotonic() + SECONDS
        load = Load(context, cluster, deadline)
        failures = SoakFailures(context, cluster, load, None, random.Random(SEED))
        failures.expect_progress("the old release runs")
        confluent.until(lambda: any(cluster.bucket.rglob("*.log")), "the old release uploads nothing", 120)
        failures.upgrade()
        load.start_mirror()
        fill_receive_buffers(cluster)
        resources, rounds = Resources(context, cluster), 0
        load.repeat(10, resources.sample)
        while not rounds or time.monotonic() < deadline - ROUND_SECONDS:
            failures.run(0)
            load.audit()
            expect_healthy(cluster)
            rounds += 1
        context.note(f"{rounds} rounds of failures")
        time.sleep(max(0, deadline - time.monotonic()))
        load.finish()
        expect_healthy(cluster)
        expect(sum(cluster.metric(node, "millrace_tiering_downloads_total") for node in cluster.nodes), "nothing was read from the bucket")
        codes = cluster.stop()
        expect(codes == dict.fromkeys(cluster.brokers, 0), f"exit codes: {codes}")
    for node in (*cluster.nodes, cluster.source):
        expect_no_errors(node)
    compare_log_dirs([log_dir for node in cluster.nodes for log_dir in node.log_dirs])
    resources.expect_level()
