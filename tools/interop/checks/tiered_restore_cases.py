"""Restores from the bucket after mistakes of operators, unclean elections and uneven uploads."""

import json
import re
import shutil
import struct
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import object_store
from check import Context, check, expect
from client import run
from cluster import Cluster, storage_tool

from . import confluent, share_workers
from .combined_failures import Checker
from .confluent import until
from .controllers import OPTIONS, three_nodes, wait_for_voters
from .tiered_restore import (
    FAST,
    TIERED,
    contents,
    create_topics,
    disable_uploads,
    execute,
    expect_refusal,
    lose,
    messages,
    read,
    restore,
    rows,
    single_node,
    stall_slow_topic,
    transact,
    wait_for_uploads,
)

FIXTURES = Path(__file__).parents[3] / "server/store/fixtures"


def tool(context: Context, name: str, arguments: str) -> str:
    return run([storage_tool(), name, "--bootstrap-server", context.bootstrap, *arguments.split()])[0]


def produce(context: Context, topic: str, numbers: range) -> None:
    confluent.produce(context, topic, [(0, str(number)) for number in numbers])


def wait_until_saved(context: Context, topic: str) -> None:
    """An idle node writes checkpoints only if it has transaction coordinators."""
    from confluent_kafka import Producer
    Producer({"bootstrap.servers": context.bootstrap, "transactional.id": "idle", "log_level": 0}).init_transactions(60)
    wait_for_uploads(context.broker, topic)


@check("tiered restore: a node that starts empty with its old cluster id leaves the bucket alone", **OPTIONS)
def same_id(context: Context) -> None:
    bucket = context.work / "bucket"
    with single_node(context) as node:
        confluent.create(context, "old", config=TIERED)
        produce(context, "old", range(1))
        wait_until_saved(context, "old")
        lose(node)
        before, old_id = contents(bucket), restore(node)["source_cluster_id"]
        node.overrides["millrace.cluster.id"] = old_id
        node.start()
        until(lambda: "belongs to an earlier cluster" in node.log.read_text(), "the empty node takes the bucket", 20)
    changed = [path for path, _ in contents(bucket).items() ^ before.items() if "clusters" in path.parts]
    expect(not changed, f"the empty node has changed {changed}")
    expect_refusal(node, "do not come from a restore", *execute(old_id))


@check("tiered restore: transactions stay whole although their producers have expired", long=True, **OPTIONS)
def expired_producers(context: Context) -> None:
    with single_node(context, settings={"producer.id.expiration.ms": 2000, "producer.id.expiration.check.interval.ms": 100}) as node:
        create_topics(context)
        transact(context, range(3))
        stall_slow_topic(context, node, lag_seconds=20)
        transact(context, range(3, 6))
        time.sleep(3)
        node.stop()
        node.start()
        produce(context, "fast", range(99, 100))
        wait_for_uploads(node, "fast")
        lose(node)
        restore(node, *execute())
        node.start()
        found = read(context, ("fast", 0), ("fast", 1), ("slow", 0))
        expect(found == [[0, 1, 2, 99], [0, 1, 2], [0, 1, 2]], f"the partitions have {found}")


@check("tiered restore: a new id begins again from the old cluster", long=True, **OPTIONS)
def second_thoughts(context: Context) -> None:
    with single_node(context) as node:
        create_topics(context)
        transact(context, range(3))
        stall_slow_topic(context, node)
        transact(context, range(3, 6))
        wait_for_uploads(node, "fast", "input")
        lose(node)
    first, again = execute(), single_node(context, "again")
    report = restore(node, *first)
    expect(restore(again)["partitions"] == report["partitions"], "a dry run no longer says what is missing")
    expect_refusal(again, f"--cluster-id {first[-1]}", "--execute", *execute()[2:])
    restore(again, "--partial-transactions", "slow", *execute())
    expect_refusal(node, "another restore has taken", *first)
    with again:
        found = read(context, ("fast", 0), ("slow", 0))
        expect(found == [list(range(6)), list(range(3))], f"the partitions have {found}")


def work(context: Context, last: int) -> list[int]:
    """Accepts jobs up to the last one."""
    from confluent_kafka import ShareConsumer
    worker, found = ShareConsumer({"bootstrap.servers": context.bootstrap, "group.id": "workers", **confluent.QUIET}), []
    worker.subscribe(["jobs"])
    until(lambda: found.extend(int(it.value()) for it in worker.poll(0.2)) or last in found, lambda: f"the group gets only {found}", 20)
    worker.commit_sync()
    worker.close()
    return found


@check("tiered restore: a share group continues where it was", long=True, **OPTIONS)
def share_group(context: Context) -> None:
    with single_node(context, settings=share_workers.SETTINGS) as node:
        confluent.create(context, "jobs", config=TIERED)
        tool(context, "configs", "--alter --group workers --add-config share.auto.offset.reset=earliest")
        produce(context, "jobs", range(5))
        work(context, 4)
        tool(context, "configs", "--alter --group workers --delete-config share.auto.offset.reset")
        for waiting in range(5, 10), range(10, 15):
            produce(context, "jobs", waiting)
            wait_until_saved(context, "jobs")
            lose(node)
            restore(node, *execute())
            node.start()
            found = work(context, waiting[-1])
            expect(found == list(waiting), f"the group gets {found} instead of {waiting}")


