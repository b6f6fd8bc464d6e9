"""The same requests and broker failures lead to the same metadata with a controller of Apache Kafka and with one of millrace."""

import functools
import random
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

import kafka_node
import provision
from check import FRESH, IS_LONG, SEED, Context, check, expect
from cluster import Cluster, random_id
from differential import admin_steps, broker_steps
from differential.admin_steps import ELR, Administrator
from differential.broker_steps import BROKER_IDS, SESSION_SECONDS, Brokers, Stalled
from differential.controller_pair import ControllerPair

SETTINGS = {
    "broker.session.timeout.ms": 1000 * SESSION_SECONDS, "broker.heartbeat.interval.ms": 100, "min.insync.replicas": 2,
    "metadata.max.idle.interval.ms": 0, "auto.leader.rebalance.enable": "false", "unclean.leader.election.interval.ms": 1 << 30,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
}
# The levels of `metadata.version` and of eligible leader replicas in each history. The cluster begins with the first.
HISTORIES = [(21, 0), (30, 1), *[(30, 1), (30, 0), (30, 1)] * (8 if IS_LONG else 0)]
HISTORY_STEPS = 300
# Heartbeats come more often on a slow machine.
HEARTBEAT_STEPS = 4
# A crash takes a whole session, so it comes only after this many steps.
CRASH_STEPS = 120
# After these steps, a partition may lack a leader that a periodic election would give it.
DELAY_ELECTIONS = ("configure", "assign_directory", "reassign", "replace_reassignment")
# Each of these must both succeed and fail, or the steps have become trivial.
APIS = ("AlterPartition", "AssignReplicasToDirs", "CreateTopics", "IncrementalAlterConfigs", "AlterPartitionReassignments")


@contextmanager
def controllers(context: Context, cluster_id: str) -> Iterator[ControllerPair]:
    with ExitStack() as stack:
        ports = []
        for kind in ("kafka", "millrace"):
            cluster = Cluster(context.work / kind, brokers=0, controllers=1, overrides=SETTINGS, controller_kind=kind)
            cluster.id, cluster.format_options = cluster_id, ["--release-version", "3.9-IV0"]
            ports += [node.port for node in stack.enter_context(cluster).nodes]
        yield ControllerPair(ports)


def run_history(brokers: Brokers, levels: tuple[int, int], number: int) -> int:
    """Compares the controllers after each step. Returns how often the machine has stalled, after which the history begins anew."""
    pair, administrator = brokers.pair, Administrator(brokers)
    actors = [(brokers, broker_steps.STEPS), (administrator, admin_steps.STEPS)]
    steps, weights = zip(*((functools.partial(step, actor), weight) for actor, table in actors for step, weight in table.items()))
    done, stalls = 0, 0
    while done < HISTORY_STEPS:
        try:
            brokers.reset()
            for name, level in zip(("metadata.version", ELR), levels):
                administrator.set_level(name, level)
            administrator.update_kraft_version()
            brokers.send_heartbeats()
            pair.compare("reset", f"history {number}")
            expect((pair.state["features"]["metadata.version"], pair.state["features"].get(ELR, 0)) == levels, f"no levels {levels}")
            while done < HISTORY_STEPS:
                [step] = brokers.dice.choices(steps, weights)
                if done % CRASH_STEPS == CRASH_STEPS // 2:
                    step = functools.partial(Brokers.crash, brokers)
                elif not pair.state["topics"] and all(map(brokers.is_active, BROKER_IDS)):
                    step = functools.partial(Administrator.create_topic, administrator)
                if step() is False:
                    continue
                if step.func.__name__ in DELAY_ELECTIONS:
                    administrator.elect_overdue()
                if done % HEARTBEAT_STEPS == 0 or brokers.are_heartbeats_due():
                    brokers.send_heartbeats()
                pair.catch_up()
                brokers.check_sessions()
                pair.compare(step.func.__name__, f"MILLRACE_SEED={SEED}, history {number}, step {done}")
                done += 1
        except Stalled:
            stalls += 1
    return stalls


def end_history(brokers: Brokers) -> None:
    """Fences all brokers, so that the partitions have eligible leader replicas, and changes `min.insync.replicas`."""
    for process in brokers.running.values():
        process.wants_fence = True
    with suppress(Stalled):
        brokers.send_heartbeats()
        brokers.pair.compare("fence", "the end")
        Administrator(brokers).clear_eligible_replicas()
        brokers.pair.catch_up()
        brokers.pair.compare("clear_eligible_replicas", "the end")


def same_metadata(context: Context) -> None:
    cluster_id = random_id()
    with controllers(context, cluster_id) as pair:
        brokers = Brokers(pair, random.Random(SEED), cluster_id, kafka_node.free_port())
        stalls = sum(run_history(brokers, levels, number) for number, levels in enumerate(HISTORIES))
        end_history(brokers)
    for api in APIS:
        codes = {code for name, code in pair.outcomes if name == api}
        expect(0 in codes and len(codes) > 1, f"{api} has only had the error codes {codes}")
    context.note(f"{len(HISTORIES) * HISTORY_STEPS} steps, {len(pair.outcomes)} kinds of responses, stalls: {stalls}")
    context.note(f"documented differences: {dict(pair.documented)}")


# Controllers of other versions decide differently.
if provision.CONTROLLER_JARS == provision.JARS:
    check("differential: the same requests and broker failures give the same metadata with both kinds of controllers", needs=("jars",),
          stage=FRESH, targets=("millrace",), seconds=1800 if IS_LONG else 300, quick=False)(same_metadata)
