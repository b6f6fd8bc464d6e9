"""Clusters whose brokers have several log directories."""

import json

from check import FRESH, check, expect
from client import tools
from cluster import Cluster
from loop_disk import LoopDisk
from . import confluent
from .cluster import SETTINGS, elect_preferred, partitions, wait_in_sync
from .cluster_failures import REASSIGN
from .log_dirs import LOG_DIRS, Load

SPREAD, MOVED = "dirs.spread", "dirs.moved"
CONFIGS = "kafka.admin.ConfigCommand"


def run(context, *commands):
    """Runs Kafka's tools. Returns their output."""
    at = ("--bootstrap-server", context.bootstrap)
    results = tools([(main, *at, *arguments) for main, *arguments in commands])
    expect(all(code == 0 for code, _ in results), f"output of the tools: {results}")
    return [text for _, text in results]


def described(context):
    """Runs kafka-log-dirs. Returns the partitions of each log directory that has no error, by broker."""
    [out] = run(context, (LOG_DIRS, "--describe"))
    line = next(line for line in out.splitlines() if line.startswith("{"))
    return {broker["broker"]: {each["logDir"]: {found["partition"] for found in each["partitions"]}
                               for each in broker["logDirs"] if each["error"] is None}
            for broker in json.loads(line)["brokers"]}


def count(held, topic):
    """Returns how many partitions of a topic are in each directory of each broker."""
    return [[sum(name.startswith(f"{topic}-") for name in found) for found in dirs.values()] for dirs in held.values()]


def move(context, targets):
    """Moves the replicas of a partition to these directories, by broker, and makes the first one the leader."""
    plan = context.work / "moves.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [
        {"topic": MOVED, "partition": 0, "replicas": list(targets), "log_dirs": list(targets.values())}]}))
    run(context, (REASSIGN, "--execute", "--reassignment-json-file", plan))
    verify = (REASSIGN, "--verify", "--reassignment-json-file", plan)
    confluent.until(lambda: run(context, verify)[0].count("completed successfully") == len(targets),
                    f"the replicas are not moved to {targets}", 120)


def expect_cordoned(context, path):
    """Expects that broker 1 creates no replicas in a log directory while it is cordoned."""
    alter = (CONFIGS, "--alter", "--entity-type", "brokers", "--entity-name", 1)
    run(context, (*alter, "--add-config", f"cordoned.log.dirs={path}"))
    confluent.create(context, "dirs.cordoned", 2, replicas=3)
    held = described(context)[1]
    expect(not any("cordoned" in name for name in held[str(path)]), f"new replicas in a cordoned directory: {held}")
    expect(sum("cordoned" in name for found in held.values() for name in found) == 2, f"new replicas: {held}")
    run(context, (*alter, "--delete-config", "cordoned.log.dirs"))


@check("cluster: replicas are spread over the log directories, move between them, and survive the failure of one",
       needs=("venv", "jars", "loop"), stage=FRESH, seconds=360, targets=("millrace",), quick=False, long=True)
def several(context):
    cluster = Cluster(context.work, context.target.name, controllers=1, overrides=SETTINGS)
    with LoopDisk(context.work, "ext4", 512) as disk:
        second = {broker: str(disk.path / "data" if broker == 1 else context.work / f"second-{broker}")
                  for broker in cluster.brokers}
        for broker in cluster.brokers.values():
            broker.overrides["log.dirs"] = f"{broker.data},{second[broker.id]}"
        with cluster:
            context.broker = cluster
            confluent.create(context, SPREAD, 4, replicas=3)
            confluent.create(context, MOVED, 1, {"segment.bytes": "1048576"}, replicas=3)
            held = described(context)
            expect(count(held, SPREAD) == [[2, 2]] * 3, f"the replicas are not spread: {held}")
            expect_cordoned(context, cluster.brokers[1].data)
            with Load(context, MOVED, pause=0.5) as load:
                confluent.until(lambda: load.errors or len(load.read) > 1000, "the consumer reads nothing", 60)
                move(context, {broker.id: str(broker.data) for broker in cluster.brokers.values()})
                move(context, second)
                elect_preferred(context)
                held = described(context)
                expect(all(f"{MOVED}-0" in held[broker][path] for broker, path in second.items()),
                       f"output of kafka-log-dirs: {held}")
                # The first broker leads the partition, and its directory fails.
                disk.shut_down()
                lost = held[1][second[1]]

                def wrong():
                    return [f"{topic}-{each.id}: leader {each.leader}, in sync {each.isrs}" for topic, each in partitions(context)
                            if topic in (SPREAD, MOVED)
                            and (each.leader != 1 and 1 not in each.isrs) != (f"{topic}-{each.id}" in lost)]
                confluent.until(lambda: not wrong(), lambda: f"broker 1 has lost {sorted(lost)}, but {wrong()}", 30)
                before = load.sent
                confluent.until(lambda: load.errors or load.sent > before + 1000, "no acknowledgements after the failure", 30)
            expect(not load.errors, f"clients fail: {load.errors}")
            expect(load.read == list(range(load.sent)), f"the group read {len(load.read)} of {load.sent} records")
            confluent.create(context, "dirs.new", 2, replicas=3)
            held = described(context)
            expect(count(held, "dirs.new")[0] == [2], f"new replicas after the failure: {held}")
            # The broker continues with its other directory, and gets the rest back after the disk was repaired.
            cluster.brokers[1].kill()
            disk.unmount()
            disk.mount()
            cluster.brokers[1].start()
            wait_in_sync(context, "the disk is repaired")
        disk.unmount()
    context.note(f"{load.sent} records")