@check("tiered restore: segments that Kafka has uploaded return", long=True, **OPTIONS)
def from_kafka(context: Context) -> None:
    topics = "plain", "zstd"
    with single_node(context) as node:
        for topic in topics:
            confluent.create(context, topic, config=TIERED)
            topic_id = re.search(r"TopicId: (\S+)", tool(context, "topics", f"--describe --topic {topic}"))[1]
            manifest = json.loads((FIXTURES / f"{topic}.rsm-manifest").read_text())
            segment = manifest["remoteLogSegmentMetadata"]["remoteLogSegmentId"]
            segment["topicIdPartition"]["topicId"] = topic_id
            tool(context, "configs", f"--alter --topic {topic} --add-config retention.ms=-1")
            key = context.work / f"bucket/{topic}-{topic_id}/0/{0:020}-{segment['id']}"
            key.parent.mkdir(parents=True)
            for suffix in ".log", ".indexes":
                shutil.copy(FIXTURES / (topic + suffix), key.with_suffix(suffix))
            key.with_suffix(".rsm-manifest").write_text(json.dumps(manifest))
        confluent.create(context, "own", config=TIERED)
        produce(context, "own", range(1))
        wait_until_saved(context, "own")
        lose(node)
        restore(node, *execute())
        node.start()
        counts = [len(found) for found in messages(context, *((topic, 0) for topic in topics), isolation="read_uncommitted")]
        expect(counts == [20, 20], f"the topics have {counts} records")


@check("tiered restore: the common part of a segment survives an unclean election", long=True, **OPTIONS)
def unclean_election(context: Context) -> None:
    bucket = context.work / "bucket"
    settings = {**FAST, **object_store.directory(bucket), "millrace.tiering.roll.ms": -1, "min.insync.replicas": 1,
                "unclean.leader.election.enable": "true"}
    context.broker = cluster = Cluster(context.work / "old", controllers=1, overrides=settings, controller_kind="millrace")
    with cluster:
        first, second = cluster.brokers[1], cluster.brokers[2]
        tool(context, "topics", "--create --topic split --replica-assignment 1:2 --config remote.storage.enable=true "
                                "--config segment.bytes=1048576")
        produce(context, "split", range(5))
        second.stop()
        for _ in range(2):
            confluent.produce(context, "split", [(0, "-1".ljust(600_000))])
        until(lambda: list(bucket.glob("split-*/0/*.rsm-manifest")), "the segment is not uploaded")
        first.stop()
        second.start()
        produce(context, "split", range(50, 51))
        until(lambda: rows(restore(first), "split")[0]["end_offset"] < 6, "no checkpoint has the election")
        lose(*cluster.nodes)
    node = single_node(context)
    expect_refusal(node, "does not get the offsets 5 to 5", *execute())
    for count, flags in (5, ["--accept-loss"]), (6, []):
        restore(node, *flags, *execute())
        with node:
            produce(context, "split", range(count, count + 1))
            found = read(context, ("split", 0))
            expect(found == [list(range(count + 1))], f"the partition has {found}")
            wait_until_saved(context, "split")
            lose(node)


def transactions_in(directories: list[Path]) -> list[set[tuple[str, int]]]:
    """The records of each transaction, as directory names and offsets. In version 2, each has its own producer epoch."""
    found = defaultdict(set)
    for file in (file for directory in directories for file in directory.glob("*.log")):
        data, at = file.read_bytes(), 0
        while at < len(data):
            offset, size, attributes, delta, *producer = struct.unpack_from(">qi9xhi16xqh", data, at)
            if attributes & 0x30 == 0x10:
                found[tuple(producer)].update((file.parent.name, offset + index) for index in range(delta + 1))
            at += 12 + size
    return list(found.values())


@check("tiered restore: random transactions of version 2, two log directories, and all nodes at once", long=True, **OPTIONS)
def random_transactions(context: Context) -> None:
    bucket = context.work / "bucket"
    settings = {**FAST, **object_store.directory(bucket), "millrace.tiering.checkpoint.interval.ms": 1000, "millrace.tiering.roll.ms": 1500}
    with three_nodes(context, settings) as cluster:
        first = cluster.start().nodes[0]
        checker = Checker(context, 1)
        try:
            checker.expect_progress("the start")
            topics = [name for name in tool(context, "topics", "--list").split() if not name.startswith("__")]
            for topic in topics:
                tool(context, "configs", f"--alter --topic {topic} --add-config remote.storage.enable=true")
            wait_for_uploads(first)
            disable_uploads(context, topics[0], "true")
            until(lambda: sum(row["aborted_transactions"] for row in rows(restore(first), topics[1])) > 20, "no commit is late")
        finally:
            checker.client.process.kill()
        first.stop()
        written = transactions_in([path for topic in topics for path in first.data.glob(f"{topic}-*")])
        lose(*cluster.nodes)
        flags = execute()
        for node in cluster.nodes:
            node.overrides["log.dirs"] = f"{node.data},{node.data}-second"
        with ThreadPoolExecutor() as pool:
            report, *others = pool.map(lambda node: restore(node, *flags), cluster.nodes)
        expect(others == [report] * 2, "the nodes follow different plans")
        copies = [(path.parent, path.name[:20]) for path in bucket.rglob("*.rsm-manifest") if '"brokerId":-1' in path.read_text()]
        expect(len(copies) == len(set(copies)) > 0, "the slower nodes have left their copies of segments")
        wait_for_voters(cluster.start())
        found = messages(context, *((row["topic"], row["partition"]) for row in report["partitions"]))
        visible = {(f"{it.topic()}-{it.partition()}", it.offset()) for some in found for it in some}
        returned = [records for records in written if records & visible]
        expect(returned and set().union(*returned) == visible, f"transactions lack {set().union(*returned) ^ visible}")
        context.note(f"{len(returned)} of {len(written)} transactions")
