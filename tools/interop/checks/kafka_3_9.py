"""Migrations from Apache Kafka 3.9, whose clusters may have come from ZooKeeper."""

import subprocess
from pathlib import Path

import kafka_node
import provision
from check import Context, check, expect
from client import SMALL_JVM, run, tool
from cluster import BrokerNode, Cluster, Controller, Node

from . import confluent
from .hand_over import OPTIONS, SETTINGS, WAIT_SECONDS, format_with_kafka, start, static_quorum, stop, there_and_back
from .migrate_check import expect_findings, migrate
from .replacement import Replacement
from .runbook import OPTIONS as RUNBOOK_OPTIONS
from .runbook import SMALL_TOPICS, combined_nodes
from .topic_policies import change_setting

VERSION = "3.9.1"
MIGRATES = "zookeeper.metadata.migration.enable"
REMEDY = "still migrating from ZooKeeper"


def use_old_kafka(version: str = VERSION) -> Path:
    """Applies to all nodes in the process of this check."""
    BrokerNode.jars = Controller.jars = provision.kafka(version)
    # This binding would ignore the configuration of the log.
    for jar in Controller.jars.glob("slf4j-reload4j-*"):
        jar.unlink(missing_ok=True)
    return Controller.jars


@check("hand-over: a dynamic quorum of Kafka 3.9 moves to millrace and back", seconds=600, long=True, **OPTIONS)
def dynamic_quorum(context: Context) -> None:
    use_old_kafka()
    there_and_back(context)


@check("runbook: three combined nodes of Kafka 3.9 are replaced in place, and back, under Kafka Streams", **RUNBOOK_OPTIONS)
def old_combined_nodes(context: Context) -> None:
    use_old_kafka()
    combined_nodes(context)


def start_zookeeper(context: Context, jars: Path, port: int) -> subprocess.Popen[bytes]:
    file = context.work / "zoo.cfg"
    file.write_text(f"dataDir={context.work}/zookeeper\nclientPortAddress=127.0.0.1\nclientPort={port}\nadmin.enableServer=false\n")
    command = kafka_node.java("org.apache.zookeeper.server.ZooKeeperServerMain", file, options=SMALL_JVM, jars=jars)
    zookeeper = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    kafka_node.wait_for_port(port, zookeeper, WAIT_SECONDS)
    return zookeeper


def expect_refusal(node: Node) -> None:
    """Expects that millrace does not start in the place of a stopped node."""
    node.kind = "millrace"
    node.configure()
    _, log = run(node.command(), seconds=WAIT_SECONDS, code=1)
    expect(REMEDY in log, f"node {node.id}: {log[-2000:]}")
    node.kind = "kafka"


def begin_migration(context: Context, cluster: Cluster, zookeeper: str) -> None:
    """Starts brokers that use ZooKeeper, writes a record, and lets the controllers copy the metadata."""
    brokers, controllers = list(cluster.brokers.values()), list(cluster.controllers.values())
    of_migration = {MIGRATES: "true", "zookeeper.connect": zookeeper, "zookeeper.connection.timeout.ms": 120_000}
    tool("org.apache.zookeeper.ZooKeeperMain", "-server", zookeeper, jars=Controller.jars, seconds=WAIT_SECONDS,
         stdin=f"""create /cluster\ncreate /cluster/id '{{"version":"1","id":"{cluster.id}"}}'\nquit\n""")
    for node in brokers:
        node.overrides = of_migration | {"process.roles": "", "broker.id": node.id}
        node.data.mkdir()
        (node.data / "meta.properties").write_text(f"version=0\nbroker.id={node.id}\ncluster.id={cluster.id}\n")
    start(brokers)
    client = confluent.admin(context)
    confluent.until(lambda: len(client.list_topics(timeout=WAIT_SECONDS).brokers) == len(brokers), "brokers are missing", WAIT_SECONDS)
    settings = {"message.timestamp.difference.max.ms": 10**9, "segment.bytes": 10_000, "retention.ms": -1}
    confluent.create(context, "old", config=settings, replicas=len(brokers))
    confluent.produce(context, "old", [(0, "from ZooKeeper's time")])
    for node in controllers:
        node.overrides = dict(of_migration)
    format_with_kafka(cluster, controllers)
    start(controllers)
    confluent.until(lambda: any("to DUAL_WRITE" in node.log.read_text() for node in controllers), "no migration begins", WAIT_SECONDS)


@check("runbook: a cluster of Kafka 3.9 is refused until it has left ZooKeeper, and then moves to millrace and back", seconds=2400,
       long=True, **OPTIONS)
def from_zookeeper(context: Context) -> None:
    jars, port = use_old_kafka(), kafka_node.free_port()
    cluster = context.broker = Cluster(context.work, "kafka", brokers=2, controllers=1, overrides=SETTINGS | SMALL_TOPICS)
    [controller], brokers = cluster.controllers.values(), list(cluster.brokers.values())
    cluster.overrides |= static_quorum({controller.id: controller.bootstrap}) | {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT", "inter.broker.listener.name": "PLAINTEXT"}
    zookeeper = start_zookeeper(context, jars, port)
    begin_migration(context, cluster, f"127.0.0.1:{port}")
    for node in brokers:
        node.overrides = {}
    with Replacement(context, cluster) as replacement:
        replacement.restart(brokers)
        expect_findings(migrate(cluster.bootstrap, controller.file), "refused", REMEDY)
        for node in (brokers[0], controller):
            stop([node])
            expect_refusal(node)
            node.overrides = {}
            node.start()
            replacement.expect_changes(f"after the refusal of node {node.id}")
        zookeeper.kill()
        expect_findings(migrate(cluster.bootstrap, controller.file), "ready")
        replacement.restart([*brokers, controller], "millrace")
        client = confluent.admin(context)
        expect(change_setting(client, "old", "segment.ms", "86400000") is None, "a setting that Kafka 4 has removed prevents changes")
        replacement.restart([controller, *brokers], "kafka")
    expect(confluent.read_partitions(context, "old", 1) == [[(0, b"from ZooKeeper's time")]], "the first record is lost")
    cluster.kill()
