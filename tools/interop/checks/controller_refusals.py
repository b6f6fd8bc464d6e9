"""Bad input for the controllers of millrace, and what a cluster does without a majority or without free space."""

import shutil
import struct
from pathlib import Path

from check import Context, check, expect
from cluster import Cluster, CombinedCluster, CombinedNode
from loop_disk import LoopDisk

from target import LISTENING

from . import confluent, wire
from .controllers import (
    METADATA,
    OPTIONS,
    PARTITIONS,
    SETTINGS,
    SHORT_SESSIONS,
    TOPIC,
    create_topic,
    elections,
    expect_records,
    expect_refusal,
    output,
    start_with_records,
    three_nodes,
    voters,
    wait_for_line,
    wait_for_replicas,
    wait_for_voters,
    write,
)
from .releases import contents

REQUEST_TIMED_OUT, POLICY_VIOLATION = 7, 44
# A busy machine then causes no election.
PATIENT = {**SETTINGS, "controller.quorum.fetch.timeout.ms": 20_000}


def expect_no_cluster(cluster: CombinedCluster, reason: str) -> None:
    """Starts all nodes, which have to wait and say why."""
    for node in cluster.nodes:
        node.launch()
    wait_for_line(cluster.brokers[1], reason)
    for node in cluster.nodes:
        expect(node.alive() and LISTENING not in output(node) and "founding" not in output(node), f"node {node.id}:\n{node.log_tail()}")
    expect(set(cluster.stop().values()) == {0}, "SIGTERM does not end the wait cleanly")


@check("controllers: no cluster begins while their lists disagree, or with partitions that no metadata log describes", **OPTIONS)
def no_second_cluster(context: Context) -> None:
    with three_nodes(context) as cluster:
        _, second, third = cluster.nodes
        third.overrides["controller.quorum.bootstrap.servers"] = f"{second.controller_address},{third.controller_address}"
        expect_no_cluster(cluster, "give all of them the same list")
        expect(not list(context.work.glob("*/meta.properties")), "a node has got an identity")
        third.overrides.clear()
        start_with_records(context, 300)
        cluster.kill()
        for node in cluster.nodes:
            (node.data / METADATA).rename(context.work / f"log-{node.id}")
        cluster.overrides["controller.quorum.voters"] = ",".join(f"{node.id}@{node.controller_address}" for node in cluster.nodes)
        expect_no_cluster(cluster, f"restore {METADATA}")
        for node in cluster.nodes:
            shutil.rmtree(node.data / METADATA, ignore_errors=True)
            (context.work / f"log-{node.id}").rename(node.data / METADATA)
        wait_for_voters(cluster.start())


def expect_file_refused(node: CombinedNode, file: Path, content: bytes | None, *words: str) -> None:
    """Starts a stopped node with another content of a file, or without it. The node may change nothing."""
    original = file.read_bytes()
    if content is None:
        file.unlink()
    else:
        file.write_bytes(content)
    before = contents(node.data)
    expect_refusal(node, *words)
    expect(contents(node.data) == before, f"the node has changed its files, although it refuses {file.name}")
    file.write_bytes(original)


def in_next_version(state: bytes) -> bytes:
    """The first copy in `millrace-quorum` has a checksum, the size of the state, a version and the state."""
    size, version = struct.unpack_from(">Ih", state, 4)
    checked = struct.pack(">Ih", size, version + 1) + state[10:10 + size]
    return struct.pack(">I", wire.crc32c(checked)) + checked + state[10 + size:]


