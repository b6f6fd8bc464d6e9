"""Features: their levels on a single node, and a cluster that has Kafka's defaults."""

import re

import kafka_node
from check import FRESH, check, expect
from client import run, tool, tools
from cluster import Cluster

from target import TEST_SETTINGS

from . import confluent
from .cluster import FEATURES, NEEDS, SETTINGS, partitions, wait_in_sync

TOPIC, GROUP, RECORDS = "queued", "workers", 100
TOPICS = "org.apache.kafka.tools.TopicCommand"
SHARE_CONSUMER = "org.apache.kafka.tools.consumer.ConsoleShareConsumer"
SHARE_GROUPS = "org.apache.kafka.tools.consumer.group.ShareGroupCommand"
SHARE_SETTINGS = {"offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1,
                  "share.coordinator.state.topic.min.isr": 1}


def features(context, *commands):
    return tools([(FEATURES, "--bootstrap-server", context.bootstrap, *command.split()) for command in commands])


def levels(described):
    found = dict(re.findall(r"Feature: (\S+) .*FinalizedVersionLevel: (\S+)", described[1]))
    return [found.get(f"{name}.version") for name in ("metadata", "transaction", "group")]


@check("kafka-features: a single node raises and lowers its features, and keeps them", needs=("jars",), stage=FRESH, seconds=180,
       long=True)
def single_node(context):
    with context.fresh(TEST_SETTINGS) as context.broker:
        before, dry_run, lowered, unsafe = features(
            context, "describe", "downgrade --dry-run --feature transaction.version=0",
            "downgrade --feature transaction.version=1 --feature group.version=0", "downgrade --unsafe --feature metadata.version=29")
        expect(levels(before) == ["4.3-IV0", "2", "1"], f"a new node: {before}")
        expect(dry_run[0] == lowered[0] == 0, f"downgrades: {dry_run} {lowered}")
        expect(unsafe[0] != 0 and "Unsafe metadata downgrade is not supported" in unsafe[1], f"unsafe downgrade: {unsafe}")
        context.broker.kill()
        context.broker.start()
        kept, _, raised = features(context, "describe", "upgrade --feature transaction.version=2 --feature group.version=1", "describe")
        expect([levels(kept), levels(raised)] == [["4.3-IV0", "1", "0"], levels(before)], f"after a restart: {kept} {raised}")


def share_consumer(broker):
    """Runs a member of the share group that does not wait long for records. Returns all of its output."""
    command = kafka_node.java(SHARE_CONSUMER, "--bootstrap-server", broker.bootstrap, "--topic", TOPIC, "--group", GROUP,
                              "--timeout-ms", "15000")
    return "".join(run(command, seconds=120, code=None))


def expect_classic_member_to_fail(context):
    member = confluent.consumer(context, GROUP)
    member.subscribe([TOPIC])
    message = confluent.until(lambda: (found := member.poll(1)) is not None and [found], "a classic member gets no response", 60)[0]
    member.close()
    expect(message.error() and "Inconsistent group protocol" in message.error().str(), f"classic member: {message.error()}")


@check("cluster: with Kafka's default features, an eligible leader replica is elected, and a share group stays intact", needs=NEEDS,
       stage=FRESH, seconds=600, targets=("millrace",), long=True)
def default_cluster(context):
    # The broker of Kafka 4.3 cannot join newer controllers at their default level.
    cluster = context.broker = Cluster(context.work, brokers=2, controllers=1, overrides={**SETTINGS, **SHARE_SETTINGS},
                                       features=["metadata.version=30"])
    kafka, ours = cluster.brokers.values()
    kafka.kind = "kafka"
    with cluster:
        confluent.create(context, TOPIC, config={"min.insync.replicas": "2"}, replicas=2)
        confluent.produce(context, TOPIC, [(0, str(number)) for number in range(RECORDS)])
        wait_in_sync(context, "start")
        ours.stop()
        share_consumer(kafka)

        # The controller elects a replica of __consumer_offsets only if it has caught up.
        ours.start()
        wait_in_sync(context, "restart beside a share group")
        kafka.stop()
        consumed = share_consumer(ours)
        # The tool prints its total after any error. Only the wait for records may have ended it.
        expect(re.search(r"terminating consumer process.*\s+\S+TimeoutException", consumed) and "Unsupported" not in consumed,
               f"the share consumer fails: {consumed}")
        expect_classic_member_to_fail(context)
        kafka.start()
        wait_in_sync(context, "return of Kafka", 90)
        ours.stop()
        described = tool(SHARE_GROUPS, "--bootstrap-server", kafka.bootstrap, "--describe", "--group", GROUP, "--state", seconds=90)
        expect(re.search(rf"{GROUP} .*(Empty|Stable)", described), f"the share group is damaged: {described}")

        kafka.kill()
        ours.start()
        confluent.until(lambda: all(each.leader == ours.id for topic, each in partitions(context) if topic == TOPIC),
                        "the eligible replica is not elected", 90)
        described = tool(TOPICS, "--bootstrap-server", ours.bootstrap, "--describe", "--topic", TOPIC, seconds=90)
        expect(re.search(rf"Isr: {ours.id}\s+Elr: {kafka.id}\s", described), f"kafka-topics: {described}")
        kafka.start()
        wait_in_sync(context, "end", 90)
        [found] = confluent.read_partitions(context, TOPIC, 1)
        expect(len(found) == RECORDS, f"{len(found)} of {RECORDS} records")
