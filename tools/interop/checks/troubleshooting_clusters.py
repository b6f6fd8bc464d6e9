"""Causes the entries of the troubleshooting page about clusters and controllers, and requires their findings."""

import shutil
import socket
import struct

import object_store
from client import run
from cluster import Cluster, Node, random_id, storage_tool
from loop_disk import LoopDisk

from . import confluent, wire
from .cluster_members import Candidate
from .controllers import METADATA, SHORT_SESSIONS, create_topic, start_with_records, three_nodes, wait_for_replicas, write
from .health_views import expect_agreement, watched
from .release_client import TOPIC_RESOURCE, Client
from .secured import AUTHORIZER
from .tiered_operations import QUICK
from .troubleshooting import TOPIC, Scene, stages
from .wire import Reader, array, string

ADD_PARTITIONS_TO_TXN, END_TXN, WRITE_TXN_MARKERS = 24, 26, 27
TRANSACTIONS = {f"transaction.state.log.{name}": 1 for name in ("num.partitions", "replication.factor", "min.isr")}


def new_cluster(scene: Scene, brokers: int, settings: dict | None = None) -> tuple[Cluster, list[Node]]:
    """Returns a cluster that has not started, and its brokers followed by its controller."""
    cluster = scene.context.broker = Cluster(scene.work, brokers=brokers, controllers=1, overrides=SHORT_SESSIONS | (settings or {}),
                                             controller_kind="millrace")
    return cluster, [watched(node) for node in (*cluster.brokers.values(), *cluster.controllers.values())]


def last_error(response: bytes) -> tuple[int]:
    return struct.unpack(">h", response[-2:])


def transactional_producer(client: Client) -> tuple[int, int]:
    """Returns its id and its epoch."""
    client.succeed(wire.FIND_COORDINATOR, 1, string("txn") + b"\1", lambda data: Reader(data).take("ih")[1:])
    return client.succeed(wire.INIT_PRODUCER_ID, 0, string("txn") + struct.pack(">i", 600_000), lambda data: Reader(data).take("ihqh")[1:])


def commit_transaction(client: Client, producer: tuple[int, int], partitions: int) -> None:
    identity = string("txn") + struct.pack(">qh", *producer)
    topics = array([string(TOPIC) + array([struct.pack(">i", index) for index in range(partitions)])])
    client.succeed(ADD_PARTITIONS_TO_TXN, 0, identity + topics, last_error)
    client.succeed(END_TXN, 0, identity + b"\1", last_error)


@stages("no controller has answered heartbeats", "waiting for the controllers of the cluster",
        "the controllers know neither this broker nor any of its topics", long=True)
def lost_controller(scene: Scene) -> None:
    cluster, (broker, controller) = new_cluster(scene, 1)
    with cluster:
        create_topic(scene.context, TOPIC, 1)
        write(scene.context, range(3))
        controller.kill()
        scene.logs(broker)
        expect_agreement([broker, controller], "no active controller responds")
        broker.kill()
        broker.launch()
        scene.logs(broker)
        shutil.rmtree(controller.data)
        controller.start()
        scene.logs(broker)


@stages("another running broker is registered with", "the node stays refused", "the log directories belong to cluster", long=True)
def brokers_that_do_not_belong(scene: Scene) -> None:
    single = scene.used_broker({"node.id": 2})
    cluster, nodes = new_cluster(scene, 1, {"broker.session.timeout.ms": 9000})
    with cluster:
        duplicate = Candidate(cluster, "duplicate", 1, {})
        scene.refuses(duplicate)
        scene.refuses(duplicate)
        stranger = Candidate(cluster, "stranger", 2, {})
        stranger.data.mkdir()
        shutil.copy(single.data / "meta.properties", stranger.data)
        scene.refuses(stranger)
        expect_agreement(nodes, status="healthy")


@stages("is older than other controllers remember it", "a broker has returned with a disk from before its last run", long=True)
def return_to_a_snapshot(scene: Scene) -> None:
    with three_nodes(scene.context, SHORT_SESSIONS) as cluster:
        first, second, third = nodes = [watched(node) for node in cluster.nodes]
        start_with_records(scene.context, 3)
        first.stop()
        snapshot = shutil.copytree(first.data, scene.work / "snapshot")
        first.start()
        wait_for_replicas(scene.context, TOPIC)
        third.stop()
        expect_agreement(nodes, "stopped or fenced: broker 3", "lag behind: controller 3", "not_checked disks")
        cluster.kill()
        shutil.rmtree(first.data)
        snapshot.rename(first.data)
        first.launch()
        second.launch()
        scene.logs(first)
        third.launch()
        scene.logs(*nodes)
        for node in nodes:
            node.wait()
        expect_agreement(nodes, status="healthy")


@stages("THE LOG DIRECTORIES ARE NEW to the cluster", "this broker had their last in-sync replica", long=True)
def empty_disk(scene: Scene) -> None:
    cluster, (broker, controller) = new_cluster(scene, 1)
    cluster.features = ["eligible.leader.replicas.version=0"]
    with cluster:
        create_topic(scene.context, TOPIC, 1)
        write(scene.context, range(3))
        with Client(broker) as client:
            client.commit("readers", TOPIC, 0, 1)
        broker.stop()
        shutil.rmtree(broker.data)
        broker.start()
        scene.logs(broker)
        scene.logs(broker)
        expect_agreement([broker, controller], f"partitions are offline: {TOPIC}-0", "; __consumer_offsets-0")


