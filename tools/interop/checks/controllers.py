"""Clusters whose nodes are both brokers and controllers of millrace, without formatting."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import kafka_node
from check import FRESH, Context, check, expect
from client import run
from cluster import random_id, storage_tool

import target as targets

from . import confluent

OPTIONS = {"needs": ("venv",), "stage": FRESH, "targets": ("millrace",), "seconds": 180}
SETTINGS = {**targets.TEST_SETTINGS, "millrace.shards": 1, "millrace.wal.bytes": 16 << 20, "millrace.admin.listener": ""}
IDS = (1, 2, 3)
TOPIC, PARTITIONS = "orders", 3


class Nodes:
    """Three nodes by id. Each is a single node until `combine` gives it the settings of the cluster."""

    def __init__(self, context: Context) -> None:
        self.by_id = {number: targets.Millrace(context.work, f"node-{number}", SETTINGS | {"node.id": number}) for number in IDS}
        self.controllers = {number: f"127.0.0.1:{kafka_node.free_port()}" for number in IDS}

    def combine(self) -> None:
        for number, node in self.by_id.items():
            node.overrides |= {
                "process.roles": "broker,controller", "controller.listener.names": "CONTROLLER",
                "listeners": f"PLAINTEXT://{node.bootstrap},CONTROLLER://{self.controllers[number]}",
                "controller.quorum.bootstrap.servers": ",".join(self.controllers.values()),
                "default.replication.factor": 3, "min.insync.replicas": 2}

    @property
    def bootstrap(self) -> str:
        return ",".join(node.bootstrap for node in self.by_id.values() if node.alive())

    def quorum(self) -> tuple[int, dict[int, str]]:
        """Returns the id of the leader, and the directory id of each voter."""
        running = ",".join(self.controllers[number] for number, node in self.by_id.items() if node.alive())
        out, _ = run([storage_tool(), "metadata-quorum", "--bootstrap-controller", running, "describe", "--replication"], seconds=90)
        rows = [row for row in map(str.split, out.splitlines()[1:]) if row[-1] != "Observer"]
        return next(int(row[0]) for row in rows if row[-1] == "Leader"), {int(row[0]): row[1] for row in rows}

    def wait_for_voters(self, without: str = "") -> tuple[int, dict[int, str]]:
        """Waits until all nodes are voters, and none has the directory id `without`. Returns the quorum."""
        def complete() -> tuple[int, dict[int, str]] | None:
            leader, voters = self.quorum()
            return (leader, voters) if set(voters) == set(IDS) and without not in voters.values() else None
        return confluent.until(complete, lambda: f"the leader and the voters are {self.quorum()}", 60)


@contextmanager
def three_nodes(context: Context) -> Iterator[Nodes]:
    """Directs the clients of a check to three nodes, and kills them at the end."""
    context.broker = nodes = Nodes(context)
    try:
        yield nodes
    finally:
        for node in nodes.by_id.values():
            node.kill()


def write(context: Context, numbers: range) -> None:
    confluent.produce(context, TOPIC, [(number % PARTITIONS, str(number)) for number in numbers], acks="all")


def expect_records(context: Context, count: int) -> None:
    """Expects the numbers below `count`, each once and in order."""
    for partition, records in enumerate(confluent.read_partitions(context, TOPIC, PARTITIONS)):
        found = [int(value) for _, value in records]
        expect(found == list(range(partition, count, PARTITIONS)), f"partition {partition} of {count} records has {found}")


def wait_for_replicas(context: Context, topic: str) -> None:
    """Waits until each partition of a topic has an in-sync replica on every node."""
    client = confluent.admin(context)

    def in_sync() -> list[list[int]]:
        found = client.list_topics(timeout=30).topics.get(topic)
        return [sorted(each.isrs) for each in found.partitions.values()] if found else []
    confluent.until(lambda: in_sync() == [list(IDS)] * PARTITIONS, lambda: f"in-sync replicas of {topic}: {in_sync()}", 60)


@check("controllers: three nodes form a cluster, survive the loss of the active one, and accept only its rightful replacement", **OPTIONS)
def lost_node(context: Context) -> None:
    with three_nodes(context) as nodes:
        nodes.combine()
        for node in nodes.by_id.values():
            node.launch()
        for node in nodes.by_id.values():
            node.wait()
        leader, voters = nodes.wait_for_voters()
        confluent.create(context, TOPIC, PARTITIONS, replicas=3)
        write(context, range(300))

        lost = nodes.by_id[leader]
        lost.kill()
        shutil.rmtree(lost.data)
        write(context, range(300, 600))
        confluent.create(context, "later", replicas=2)
        expect_records(context, 600)

        other_id = random_id()
        lost.overrides["millrace.cluster.id"] = other_id
        lost.launch()
        confluent.until(lambda: not lost.alive(), "a node of another cluster keeps running", 60)
        expect(lost.process.returncode == 1 and f"belongs to cluster {other_id}" in lost.log_tail(),
               f"a node of another cluster exited with {lost.process.returncode}:\n{lost.log_tail()}")
        expect(nodes.quorum()[1] == voters, "a node of another cluster has changed the voters")

        del lost.overrides["millrace.cluster.id"]
        shutil.rmtree(lost.data, ignore_errors=True)
        lost.start()
        _, replaced = nodes.wait_for_voters(without=voters[leader])
        expect(replaced == voters | {leader: replaced[leader]}, f"the voters were {voters}, and are {replaced}")
        expect(f"directory.id={replaced[leader]}" in (lost.data / "meta.properties").read_text(), "the voter is not the new disk")
        wait_for_replicas(context, TOPIC)
        expect_records(context, 600)


@check("controllers: a single node grows into three voters, and keeps its records and committed offsets", **OPTIONS)
def growth(context: Context) -> None:
    from confluent_kafka import TopicPartition
    with three_nodes(context) as nodes:
        first = nodes.by_id[1].start()
        confluent.create(context, TOPIC, PARTITIONS)
        write(context, range(300))
        member = confluent.consumer(context, "billing")
        member.commit(offsets=[TopicPartition(TOPIC, partition, 10 + partition) for partition in range(PARTITIONS)], asynchronous=False)
        member.close()
        expect(first.stop() == 0, f"the single node did not stop cleanly:\n{first.log_tail()}")

        nodes.combine()
        for node in nodes.by_id.values():
            node.start()
        nodes.wait_for_voters()
        write(context, range(300, 600))
        expect_records(context, 600)
        member = confluent.consumer(context, "billing")
        offsets = [each.offset for each in member.committed([TopicPartition(TOPIC, partition) for partition in range(PARTITIONS)], 60)]
        member.close()
        expect(offsets == [10, 11, 12], f"committed offsets: {offsets}")
        confluent.create(context, "replicated", PARTITIONS, replicas=3)
        wait_for_replicas(context, "replicated")
