"""Kafka Streams with `group.protocol=streams`, and `kafka-streams-groups`."""

import signal

from check import FRESH, Context, check, expect

from . import confluent
from .applications import PARTITIONS, WAIT_SECONDS, Numbers, StreamsCounter, streams_protocol
from .commands_cluster import compare, expect_refusal, facts, ours
from .commands_json import expect_equal
from .exactly_once import NEEDS, SETTINGS, Killer

KILLS = 3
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
    return "\n".join(sorted(text.split("\n")))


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
