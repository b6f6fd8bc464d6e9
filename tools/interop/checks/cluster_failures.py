"""Failures of a cluster under load: processes, disks and links.

They happen in random order. `INTEROP_CLUSTER_ROUNDS` sets their number. By default, four kinds happen once, and with `--long` all.
"""

import json
import random
import shutil
import time

from check import FRESH, IS_LONG, SEED, Failed, check, expect
from client import tools
from cluster import Cluster
from loop_disk import LoopDisk
from network import Network

from . import confluent
from .cluster import (
    NEEDS,
    ROUNDS,
    SESSION_MS,
    SETTINGS,
    TOPIC,
    Load,
    compare_replicas,
    elect_preferred,
    partitions,
    wait_in_sync,
)

REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
# Longer than the session of a broker, so that others take over.
HANG_SECONDS = 20 if ROUNDS else SESSION_MS / 1000 + 1
# The longest that a link stays cut if no session has to expire.
EXTRA_SECONDS = HANG_SECONDS if ROUNDS else 2
# A broker that has lost its disk copies everything that was written since the start.
RECOVERY_SECONDS = 300 if ROUNDS else 150


class Failures:
    """All kinds of failures. Each method returns when clients make progress, and leaves a cluster that can recover by itself."""

    def __init__(self, context, cluster, load, disk, rng):
        self.context, self.cluster, self.load, self.disk, self.rng = context, cluster, load, disk, rng
        self.began, self.happened = time.monotonic(), set()

    def log(self, text):
        """Writes to the history of this run, which helps to understand a failure."""
        with open(self.context.work / "history.log", "a") as file:
            file.write(f"{time.strftime('%H:%M:%S')} {time.monotonic() - self.began:7.1f} {text}\n")

    def leader(self):
        """Returns the broker that leads a random partition."""
        found = {each.id: each.leader for topic, each in partitions(self.context) if topic == TOPIC}
        return self.cluster.brokers[found[self.rng.randrange(len(found))]]

    def expect_progress(self, what):
        self.log(what)
        seconds = self.load.expect_progress(what, 60)
        self.log(f"  progress after {seconds:.1f} s")

    def kill_broker(self):
        broker = self.leader()
        broker.kill()
        self.expect_progress(f"SIGKILL of broker {broker.id}")
        broker.start()

    def lose_disk(self):
        """Replaces a broker by a new one with the same id and an empty data directory."""
        broker = self.leader()
        broker.kill()
        shutil.rmtree(broker.data)
        self.expect_progress(f"loss of the disk of broker {broker.id}")
        broker.start()

    def fill_disk(self):
        """Leaves no space for another segment, until the writes of broker 1 fail and others have taken over."""
        with self.disk.filled():
            self.log("the disk of broker 1 is full")
            confluent.until(lambda: all(1 not in each.isrs for topic, each in partitions(self.context) if topic == TOPIC),
                            "broker 1 stays in sync although its disk is full", 120)
            self.expect_progress("others lead the partitions of broker 1")

    def freeze_broker(self):
        broker = self.leader()
        broker.freeze()
        self.log(f"broker {broker.id} hangs")
        time.sleep(HANG_SECONDS)
        self.expect_progress(f"broker {broker.id} hangs for {HANG_SECONDS} s")
        broker.resume()

    def restart_broker(self):
        broker = self.leader()
        self.context.note(f"controlled shutdown: {self.load.shut_down(broker):.1f} s without acknowledgements")
        broker.start()

    def kill_controller(self):
        controller = self.cluster.active_controller()
        controller.kill()
        self.log(f"SIGKILL of the active controller {controller.id}")
        # Only the new controller can replace the leaders on this broker.
        self.kill_broker()
        controller.start()

    def cut(self, node, others):
        """Cuts the links between a node and others: what it sends, what it receives, or both."""
        is_deaf, is_mute = self.rng.choice(((True, False), (False, True), (True, True)))
        for other in others:
            if is_mute:
                self.cluster.network.cut(node, other)
            if is_deaf:
                self.cluster.network.cut(other, node)
        return {(True, False): "nothing arrives", (False, True): "nothing is sent"}.get((is_deaf, is_mute), "cut")

    def cut_between_brokers(self):
        one, other = self.rng.sample(list(self.cluster.brokers.values()), 2)
        how = self.cut(one.host, [other.host])
        self.expect_progress(f"link from broker {one.id} to broker {other.id}: {how}")
        time.sleep(self.rng.uniform(0, EXTRA_SECONDS))
        self.cluster.network.mend()

    def cut_from_controller(self):
        broker, controller = self.leader(), self.cluster.active_controller()
        how = self.cut(broker.host, [controller.host])
        self.log(f"link from broker {broker.id} to the active controller {controller.id}: {how}")
        time.sleep(HANG_SECONDS)
        self.expect_progress("the broker is without a controller")
        self.cluster.network.mend()

    def isolate_broker(self):
        """Cuts a leader off from all other nodes. Clients still reach it, and must not be told that their records are safe."""
        broker = self.leader()
        how = self.cut(broker.host, [node.host for node in self.cluster.nodes if node != broker])
        self.log(f"links from broker {broker.id} to all nodes: {how}")
        time.sleep(HANG_SECONDS)
        self.expect_progress("the broker is isolated")
        self.cluster.network.mend()

    def isolate_controller(self):
        """Cuts the active controller off, so that the others elect a new one."""
        controller = self.cluster.active_controller()
        how = self.cut(controller.host, [node.host for node in self.cluster.nodes if node != controller])
        self.log(f"links from the active controller {controller.id} to all nodes: {how}")
        self.kill_broker()
        self.cluster.network.mend()

    def cut_from_clients(self):
        """Without a failure that controllers can notice, clients have to wait."""
        broker = self.leader()
        how = self.cut(broker.host, [self.cluster.network.CLIENTS])
        self.log(f"links from broker {broker.id} to the clients: {how}")
        time.sleep(self.rng.uniform(1, EXTRA_SECONDS))
        self.cluster.network.mend()
        self.expect_progress("the clients reach the broker again")

    def move_partitions(self):
        """Moves leadership and replicas with Kafka's tools."""
        moved = {each.id: each.replicas for topic, each in partitions(self.context) if topic == "moved"}
        if not moved:
            confluent.create(self.context, "moved", 2, replicas=2)
            confluent.produce(self.context, "moved", [(n % 2, b"%d" % n * 100) for n in range(5000)])
            moved = {each.id: each.replicas for topic, each in partitions(self.context) if topic == "moved"}
        ids = sorted(self.cluster.brokers)
        # Each partition leaves one broker and gets the one that it is not on.
        targets_of = {each: [(set(ids) - set(replicas)).pop(), replicas[0]] for each, replicas in moved.items()}
        plan = self.context.work / "reassignment.json"
        rows = [{"topic": "moved", "partition": each, "replicas": replicas} for each, replicas in targets_of.items()]
        # A new order of the replicas makes another one the preferred leader.
        rows += [{"topic": TOPIC, "partition": each.id, "replicas": each.replicas[1:] + each.replicas[:1]}
                 for topic, each in partitions(self.context) if topic == TOPIC]
        plan.write_text(json.dumps({"version": 1, "partitions": rows}))
        at = ("--bootstrap-server", self.context.bootstrap)
        results = tools([(REASSIGN, *at, "--reassignment-json-file", plan, "--execute")])
        confluent.until(lambda: all(sorted(each.replicas) == sorted(targets_of[each.id]) for topic, each in partitions(self.context)
                                    if topic == "moved"), f"the reassignment is not complete: {results}", 60)
        wait_in_sync(self.context, "reassignment")
        elect_preferred(self.context)
        results += tools([(REASSIGN, *at, "--reassignment-json-file", plan, "--verify")])
        expect(all(code == 0 for code, _ in results), f"output of the tools: {results}")
        self.expect_progress("moved leaders")

    def happen(self, number, failure):
        """Lets one failure happen, and waits until the cluster has recovered."""
        name = failure.__name__.replace("_", " ")
        self.log(f"{number}: {name}")
        try:
            failure()
            wait_in_sync(self.context, "afterwards", RECOVERY_SECONDS, answers=10)
        except Failed as error:
            raise Failed(f"failure {number}, {name}: {error}") from None
        self.happened.add(failure)

    def kinds(self):
        if not IS_LONG and not ROUNDS:
            # One for processes, disks, links and administration each.
            return [self.kill_controller, self.lose_disk, self.isolate_broker, self.move_partitions]
        return [self.kill_broker, self.lose_disk, self.fill_disk, self.freeze_broker, self.restart_broker, self.kill_controller,
                self.cut_between_brokers, self.cut_from_controller, self.isolate_broker, self.isolate_controller,
                self.cut_from_clients, self.move_partitions]

    def run(self, count):
        """Lets this many failures happen, but at least one of each kind. Each kind happens once before any is repeated."""
        kinds = self.kinds()
        plan, count = [], max(count, len(kinds))
        while len(plan) < count:
            plan += self.rng.sample(kinds, len(kinds))
        for number, failure in enumerate(plan[:count], 1):
            self.happen(number, failure)
        expect(self.happened == set(kinds), f"failures that did not happen: {[kind.__name__ for kind in set(kinds) - self.happened]}")


