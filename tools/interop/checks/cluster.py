"""Clients of a cluster that keep track of what they write, and the migration of a cluster from Apache Kafka to millrace and back."""

import os
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import target as targets
from check import FRESH, IS_LONG, check, expect
from client import run, tools
from cluster import Cluster
from . import confluent
from .expected_state import ExpectedState
from .files import DUMP
from .idempotent_producers import JavaProducer
from .sigkill import RECONNECT, Producer, Reader, verify, verify_commits

NEEDS = ("venv", "jars")
TOPIC, PARTITIONS, REPLICAS = "replicated", 6, 3
# Short timeouts, so that a dead broker is replaced within seconds.
SESSION_MS = 6000
SETTINGS = {
    "broker.session.timeout.ms": SESSION_MS, "broker.heartbeat.interval.ms": 1000, "replica.lag.time.max.ms": 5000,
    "replica.socket.timeout.ms": 5000,
    "group.initial.rebalance.delay.ms": 0, "offsets.topic.num.partitions": 4, "log.segment.bytes": 1 << 20,
    "auto.leader.rebalance.enable": "false", "millrace.shards": 2, "millrace.shards.shuffle.ms": 300, "millrace.wal.bytes": 16 << 20,
}
# How many failures happen to a cluster. 0 means a short run.
ROUNDS = int(os.environ.get("INTEROP_CLUSTER_ROUNDS", "0"))
ELECT = "org.apache.kafka.tools.LeaderElectionCommand"
FEATURES = "org.apache.kafka.tools.FeatureCommand"


class Load:
    """An idempotent producer of librdkafka and one of Java, and a consumer group, which run while nodes fail."""

    def __init__(self, context, seed, partitions=PARTITIONS):
        self.context, self.expected = context, ExpectedState(partitions)
        confluent.create(context, TOPIC, partitions, replicas=REPLICAS)
        confluent.create(context, "java", PARTITIONS, replicas=REPLICAS)
        # The records must fit on the disk, also on a fast machine and in a long run.
        # Only Java pipelines its requests: librdkafka can duplicate a batch if the leader changes between two, also with Kafka.
        pause = 0.02 if ROUNDS else 0.01 if IS_LONG else 0.05
        self.producer = Producer(context.bootstrap, self.expected, seed, TOPIC, pause=pause, in_flight=1)
        self.reader = Reader(context, self.expected, TOPIC)
        self.java = JavaProducer(context, "java", PARTITIONS, rate=500 if IS_LONG or ROUNDS else 100)
        self.producer.start()
        self.reader.start()
        self.java.wait_for_all_partitions()

    def expect_progress(self, what, seconds=30):
        """Waits for new acknowledgements in every partition. Returns how long that takes."""
        began, before = time.monotonic(), [len(acked) for acked in self.expected.acked]
        confluent.until(lambda: all(len(acked) > count for acked, count in zip(self.expected.acked, before)),
                        f"{what}: no acknowledgements in some partitions for {seconds} s", seconds)
        return time.monotonic() - began

    def shut_down(self, broker):
        """Stops a broker with SIGTERM. Returns the longest wait for acknowledgements in all partitions meanwhile, in seconds."""
        what, waits = f"controlled shutdown of broker {broker.id}", []
        with ThreadPoolExecutor() as pool:
            code = pool.submit(broker.stop)
            while not code.done():
                waits.append(self.expect_progress(what, 60))
        expect(code.result() in (0, 143), f"SIGTERM: broker {broker.id} exited with {code.result()}:\n{broker.log_tail()}")
        return max([*waits, self.expect_progress(what, 60)])

    def finish(self):
        """Stops the clients, and expects that no record is lost, duplicated or reordered."""
        self.producer.finish()
        self.java.finish()
        time.sleep(1)
        self.reader.finish()
        total = verify(self.context, self.expected, TOPIC)
        verify_commits(self.context, self.expected, TOPIC)
        problems = self.expected.problems + self.java.verify()[:10]
        expect(not problems, "; ".join(problems))
        expect(total == sum(self.expected.sent), f"{sum(self.expected.sent)} records were acknowledged, {total} were read")
        expect(len(self.expected.commits) == len(self.expected.sent), f"committed offsets: {self.expected.commits}")
        self.context.note(f"records: {total} of librdkafka, {len(self.java.acked)} of Java")


class Keys(threading.Thread):
    """Writes increasing numbers to the keys of a compacted topic."""

    COUNT = 50

    def __init__(self, context):
        super().__init__(daemon=True)
        from confluent_kafka import Producer as Client
        self.context, self.done, self.number, self.failed = context, threading.Event(), 0, []
        confluent.create(context, "compacted", 1, {
            "cleanup.policy": "compact", "segment.bytes": "1048576", "segment.ms": "2000",
            "min.cleanable.dirty.ratio": "0.01"}, REPLICAS)
        self.client = Client({"bootstrap.servers": context.bootstrap, "enable.idempotence": True, **RECONNECT,
                              "message.timeout.ms": 600_000})

    def run(self):
        while not self.done.is_set():
            self.number += 1
            self.client.produce("compacted", str(self.number), key=str(self.number % self.COUNT), callback=(
                lambda error, _: self.failed.append(str(error)) if error else None))
            self.client.poll(0)
            self.done.wait(0.005 if IS_LONG else 0.02)

    def finish(self):
        """Expects the newest value of each key."""
        self.done.set()
        self.join()
        expect(self.client.flush(60) == 0 and not self.failed, f"compacted topic: {self.failed[:1] or 'records left'}")
        [records] = confluent.read_partitions(self.context, "compacted", 1)
        newest = {int(value) % self.COUNT: int(value) for _, value in records}
        wanted = {number % self.COUNT: number for number in range(self.number - self.COUNT + 1, self.number + 1)}
        expect(newest == wanted, f"compacted topic: the newest values are {newest}, expected {wanted}")
        self.context.note(f"compacted topic: {len(records)} of {self.number} records left")