@stages("writes to a log directory do not complete", needs=("loop",), long=True)
def hanging_broker_and_disk(scene: Scene) -> None:
    cluster, nodes = new_cluster(scene, 2)
    first, second, controller = nodes
    with LoopDisk(scene.work, "ext4", 256) as disk:
        second.data = disk.path / "data"
        with cluster:
            create_topic(scene.context, TOPIC, 2)
            second.freeze()
            expect_agreement([first, controller], "stopped or fenced: broker 2")
            second.resume()
            expect_agreement(nodes, status="healthy")
            disk.freeze()
            try:
                write(scene.context, range(30))
                scene.logs(second)
                expect_agreement(nodes, f"under-replicated: {TOPIC}-", "do not complete: broker 2")
            finally:
                disk.thaw()


@stages("cannot fetch from a leader", "followers lag behind", "a request to another broker failed", long=True)
def wrong_advertised_address(scene: Scene) -> None:
    cluster, nodes = new_cluster(scene, 2, TRANSACTIONS | {"replica.lag.time.max.ms": 2000, "broker.session.timeout.ms": 30_000})
    first, second, _ = nodes
    with cluster, socket.socket() as closed, Client(first) as client:
        second.stop()
        producer = transactional_producer(client)
        closed.bind((second.host, 0))
        second.overrides["advertised.listeners"] = f"PLAINTEXT://{second.host}:{closed.getsockname()[1]}"
        second.start()
        client.succeed(wire.CREATE_TOPICS, 4, wire.create_topic(TOPIC, 2, 2), lambda data: [wire.created(data)])
        scene.logs(first)
        scene.logs(second)
        commit_transaction(client, producer, 2)
        scene.logs(first)
        # Prometheus reaches the broker at another address.
        expect_agreement(nodes, "unreachable: broker 2", f"under-replicated: {TOPIC}-", has_alerts=False)


@stages("THE BROKER SERVES NO CLIENTS", "the controller has fenced this broker", long=True)
def acls_without_an_authorizer(scene: Scene) -> None:
    cluster, nodes = new_cluster(scene, 2)
    first, second, controller = nodes
    for node in (first, controller):
        node.overrides |= AUTHORIZER | {"super.users": "User:ANONYMOUS"}
    with cluster:
        run([storage_tool(), "acls", "--bootstrap-controller", controller.bootstrap, "--add", "--allow-principal", "User:alice",
             "--operation", "Read", "--topic", TOPIC])
        scene.logs(second)
        scene.logs(second)
        expect_agreement(nodes, "stopped or fenced: broker 2")


@stages("A TOPIC IS OFFLINE on this broker", long=True)
def tiered_topic_without_a_store(scene: Scene) -> None:
    cluster, nodes = new_cluster(scene, 2, QUICK)
    first, second, controller = nodes
    for node in (first, controller):
        node.overrides |= object_store.directory(scene.work / "store")
    with cluster, Client(first) as client:
        create_topic(scene.context, TOPIC, 2)
        write(scene.context, range(3))
        confluent.until(lambda: client.alter(TOPIC_RESOURCE, TOPIC, "remote.storage.enable", "true") == 0, "the topic cannot be tiered")
        scene.logs(second)
        expect_agreement(nodes, "some brokers have no store", f"under-replicated: {TOPIC}-0")


@stages("a partition refused a transaction marker")
def transaction_aborted_by_hand(scene: Scene) -> None:
    with scene.broker(TRANSACTIONS) as broker, Client(broker) as client:
        client.create(TOPIC)
        producer, epoch = transactional_producer(client)
        topics = b"\2" + wire.compact(TOPIC) + struct.pack(">bib", 2, 0, 0)
        markers = b"\2" + struct.pack(">qh?", producer, epoch + 5, False) + topics + struct.pack(">ibb", 0, 0, 0)
        client.succeed(WRITE_TXN_MARKERS, 1, markers, lambda data: last_error(data[:-4]), flexible=True)
        commit_transaction(client, (producer, epoch), 1)
        scene.logs(broker)


@stages("a cluster begins when all of its controllers run", "the quorum of the controllers has no leader", "cannot reach the controller at", long=True)
def missing_voters(scene: Scene) -> None:
    with three_nodes(scene.context) as cluster:
        first = cluster.nodes[0]
        first.launch()
        scene.logs(first)
        first.kill()
        cluster.start()
        cluster.kill()
        first.launch()
        scene.logs(first)
        scene.logs(first)


@stages("this controller belongs to cluster", "Start the other controllers. When they have a leader", "this node is no voter", long=True)
def controllers_without_their_metadata(scene: Scene) -> None:
    with three_nodes(scene.context) as cluster:
        first, _, third = cluster.nodes
        start_with_records(scene.context, 3)
        third.kill()
        shutil.rmtree(third.data)
        third.overrides["millrace.cluster.id"] = random_id()
        scene.refuses(third)
        del third.overrides["millrace.cluster.id"]
        cluster.kill()
        state = first.data / METADATA / "millrace-quorum"
        state.write_bytes(bytes(state.stat().st_size))
        scene.refuses(first)
        for node in cluster.nodes:
            shutil.rmtree(node.data / METADATA, ignore_errors=True)
            node.launch()
        scene.logs(*cluster.nodes)


@stages("cannot create a topic on demand", "cannot change the offsets of a share group", long=True)
def too_few_brokers_for_a_queue(scene: Scene) -> None:
    cluster, (broker, _) = new_cluster(scene, 1, {"share.coordinator.state.topic.replication.factor": 3, "offsets.topic.replication.factor": 1})
    with cluster:
        create_topic(scene.context, TOPIC, 1)
        with scene.running("console-share-consumer", "--topic", TOPIC, "--group", "workers"):
            scene.logs(broker)
            scene.logs(broker)