@check("controllers: a duplicate node id, a damaged log and one of a newer release are refused; a missing log is copied", **OPTIONS)
def bad_nodes(context: Context) -> None:
    with three_nodes(context) as cluster:
        before = start_with_records(context, 300)
        for original in cluster.nodes:
            second = CombinedNode(cluster, original.id)
            second.data = context.work / f"second-{second.id}"
            second.log, second.file = second.data.with_suffix(".log"), second.data.with_suffix(".properties")
            expect_refusal(second, f"node.id={second.id}", "give each node an id")
            expect(not (second.data / "meta.properties").exists(), f"the second node {second.id} has got an identity")
        expect(voters(cluster) == before, "a node with a duplicate id has changed the voters")

        node = cluster.active_controller()
        expect(node.stop() == 0, f"SIGTERM:\n{node.log_tail()}")
        segment, state = max((node.data / METADATA).glob("*.log")), node.data / METADATA / "millrace-quorum"
        flipped = bytearray(segment.read_bytes())
        flipped[70] ^= 1
        for file, content in ((segment, flipped), (segment, None), (state, bytes(state.stat().st_size))):
            expect_file_refused(node, file, content, "cannot be used", "move this directory", "recover-quorum")
        expect_file_refused(node, state, in_next_version(state.read_bytes()), "a newer release", "use that release")

        shutil.rmtree(node.data / METADATA)
        node.start()
        # It has forgotten its promises, so it may vote only after it was added again.
        wait_for_line(cluster.active_controller(), "adding a voter")
        wait_for_voters(cluster)
        wait_for_replicas(context, TOPIC)
        expect_records(context, 300)


def create_at(port: int, topic: str, partitions: int = 1) -> int:
    """Sends CreateTopics to a broker or a controller. Returns the error code."""
    with wire.Connection(port, 120) as connection:
        return wire.created(connection.call(wire.CREATE_TOPICS, 4, wire.create_topic(topic, partitions)))


@check("controllers: huge requests and a full data disk cause no election", **OPTIONS | {"needs": ("venv", "loop")})
def no_election(context: Context) -> None:
    from confluent_kafka import Producer
    with LoopDisk(context.work, "ext4", 256) as disk, three_nodes(context, PATIENT) as cluster:
        for node in cluster.nodes:
            node.data = disk.path / node.data.name
        start_with_records(context, 300)
        active, before = cluster.active_controller(), elections(cluster)
        with wire.Connection(active.controller_port) as connection:
            connection.send(struct.pack(">i", 2**31 - 1) + wire.request(wire.CREATE_TOPICS, 4)[4:])
            expect(connection.outcome(60) == "closed", "the controller waits for a request of 2 GiB")
        for port in (active.controller_port, active.port):
            error = create_at(port, "huge", 2**31 - 1)
            expect(error == POLICY_VIOLATION, f"a topic with 2**31 - 1 partitions: error {error}")

        create_topic(context, "bulk")
        producer = Producer({"bootstrap.servers": context.bootstrap, "acks": 1, "message.timeout.ms": 2000, "log_level": 0})

        def is_full() -> bool:
            for number in range(30):
                producer.produce("bulk", bytes(100_000), partition=number % PARTITIONS)
            producer.poll(0)
            return "disk full" in output(active)
        with disk.filled():
            confluent.until(is_full, "the broker of the active controller does not run out of space", 90)
            producer.purge()
            # The records of this change need the space that the log has reserved.
            body = wire.array([wire.string("bulk")]) + struct.pack(">i", 60_000)
            with wire.Connection(active.controller_port, 120) as connection:
                error = wire.deleted_topic(connection.call(wire.DELETE_TOPICS, 1, body))
            expect(error == 0, f"deleting a topic on the full disk: error {error}")
        expect(all(node.alive() for node in cluster.nodes), "a node has stopped")
        expect(elections(cluster) == before, "there was an election")


@check("controllers: without a majority, brokers serve their partitions, and changes time out", **OPTIONS)
def no_majority(context: Context) -> None:
    cluster = context.broker = Cluster(context.work, brokers=2, overrides=SHORT_SESSIONS | {"min.insync.replicas": 2},
                                       controller_kind="millrace")
    impatient = cluster.brokers[1]
    impatient.overrides["request.timeout.ms"] = 3000
    with cluster:
        create_topic(context, TOPIC, replicas=2)
        write(context, range(300))
        lost = [node for node in cluster.controllers.values() if node is not cluster.active_controller()]
        for node in lost:
            node.kill()
        error = create_at(impatient.port, "refused")
        expect(error == REQUEST_TIMED_OUT, f"a new topic: error {error}")
        wait_for_line(impatient, "no controller has answered heartbeats")
        # As with Kafka, a broker may need the controllers to assign a producer id.
        write(context, range(300, 600), **{"enable.idempotence": False, "max.in.flight": 1})
        expect_records(context, 600)
        lost[0].start()
        expect(create_at(cluster.brokers[2].port, "later") == 0, "no topic can be created although a majority runs again")
