"""Disks that hang or corrupt records, and a majority that is down, in a cluster."""

from pathlib import Path

from check import Context, check, expect
from cluster import Node
from loop_disk import LoopDisk

from . import confluent
from .controllers import (
    IDS,
    OPTIONS,
    PARTITIONS,
    SETTINGS,
    TOPIC,
    expect_records,
    start_with_records,
    three_nodes,
    wait_for_brokers,
    wait_for_line,
    wait_for_replicas,
    write,
)
from .corruption import flip_bit


@check("failover: others take over from a disk that hangs, and its replicas return with it",
       **{**OPTIONS, "needs": ("venv", "loop")})
def hanging_disk(context: Context) -> None:
    with LoopDisk(context.work, "ext4", 256) as disk, three_nodes(context) as cluster:
        node = cluster.nodes[0]
        node.data = disk.path / "data"
        start_with_records(context, 30)
        wait_for_replicas(context, TOPIC)
        disk.freeze()
        try:
            write(context, range(30, 60))
            wait_for_line(node, "writes to a log directory do not complete")
        finally:
            disk.thaw()
        wait_for_replicas(context, TOPIC)
        expect_records(context, 60)


@check("failover: a node without a majority says what it waits for, and ends on SIGTERM", **OPTIONS)
def lone_survivor(context: Context) -> None:
    with three_nodes(context) as cluster:
        start_with_records(context, 3)
        cluster.kill()
        survivor = cluster.nodes[0]
        survivor.launch()
        wait_for_line(survivor, "are unreachable or lack their metadata log")
        wait_for_line(survivor, "waiting for the controllers of the cluster")
        codes = cluster.stop()
        expect(codes == {survivor.id: 0}, f"the exit codes are {codes}:\n{survivor.log_tail()}")


def segments(node: Node) -> list[Path]:
    return sorted((node.data / f"{TOPIC}-0").glob("*.log"))


def content(node: Node) -> bytes | None:
    """Returns the log of the first partition, or None if a segment is just being replaced."""
    try:
        return b"".join(file.read_bytes() for file in segments(node))
    except FileNotFoundError:
        return None


@check("failover: replicas copy corrupt and missing records from each other, although none of them is intact", **OPTIONS)
def corrupt_replicas(context: Context) -> None:
    with three_nodes(context, {**SETTINGS, "millrace.scrub.interval.ms": 1000}) as cluster:
        cluster.start()
        wait_for_brokers(cluster)
        confluent.create(context, TOPIC, PARTITIONS, {"segment.bytes": str(1 << 20)}, replicas=len(IDS))
        wait_for_replicas(context, TOPIC)
        values = [b"%d" % number * 50_000 for number in range(40)]
        confluent.produce(context, TOPIC, [(0, value) for value in values], **{"batch.num.messages": 1})
        wait_for_replicas(context, TOPIC)
        cluster.stop()
        first, second, third = cluster.nodes
        intact = content(first)
        flip_bit(segments(first)[0])
        flip_bit(segments(second)[0])
        segments(third)[1].unlink()
        cluster.start()
        for node in cluster.nodes:
            confluent.until(lambda node=node: content(node) == intact, lambda node=node: f"node {node.id} is not repaired:\n{node.log_tail()}", 90)
        wait_for_replicas(context, TOPIC)
        found = [value for _, value in confluent.read_partitions(context, TOPIC, PARTITIONS)[0]]
        expect(found == values, f"{len(found)} of {len(values)} records are read, or they differ")
