"""`share-groups` and `console-share-consumer` of millrace-tools print the same as Kafka's tools, and `health` reports a backlog."""

import subprocess

from check import FRESH, Context, check, expect

import target as targets

from . import confluent
from .commands_cluster import arguments, compare, expect_refusal, facts, ours
from .commands_compared import LONG, program
from .commands_json import expect_equal

SETTINGS = {**targets.TEST_SETTINGS, "share.coordinator.state.topic.num.partitions": "2",
            "share.coordinator.state.topic.replication.factor": "1", "share.coordinator.state.topic.min.isr": "1",
            "group.share.min.heartbeat.interval.ms": "200", "group.share.heartbeat.interval.ms": "200",
            "group.share.assignment.interval.ms": "0"}
COMMAND = "share-groups BROKER"
GROUP, ACTIVE = f"{COMMAND} --group workers", f"{COMMAND} --group active"
READ = "console-share-consumer BROKER --topic jobs --timeout-ms 60000 --command-property fetch.max.wait.ms=50"
RESET = f"{GROUP} --reset-offsets --topic jobs"
# Removes its group, so that it can run again. The group `active` has a member.
SCRIPT = f"""
{RESET} --to-earliest
{RESET} --to-earliest --execute
{GROUP} --describe
{READ} --group workers --max-messages 3 --formatter-property print.offset=true --formatter-property print.delivery=true
{READ} --release --reject
{READ} --command-property auto.offset.reset=earliest
{GROUP} --describe --members
{GROUP} --reset-offsets --all-topics --to-latest --execute
{GROUP} --describe --offsets --verbose
{RESET}:0 --to-datetime 2020-01-01T00:00:00.000 --dry-run
{COMMAND} --list --state empty
{COMMAND} --list --state Assigning
{COMMAND} --all-groups --describe --state
{COMMAND} --group none --describe
{ACTIVE} --describe --members
{ACTIVE} --describe --members --verbose
{ACTIVE} --describe --state --verbose
{ACTIVE} --reset-offsets --all-topics --to-latest --execute
{ACTIVE} --delete-offsets --topic idle
{ACTIVE} --delete
{GROUP} --delete-offsets --topic jobs --topic none
{GROUP} --describe
{GROUP} --group none --delete
{COMMAND} --list
groups BROKER --list --share
consumer-groups BROKER --list
""".strip().splitlines()


def as_in_newest_kafka(_: str, text: str) -> str:
    """The tools are those of 4.3. In 4.4, --delete names another exception for a missing group."""
    return text.replace("java.lang.IllegalArgumentException", "org.apache.kafka.common.errors.GroupIdNotFoundException")


def compare_with_member(context: Context) -> None:
    def is_assigned() -> bool:
        groups = facts(context, f"{COMMAND} --all-groups --describe --members")["groups"]
        return any(len(member["assignment"]) == 2 for group in groups for member in group["members"])

    line = arguments(context, "console-share-consumer BROKER --topic idle --group active --timeout-ms 600000")
    with subprocess.Popen([program(), *line], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as member:
        try:
            confluent.until(is_assigned, "the member has no partitions", 60)
            compare(context, SCRIPT, as_in_newest_kafka)
        finally:
            member.terminate()
    expect_equal(member.returncode, 143)
    expect_equal(facts(context, f"{ACTIVE} --delete"), {"deleted": ["active"]})


def acknowledge_in_each_way(context: Context) -> None:
    def read(flags: str, code: int = 0) -> tuple:
        found = facts(context, f"{READ} --group workers --max-messages 1 {flags}", code)
        return found.get("value"), found.get("delivery_count")

    def backlog() -> list[int]:
        return [it["lag"] for it in facts(context, f"{GROUP} --describe")["groups"][0]["offsets"]]

    expect_refusal(context, f"{READ} --command-property max.poll.records=0", "at least 1")
    expect(facts(context, f"{RESET} --to-offset 0 --execute")["executed"], "the offsets were not reset")
    one = "--command-property share.acquire.mode=record_limit --command-property max.poll.records=1"
    expect_equal([read(f"{one} --release"), read(f"{one} --reject")], [("a", 1), ("a", 2)])
    health = ours(context, "health BROKER --max-lag 1 --output json").stdout
    expect("workers (lag 2, no members)" in health, health)
    # Neither a record that cannot be printed nor one after the limit is lost.
    read(f"--value-deserializer {LONG}", code=1)
    expect_equal((read("--command-property share.acknowledgement.mode=implicit")[0], backlog()), ("b", [1]))
    done = ours(context, f"{READ} --group workers --max-messages 1 --value-deserializer {LONG} --reject-message-on-error")
    expect_equal((done.returncode, backlog()), (0, [0]))


@check("share commands: output and exit codes are those of Kafka's tools, and only printed records are acknowledged", stage=FRESH,
       needs=("jars", "venv"), seconds=180)
def share_commands(context: Context) -> None:
    with context.fresh(SETTINGS) as context.broker:
        confluent.create(context, "jobs")
        confluent.create(context, "idle", 2)
        confluent.produce(context, "jobs", [(0, b"a"), (0, b"b"), (0, b"c")])
        compare_with_member(context)
        acknowledge_in_each_way(context)
