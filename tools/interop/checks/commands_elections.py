"""`leader-election` prints what Kafka's tool prints, and its unclean election keeps the most records."""

import json
import time

from check import FRESH, Context, check, expect
from cluster import Cluster

from . import confluent
from .commands import command
from .commands_compared import differences, run_kafkas, run_ours
from .commands_json import ask, expect_equal
from .controllers import SHORT_SESSIONS

OPTIONS = {"needs": ("venv", "jars"), "stage": FRESH, "targets": ("millrace",), "seconds": 400}
TOPIC = "orders"
ONE = {"topic": TOPIC, "partition": 0}
FILES = {"one.json": {"partitions": [ONE]}, "twice.json": {"partitions": [ONE, ONE]}, "none.json": {"partitions": []}, "other.json": {"a": 1}}
# None of them changes anything while the preferred replica leads.
SCRIPT = """
leader-election --election-type preferred --all-topic-partitions
leader-election --election-type UNCLEAN --all-topic-partitions
leader-election --election-type preferred --topic orders --partition 0
leader-election --election-type unclean --topic orders --partition 0
leader-election --election-type preferred --topic orders --partition 9
leader-election --election-type unclean --topic none --partition 0
leader-election --election-type preferred --path-to-json-file one.json
leader-election --election-type preferred --path-to-json-file none.json
leader-election --election-type preferred --path-to-json-file twice.json
leader-election --election-type preferred --path-to-json-file other.json
leader-election --election-type preferred --path-to-json-file missing.json
leader-election --election-type preferred --topic orders
leader-election --election-type preferred --all-topic-partitions --partition 0
leader-election --election-type other --all-topic-partitions
leader-election --all-topic-partitions
""".strip().splitlines()


def wait_for(context: Context, **wanted: object) -> None:
    """Waits until every running broker describes the partition like this."""
    def states() -> list[dict[str, object]]:
        running = [node.bootstrap for node in context.broker.brokers.values() if node.alive()]
        line = f"topics --describe --topic {TOPIC} --output json"
        found = [json.loads(run_ours(context, address, [line])[0][1]) for address in running]
        partitions = [it["topics"][0]["partitions"][0] if it.get("topics") else it for it in found]
        return [{**it, "isr": sorted(it.get("isr", []))} for it in partitions]
    confluent.until(lambda: all(wanted.items() <= state.items() for state in states()), lambda: f"expected {wanted}: {states()}", 120)


def write(context: Context, text: str) -> None:
    command(context, "console-producer", "--topic", TOPIC, "--sync", stdin=text)


def write_with_fast_clock(context: Context) -> None:
    """The record with the highest timestamp then says nothing about the last epoch of a log."""
    from confluent_kafka import Producer
    errors = []
    producer = Producer({"bootstrap.servers": context.bootstrap, "enable.idempotence": True, **confluent.QUIET})
    producer.produce(TOPIC, "all", timestamp=int((time.time() + 1800) * 1000), callback=lambda error, _: errors.append(error))
    producer.flush(120)
    expect_equal(errors, [None])


def later_epoch_wins(context: Context) -> None:
    """The log of the third broker is the longest, but the first election has already given up its end."""
    first, second, third = context.broker.brokers.values()
    write(context, "after the election\n")
    second.stop()
    wait_for(context, isr=[1])
    first.stop()
    for node in (second, third):
        node.start()
    confluent.until(lambda: sorted(it["id"] for it in ask(context, "broker-api-versions")["brokers"]) == [2, 3], "brokers are missing", 120)
    wait_for(context, leader=None)
    command(context, "leader-election", "--election-type", "unclean", "--topic", TOPIC, "--partition", 0)
    wait_for(context, leader=2, isr=[2, 3])
    out, _ = command(context, "console-consumer", "--topic", TOPIC, "--partition", 0, "--offset", 2, "--max-messages", 1)
    expect_equal(out, "after the election\n")


