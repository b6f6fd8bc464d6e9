"""Kafka Streams with `group.protocol=streams`, and `kafka-streams-groups`."""

import re
import signal

from check import FRESH, Context, check, expect
from cluster import Cluster
from differential.probe import exchange

from . import cluster as clusters
from . import confluent, wire
from .applications import PARTITIONS, WAIT_SECONDS, Numbers, StreamsCounter, streams_protocol
from .commands_cluster import compare, expect_refusal, facts, ours
from .commands_json import expect_equal
from .exactly_once import NEEDS, SETTINGS, Killer

KILLS = 3
# The first release of Kafka Streams that sends version 1 of the heartbeat.
NEWER_STREAMS = "4.4.0"
FAST_GROUPS = {f"group.streams.{name}": value for name, value in {
    "heartbeat.interval.ms": 200, "min.heartbeat.interval.ms": 200, "session.timeout.ms": 15_000, "min.session.timeout.ms": 15_000,
    "initial.rebalance.delay.ms": 0, "num.standby.replicas": 1}.items()}
COMMAND = "streams-groups BROKER"
GROUP = f"{COMMAND} --group counter"
CHANGELOG, REPARTITION = "counter-totals-changelog", "counter-totals-repartition"
WITH_MEMBERS = [f"{COMMAND} --list", f"{COMMAND} --list --state", f"{COMMAND} --list --state empty,NotReady", f"{GROUP} --delete",
                *(f"{GROUP} --describe {view} {verbose}" for view in ("--state", "--members") for verbose in ("", "--verbose"))]
WITHOUT_MEMBERS = [f"{GROUP} --describe", f"{COMMAND} --all-groups --describe --state", f"{COMMAND} --group other --delete",
                   f"{GROUP} --reset-offsets --all-input-topics --to-earliest --dry-run",
                   f"{GROUP} --reset-offsets --input-topic numbers:1 --shift-by -2 --dry-run --export"]


def described(context: Context) -> dict:
    return facts(context, f"{GROUP} --describe")["groups"][0]


def wait_for_tasks(context: Context, wanted: list[tuple[int, int]]) -> None:
    """`wanted` has the numbers of active and standby tasks of each member."""
    def found() -> list[tuple[int, ...]]:
        return [tuple(sum(len(it["partitions"]) for it in member["assignment"] if it["role"] == role) for role in ("active", "standby"))
                for member in described(context)["members"]]

    confluent.until(lambda: found() == wanted and described(context)["state"] in ("Stable", "Empty"), lambda: f"tasks: {found()}",
                    WAIT_SECONDS)


def sorted_lines(_: str, text: str) -> str:
    """Also drops the column of the assignor, which Kafka 4.4 has added."""
    return "\n".join(sorted(re.sub(r"\b(ASSIGNOR|sticky) +", "", text).split("\n")))


@check(f"streams groups: two instances of Kafka Streams have the exact result after {KILLS} kills of the broker, and the command "
       "manages their group", needs=NEEDS, stage=FRESH, seconds=500, quick=False)
