"""Brokers in racks, and brokers that cannot join a cluster."""

import json
import re
import socket
import struct
import threading

import kafka_node
from check import FRESH, check, expect
from cluster import FIRST_CONTROLLER, BrokerNode, Cluster, random_id
from . import confluent
from .wire import API_VERSIONS, FETCH, uvarint

REGISTRATION_MS = 3000
FETCH_WAIT_MS = 24_000
SELECTOR = {"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}


class OldController(threading.Thread):
    """Listens like a controller whose version is too old: it only knows how to list its APIs, and an early version of Fetch."""

    def __init__(self):
        super().__init__(daemon=True)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"

    def run(self):
        while True:
            connection, _ = self.listener.accept()
            threading.Thread(target=self.serve, args=(connection,), daemon=True).start()

    def serve(self, connection):
        apis = b"".join(struct.pack(">hhhB", key, 0, newest, 0) for key, newest in ((API_VERSIONS, 3), (FETCH, 11)))
        with connection, connection.makefile("rb") as stream:
            while size := stream.read(4):
                request = stream.read(struct.unpack(">i", size)[0])
                body = request[4:8] + struct.pack(">h", 0) + uvarint(3) + apis + struct.pack(">iB", 0, 0)
                connection.sendall(struct.pack(">i", len(body)) + body)


class Candidate(BrokerNode):
    """A broker that tries to join, with its own files whatever its node id is."""

    def __init__(self, cluster, name, node_id, overrides):
        super().__init__(cluster, node_id, kafka_node.free_port(), "millrace")
        self.data, self.log = self.work / name, self.work / f"{name}.log"
        self.file = self.work / f"{name}.properties"
        self.overrides = {"initial.broker.registration.timeout.ms": REGISTRATION_MS, **overrides}

    def expect_refusal(self, *words):
        code = self.wait_for_exit(30)
        errors = re.findall(r"ERROR.*", self.log.read_text(errors="replace"))
        expect(code == 1 and errors and all(word in errors[0] for word in words),
               f"{self.data.name}: exit code {code}, expected an error with {words}:\n{self.log_tail()}")


def candidates(cluster, old_controller):
    """Returns brokers that cannot join, with what their errors have to contain."""
    elsewhere = Candidate(cluster, "other-cluster", 11, {})
    elsewhere.data.mkdir()
    (elsewhere.data / "meta.properties").write_text(
        f"version=1\ncluster.id={random_id()}\nnode.id=11\ndirectory.id={random_id()}\n")
    renumbered = Candidate(cluster, "other-node", 12, {})
    renumbered.data.mkdir()
    (renumbered.data / "meta.properties").write_text(
        f"version=1\ncluster.id={cluster.id}\nnode.id=13\ndirectory.id={random_id()}\n")
    return {
        elsewhere: ("belong to cluster", "controller.quorum.bootstrap.servers", "empty log directories"),
        renumbered: ("belongs to node.id 13", "correct node.id"),
        Candidate(cluster, "id-in-use", 1, {}): ("node.id=1", "stop it", "node.id of its own", "stays refused"),
        Candidate(cluster, "unknown-listener", 14, {"inter.broker.listener.name": "REPLICATION"}):
            ("inter.broker.listener.name", "REPLICATION"),
        Candidate(cluster, "old-controllers", 15, {"controller.quorum.bootstrap.servers": old_controller.address}):
            ("Apache Kafka 3.9 or later",),
    }


def read_in_rack(context):
    """Expects that a consumer reads all records, and fetches them from the follower in its rack (KIP-392). That has to learn the high
    watermark before its fetch times out."""
    from confluent_kafka import TopicPartition
    confluent.create(context, "racks", 1, replicas=3)
    topic = confluent.until(lambda: confluent.admin(context).list_topics(timeout=10).topics.get("racks"), "the new topic is not listed")
    partition = topic.partitions[0]
    follower = next(replica for replica in partition.replicas if replica != partition.leader)
    statistics = {}
    reader = confluent.consumer(context, "racks", **{
        "client.rack": f"rack-{follower}", "statistics.interval.ms": 100, "stats_cb": lambda text: statistics.update(json.loads(text))})
    reader.assign([TopicPartition("racks", 0, 0)])
    found, sent = [], 0

    def fetches_from_follower():
        nonlocal sent
        confluent.produce(context, "racks", [(0, str(number)) for number in range(sent, sent + 100)])
        sent += 100
        found.extend(int(message.value()) for message in confluent.read(reader, 100, FETCH_WAIT_MS * 3 // 4000))
        topic = statistics.get("topics", {}).get("racks", {"partitions": {}})
        return topic["partitions"].get("0", {}).get("broker") == follower

    confluent.until(fetches_from_follower, f"the consumer does not fetch from broker {follower} in its rack", 20)
    fetches_from_follower()
    reader.close()
    expect(found == list(range(sent)), f"{len(found)} of {sent} records were read, or not in order")


def replicate_automatic_topic(context):
    """Expects that a topic gets the number of partitions that only the controllers are configured with, and that all of them are
    replicated, also the one whose leader has no slot for a fetch session."""
    for _ in range(3):
        confluent.produce(context, "automatic", [(partition, "value") for partition in range(3)])
    found = confluent.admin(context).list_topics("automatic", timeout=10).topics["automatic"].partitions.values()
    states = sorted((each.leader, len(each.isrs)) for each in found)
    expect(states == [(1, 3), (2, 3), (3, 3)], f"leaders and their numbers of in-sync replicas: {states}")


@check("cluster: consumers read from the replica in their rack; brokers that cannot join name the cause and the remedy",
       needs=("venv",), stage=FRESH, seconds=150, targets=("millrace",))
def members(context):
    old_controller = OldController()
    old_controller.start()
    cluster = context.broker = Cluster(context.work, controllers=1, overrides=SELECTOR, controller_kind="millrace")
    for broker in cluster.brokers.values():
        broker.overrides["broker.rack"] = f"rack-{broker.id}"
        broker.overrides["replica.fetch.wait.max.ms"] = FETCH_WAIT_MS
    cluster.brokers[1].overrides["max.incremental.fetch.session.cache.slots"] = 0
    cluster.controllers[FIRST_CONTROLLER].overrides["num.partitions"] = 3
    with cluster:
        refused = candidates(cluster, old_controller)
        waiting = Candidate(cluster, "waiting", 16, {"controller.quorum.bootstrap.servers": f"127.0.0.1:{kafka_node.free_port()}"})
        for each in (*refused, waiting):
            each.launch()
        read_in_rack(context)
        replicate_automatic_topic(context)
        for each, words in refused.items():
            each.expect_refusal(*words)
        code = waiting.stop(10)
        expect(code == 0 and "ERROR" not in waiting.log.read_text(),
               f"SIGTERM while the broker waits for controllers: exit code {code}:\n{waiting.log_tail()}")