def partitions(context):
    """Returns the metadata of all partitions."""
    topics = confluent.admin(context).list_topics(timeout=20).topics.values()
    return [(topic.topic, partition) for topic in topics for partition in topic.partitions.values()]


def wait_in_sync(context, what, seconds=40, answers=1):
    """Waits until all replicas are in sync, according to this many answers in turn. Each comes from a random broker, and one that was
    isolated a moment ago may still have old metadata."""
    def lagging():
        return [f"{topic}-{each.id} {each.isrs} of {each.replicas}" for topic, each in partitions(context)
                if sorted(each.isrs) != sorted(each.replicas) or each.leader < 0]
    deadline = time.monotonic() + seconds
    good = 0
    while good < answers:
        found = lagging()
        good = 0 if found else good + 1
        expect(good or time.monotonic() < deadline, f"{what}: not in sync after {seconds} s: {'; '.join(found[:5])}")
        time.sleep(0.3)


def compare_log_dirs(directories: list[Path], *options: str) -> None:
    """Expects that `millrace-tools compare` finds no difference between the replicas of stopped brokers."""
    out, _ = run([targets.Millrace.binary.with_name("millrace-tools"), "compare", *options, *directories], code=None)
    bad = [line for line in out.splitlines() if line.startswith("BAD")]
    expect(not bad and "all good" in out, f"replicas differ: {bad[:3] or out[-500:]}")


def compare_replicas(context, cluster):
    """Expects that all replicas are identical, according to millrace-tools and to kafka-dump-log."""
    directories = [log_dir for broker in cluster.brokers.values() for log_dir in broker.log_dirs]
    compare_log_dirs(directories, "--complete")
    replicas = [files for directory in directories if (files := sorted((directory / f"{TOPIC}-0").glob("*.log")))]
    expect(len(replicas) == len(cluster.brokers), f"{TOPIC}-0 has {len(replicas)} replicas")
    results = tools([(DUMP, "--files", ",".join(map(str, files))) for files in replicas])
    # Replicas may begin a new segment at different offsets.
    dumps = [re.sub(r" position: \d+", "", "\n".join(re.findall("^baseOffset: .*", text, re.M))) for _, text in results]
    expect(dumps[0] and all(dump == dumps[0] for dump in dumps), "kafka-dump-log shows different batches")


def elect_preferred(context, *options):
    """Gives every broker its share of the leaders again. `options` are further arguments of kafka-leader-election."""
    def is_elected():
        [(code, out)] = tools([(ELECT, "--bootstrap-server", context.bootstrap, "--election-type", "preferred", "--all-topic-partitions",
                                *options)])
        # On a busy machine, a replica may have left the in-sync replicas for a moment.
        expect(code == 0 or "PreferredLeaderNotAvailable" in out, f"kafka-leader-election: {out}")
        return code == 0
    confluent.until(is_elected, "preferred leaders stay unavailable", 90)


def crash_in_turn(context, brokers, load):
    """Kills leaders in a cluster with both kinds of brokers, so that they have to match their logs with those of the other kind."""
    for broker in brokers:
        elect_preferred(context)
        broker.kill()
        load.expect_progress(f"SIGKILL of broker {broker.id} ({broker.kind})")
        broker.start()
        wait_in_sync(context, f"restart of broker {broker.id} ({broker.kind})", 90)


def replace_brokers(context, brokers, load, kind):
    """Replaces the brokers one by one. Each new one continues with the configuration and the data of the old one."""
    slowest = 0
    for broker in brokers:
        slowest = max(slowest, load.shut_down(broker))
        broker.kind = kind
        broker.start()
        wait_in_sync(context, f"broker {broker.id} as {kind}")
        if ROUNDS and broker is brokers[0]:
            crash_in_turn(context, brokers[:2], load)
    elect_preferred(context)
    load.expect_progress(f"replaced by {kind}")
    return slowest


@check("cluster: the brokers of a running Apache Kafka cluster are replaced by millrace one by one, and back; clients only "
       "reconnect", needs=NEEDS, stage=FRESH, seconds=900 if ROUNDS else 420, quick=False)
def migration(context):
    cluster = context.broker = Cluster(context.work, "kafka", controllers=1, overrides=SETTINGS | {"millrace.shards": 7})
    brokers = list(cluster.brokers.values())
    # Apache Kafka takes long to start, so the gate begins when only one of its brokers is left.
    left = brokers if IS_LONG or ROUNDS else brokers[:1]
    for broker in brokers[len(left):]:
        broker.kind = context.target.name
    with cluster:
        keys, load = Keys(context), Load(context, 1)
        keys.start()
        load.expect_progress("start")
        for kind, chosen in ((context.target.name, left), ("kafka", brokers if ROUNDS else brokers[:1])):
            slowest = replace_brokers(context, chosen, load, kind)
            context.note(f"to {kind}: at most {slowest:.1f} s without acknowledgements in a partition")
        load.finish()
        keys.finish()
        wait_in_sync(context, "end")
        cluster.stop()
        compare_replicas(context, cluster)