def application(context: Context) -> None:
    with context.fresh({**SETTINGS, **FAST_GROUPS}) as context.broker:
        killer, counter = Killer(context), StreamsCounter(context, Numbers(context, "numbers"), options=streams_protocol(context))
        counter.wait_for_progress("start")
        second = counter.start_instance("second")
        wait_for_tasks(context, [(PARTITIONS, PARTITIONS // 2)] * 2)
        compare(context, WITH_MEMBERS, sorted_lines)
        for kills in range(KILLS):
            killer.restart_broker()
            counter.wait_for_progress(f"after {kills + 1} kills")
        second.stop(signal.SIGTERM)
        wait_for_tasks(context, [(2 * PARTITIONS, 0)])
        context.note(f"{counter.finish()} records")
        wait_for_tasks(context, [])
        expect_equal([it["lag"] for it in described(context)["offsets"] if it["topic"] == "numbers"], [0] * PARTITIONS)
        compare(context, WITHOUT_MEMBERS, sorted_lines)
        reset = f"{GROUP} --reset-offsets --all-input-topics --to-earliest --execute"
        expect_refusal(context, f"{reset} --delete-internal-topic totals", "no repartition or changelog topic")
        dry_run = ours(context, f"{reset.replace('--execute', '--dry-run')} --delete-internal-topic {CHANGELOG}")
        expect(dry_run.returncode == 1, f"a dry run accepts a topic to delete: {dry_run}")
        expect_equal(facts(context, f"{reset} --delete-internal-topic {CHANGELOG}")["deleted_topics"], [CHANGELOG])
        expect(len(facts(context, f"{GROUP} --delete-offsets --all-input-topics")["partitions"]) == PARTITIONS, "offsets are left")
        expect_equal(facts(context, f"{GROUP} --delete --delete-all-internal-topics"),
                     {"deleted": ["counter"], "deleted_topics": [REPARTITION]})


def wait_for_listing(context: Context, protocol: str, state: str) -> None:
    def found() -> list[tuple[str, str]]:
        with wire.Connection(context.broker.port, WAIT_SECONDS) as connection:
            groups = exchange(connection, "ListGroups", {})["Groups"]
        return [(it["GroupType"], it["GroupState"]) for it in groups if it["GroupId"] == "counter"]

    confluent.until(lambda: found() == [(protocol, state)], lambda: f"the group is {found()}, not {protocol} and {state}", WAIT_SECONDS)


@check("streams groups: Kafka Streams keeps its offsets and its state from the classic protocol to the streams protocol and back",
       needs=NEEDS, stage=FRESH, seconds=500, quick=False, long=True)
def conversion(context: Context) -> None:
    with context.fresh({**SETTINGS, **FAST_GROUPS}) as context.broker:
        # With the classic protocol, an instance stays in the group until its session ends.
        classic = context.work / "classic-protocol.properties"
        classic.write_text("session.timeout.ms=10000\n")
        killer, counter = Killer(context), StreamsCounter(context, Numbers(context, "numbers"), options=[classic])
        counter.wait_for_progress("start")
        for old, new, options in (("classic", "streams", streams_protocol(context)), ("streams", "classic", [classic])):
            counter.client.stop(signal.SIGTERM)
            wait_for_listing(context, old, "Empty")
            counter.options = options
            counter.client = counter.start_instance(counter.client.name, NEWER_STREAMS)
            wait_for_listing(context, new, "Stable")
            killer.restart_broker()
            counter.wait_for_progress(f"with the {new} protocol")
        context.note(f"{counter.finish()} records")


def offsets_partition(context: Context):
    return next(each for topic, each in clusters.partitions(context) if topic == "__consumer_offsets")


def kill_coordinator(context: Context, counter: StreamsCounter, old: int, new: int) -> None:
    """Kills broker `old`, expects that `new` takes over, and starts it again."""
    clusters.wait_in_sync(context, f"before the kill of broker {old}", WAIT_SECONDS)
    context.broker.brokers[old].kill()
    confluent.until(lambda: offsets_partition(context).leader == new, f"broker {new} does not become the coordinator", WAIT_SECONDS)
    counter.wait_for_progress(f"without broker {old}")
    context.broker.brokers[old].start()


@check("streams groups: Kafka Streams has the exact result although coordinators of both kinds are killed in a mixed cluster",
       needs=NEEDS, stage=FRESH, seconds=900, quick=False, long=True)
def mixed_cluster(context: Context) -> None:
    settings = {**SETTINGS, **clusters.SETTINGS, **FAST_GROUPS, "offsets.topic.num.partitions": 1}
    with Cluster(context.work, context.target.name, controllers=1, overrides=settings) as context.broker:
        counter = StreamsCounter(context, Numbers(context, "numbers", clusters.REPLICAS), clusters.REPLICAS, streams_protocol(context))
        counter.wait_for_progress("start")
        ours, theirs, _ = offsets_partition(context).replicas
        successor = context.broker.brokers[theirs]
        successor.stop()
        successor.kind = "kafka"
        successor.start()
        # Each kind rebalances a group that the other one has stored.
        kill_coordinator(context, counter, ours, theirs)
        second = counter.start_instance("second")
        confluent.until(lambda: [bool(it["assignment"]) for it in described(context)["members"]] == [True, True],
                        "the second instance gets no tasks", WAIT_SECONDS)
        kill_coordinator(context, counter, theirs, ours)
        second.stop(signal.SIGKILL)
        wait_for_tasks(context, [(2 * PARTITIONS, 0)])
        context.note(f"{counter.finish()} records")