def fail_and_compare(context, cluster, disk, seed):
    """Lets failures happen under load, and then verifies the records and compares the replicas."""
    load = Load(context, seed)
    load.expect_progress("start")
    Failures(context, cluster, load, disk, random.Random(seed)).run(ROUNDS)
    load.finish()
    wait_in_sync(context, "end")
    codes = cluster.stop()
    expect(set(codes.values()) <= {0, 143}, f"exit codes: {codes}")
    compare_replicas(context, cluster)


OPTIONS = {"needs": (*NEEDS, "loop", "network"), "stage": FRESH, "seconds": 600 + 60 * ROUNDS, "quick": False}


@check("cluster: nodes, disks and links fail under load; no acknowledged record is lost, and all replicas are identical", **OPTIONS)
def own_controllers(context):
    failures(context, context.target.name)


@check("cluster: with the controllers of Apache Kafka, nodes, disks and links fail under load", targets=("millrace",), long=True, **OPTIONS)
def controllers_of_kafka(context):
    failures(context, "kafka")


def failures(context, controller_kind):
    cluster = context.broker = Cluster(context.work, context.target.name, overrides=SETTINGS, network=Network(),
                                       controller_kind=controller_kind)
    with LoopDisk(context.work, "ext4", 1024 + 25 * ROUNDS) as disk:
        cluster.brokers[1].data = disk.path / "data"
        # No machine loses power here, so the weaker guarantee must not lose records either.
        cluster.brokers[3].overrides["millrace.durability"] = "written"
        try:
            with cluster:
                fail_and_compare(context, cluster, disk, SEED)
        except BaseException:
            shutil.copytree(cluster.brokers[1].data, context.work / "broker-1")
            raise
