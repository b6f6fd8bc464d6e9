"""Backups of nodes that are both brokers and controllers: the restore of one node, and of a whole cluster."""

import re
import shutil
from pathlib import Path

from check import Context, check, expect
from cluster import CombinedCluster, CombinedNode

from . import confluent
from .controllers import (
    OPTIONS,
    PARTITIONS,
    SHORT_SESSIONS,
    TOPIC,
    create_topic,
    expect_records,
    recover_quorum,
    start_with_records,
    three_nodes,
    wait_for_line,
    wait_for_replicas,
    wait_for_voters,
    write,
)
from .corruption import tools

# Each node has the only replica of one partition, so only its backup has these records.
SINGLE = "single"


def backup_of(node: CombinedNode) -> Path:
    return node.work / f"backup-{node.id}"


def restore(context: Context, node: CombinedNode) -> None:
    shutil.rmtree(node.data)
    tools(context, "restore", backup_of(node), "--to", node.data, code=0)


def expect_whole(context: Context, cluster: CombinedCluster, count: int) -> dict[int, str]:
    """Expects all records on all replicas. Returns the voters."""
    found = wait_for_voters(cluster)
    wait_for_replicas(context, TOPIC)
    expect_records(context, count)
    single = confluent.read_partitions(context, SINGLE, PARTITIONS)
    expect(single == [[(0, b"only")]] * PARTITIONS, f"the partitions with one replica have {single}")
    return found


@check("backup: a combined node is restored as a new voter, and a whole cluster with recover-quorum", **OPTIONS)
def combined_nodes(context: Context) -> None:
    with three_nodes(context, SHORT_SESSIONS) as cluster:
        cluster.format()
        first = start_with_records(context, 300)
        create_topic(context, SINGLE, replicas=1)
        confluent.produce(context, SINGLE, [(partition, "only") for partition in range(PARTITIONS)])
        wait_for_replicas(context, TOPIC)
        for node in cluster.nodes:
            tools(context, "backup", node.data, "--to", backup_of(node), code=0)
        write(context, range(300, 600))
        confluent.create(context, "later", replicas=2)

        lost = cluster.active_controller()
        lost.kill()
        restore(context, lost)
        lost.start()
        second = expect_whole(context, cluster, 600)
        expect(second[lost.id] != first[lost.id], "the restored node votes as its former self")

        cluster.kill()
        for node in cluster.nodes:
            restore(context, node)
            node.launch()
        for node in cluster.nodes:
            wait_for_line(node, "this node is no voter")
        cluster.stop()
        best = max(cluster.nodes, key=lambda it: list(map(int, re.findall(r"Last(?:Epoch|Offset): +(\d+)", recover_quorum(it)))))
        recover_quorum(best, "--execute")
        third = expect_whole(context, cluster.start(), 300)
        expect(not {*third.values()} & {*first.values(), *second.values()}, "a restored node has an earlier directory id")
        client = confluent.admin(context)
        expect("later" not in client.list_topics(timeout=30).topics, "a topic from after the backups exists")
        write(context, range(300, 600))
        expect_records(context, 600)