def elections(context: Context, kind: str) -> None:
    settings = {**SHORT_SESSIONS, "auto.leader.rebalance.enable": "false"}
    with Cluster(context.work, kind, controllers=1, controller_kind=kind, overrides=settings) as context.broker:
        first, second, third = context.broker.brokers.values()
        confluent.until(lambda: len(ask(context, "broker-api-versions")["brokers"]) == 3, "brokers are missing", 120)
        command(context, "topics", "--create", "--topic", TOPIC, "--replica-assignment", "1:2:3", "--config", "min.insync.replicas=1")
        write_with_fast_clock(context)
        first.stop()
        wait_for(context, leader=2)
        write(context, "second and third\n")
        second.stop()
        wait_for(context, isr=[3])
        write(context, "only third\n" * 5)
        third.stop()
        for node in (first, second):
            node.start()
        confluent.until(lambda: len(ask(context, "broker-api-versions")["brokers"]) == 2, "brokers are missing", 120)
        wait_for(context, leader=None)
        election = ("leader-election", "--all-topic-partitions", "--election-type")
        expect("PreferredLeaderNotAvailable" in ask(context, *election, "preferred", code=1)["errors"][0], "the cause is missing")
        expect_equal(ask(context, *election, "unclean"), {"elected": [ONE], "unchanged": []})
        wait_for(context, leader=2, replicas=[1, 2, 3], isr=[1, 2])
        out, _ = command(context, "console-consumer", "--topic", TOPIC, "--from-beginning", "--max-messages", 2)
        expect_equal(out, "all\nsecond and third\n")
        out, _ = command(context, *election, "preferred")
        expect_equal(out, f"Successfully completed leader election (PREFERRED) for partitions {TOPIC}-0\n")
        wait_for(context, leader=1)
        for name, content in FILES.items():
            (context.work / name).write_text(json.dumps(content))
        found = differences(SCRIPT, *(each(context, first.bootstrap, SCRIPT) for each in (run_ours, run_kafkas)))
        expect(not found, "\n".join(found))
        later_epoch_wins(context)


@check("commands: leader-election agrees with Kafka's tool, and an unclean one chooses the longest log", **OPTIONS)
def on_millrace(context: Context) -> None:
    elections(context, "millrace")


@check("commands: leader-election against Apache Kafka", long=True, **OPTIONS)
def on_kafka(context: Context) -> None:
    elections(context, "kafka")


@check("commands: after an unclean leader-election, a replica whose records had all expired gets the new ones", long=True, **OPTIONS)
def expired_replica(context: Context) -> None:
    settings = {**SHORT_SESSIONS, "auto.leader.rebalance.enable": "false"}
    with Cluster(context.work, brokers=2, controllers=1, controller_kind="millrace", overrides=settings) as context.broker:
        first, second = context.broker.brokers.values()
        confluent.until(lambda: len(ask(context, "broker-api-versions")["brokers"]) == 2, "brokers are missing", 120)
        command(context, "topics", "--create", "--topic", TOPIC, "--replica-assignment", "1:2", "--config", "min.insync.replicas=1")
        write(context, "both\n")
        second.stop()
        wait_for(context, isr=[1])
        write(context, "only first\n" * 3)
        (context.work / "all.json").write_text(json.dumps({"version": 1, "partitions": [{**ONE, "offset": -1}]}))
        command(context, "delete-records", "--offset-json-file", context.work / "all.json")
        first.stop()
        second.start()
        wait_for(context, leader=None)
        command(context, "leader-election", "--election-type", "unclean", "--topic", TOPIC, "--partition", 0)
        write(context, "new\n" * 5)
        first.start()
        wait_for(context, isr=[1, 2])
        second.stop()
        wait_for(context, leader=1)
        found = confluent.read_partitions(context, TOPIC, 1)[0]
        expect_equal(found, [(offset, b"new") for offset in range(1, 6)])
