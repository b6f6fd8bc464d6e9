"""`rebalance` and `decommission` on real clusters."""

import json
import shutil
import signal
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from check import Context, check, expect
from client import run
from cluster import Cluster
from loop_disk import LoopDisk

from . import confluent
from .commands_compared import program
from .controllers import OPTIONS, SETTINGS, SHORT_SESSIONS, describe_quorum, three_nodes, wait_for_voters
from .reassignments import assignment, create, plan, throttles, tool
from .secured import AUTHORIZER, jaas

TOPIC, PARTITIONS = "orders", 6
OPERATORS_LIST = {"leader.replication.throttled.replicas": "0:1,5:2"}
OPERATORS_RATE = ("leader.replication.throttled.rate", "900000000")
TWO_REPLICAS = {"offsets.topic.replication.factor": 2, "min.insync.replicas": 1}
# Clients are anonymous, and may do everything until there are ACLs. The controllers need a super user.
WITH_ACLS = AUTHORIZER | {
    "allow.everyone.if.no.acl.found": "true", "super.users": "User:node", "sasl.enabled.mechanisms": "PLAIN",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT", "sasl.mechanism.controller.protocol": "PLAIN",
    "listener.name.controller.plain.sasl.jaas.config": jaas("PLAIN", username="node", password="secret", user_node="secret")}


def events(context: Context, *arguments: object) -> dict[str, dict]:
    """Returns the last event of each kind."""
    lines = tool(context, *arguments, "--output", "json").splitlines()
    return {each["event"]: each for each in (json.loads(line) for line in lines if not line.startswith("WARN"))}


def moving(context: Context) -> list[dict]:
    return json.loads(tool(context, "reassign-partitions", "--list", "--output", "json"))["reassignments"]


def set_on_broker(context: Context, node: int, key: str, value: str) -> None:
    from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
    client, entry = confluent.admin(context), ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
    confluent.wait_for_all(client.incremental_alter_configs([ConfigResource("broker", str(node), incremental_configs=[entry])]))


@contextmanager
def running(context: Context, *arguments: object) -> Iterator[subprocess.Popen]:
    """Runs a command until the block ends, and then kills it."""
    command = [program(), *map(str, arguments), "--bootstrap-server", context.bootstrap]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def write_until(context: Context, stop: threading.Event) -> list[bytes]:
    """Returns the values, all of which were acknowledged."""
    from confluent_kafka import Producer
    values, errors = [], []
    producer = Producer({"bootstrap.servers": context.bootstrap, "enable.idempotence": True, "error_cb": errors.append, **confluent.QUIET})
    while not stop.is_set():
        values.append(b"%d" % len(values))
        producer.produce(TOPIC, values[-1], partition=len(values) % PARTITIONS, callback=lambda error, _: error and errors.append(error))
        producer.poll(0)
        time.sleep(0.005)
    expect(producer.flush(60) == 0 and not errors, f"errors of the producer: {errors[:3]}")
    return values


@contextmanager
def under_load(context: Context, earlier_records: int) -> Iterator[None]:
    """A producer and a consumer run during the block. The consumer must get each record once and in order, and so must a later one."""
    stop, reader, seen = threading.Event(), confluent.consumer(context, "readers"), []
    reader.subscribe([TOPIC])
    confluent.read(reader, earlier_records, 90)

    def read_until_stopped() -> None:
        while not stop.is_set():
            seen.extend(reader.consume(1000, timeout=0.2))

    with ThreadPoolExecutor() as pool:
        writing, reading = pool.submit(write_until, context, stop), pool.submit(read_until_stopped)
        try:
            yield
        finally:
            stop.set()
        values, _ = writing.result(), reading.result()
    expect(not [each.error() for each in seen if each.error()], "the consumer has seen an error")
    seen += confluent.read(reader, len(values) - len(seen), 60)
    reader.close()
    for index, stored in enumerate(confluent.read_partitions(context, TOPIC, PARTITIONS)):
        expected = [value for value in values if (int(value) + 1) % PARTITIONS == index]
        expect([each.value() for each in seen if each.partition() == index] == expected, f"partition {index} as it was consumed")
        expect([value for _, value in stored[earlier_records // PARTITIONS:]] == expected, f"partition {index} as it is stored")
    context.note(f"{len(values)} records during the moves")


def empty_under_load(context: Context) -> None:
    """Empties broker 3. The first run is too slow to end, so that it is killed and cancelled in the middle of moves."""
    create(context, TOPIC, [[1 + index % 3, 1 + (index + 1) % 3] for index in range(PARTITIONS)], OPERATORS_LIST)
    confluent.produce(context, TOPIC, [(index % PARTITIONS, bytes(900_000)) for index in range(10 * PARTITIONS)])
    set_on_broker(context, 1, *OPERATORS_RATE)
    operators = confluent.until(lambda: len(found := throttles(context, TOPIC, 1, 2, 3)) == 2 and found, "the rate is not set")

    def expect_no_throttle() -> None:
        confluent.until(lambda: throttles(context, TOPIC, 1, 2, 3) == operators, lambda: f"{throttles(context, TOPIC, 1, 2, 3)}")

    def start_and_kill() -> None:
        with running(context, "decommission", 3, "--execute", "--throttle", "1K", "--max-moves", 2):
            confluent.until(lambda: len(found := moving(context)) == 2 and all(each["topic"] == TOPIC for each in found),
                            lambda: f"in progress: {moving(context)}", 90)
        confluent.until(lambda: len(throttles(context, TOPIC, 1, 2, 3)) > 4, "there is no throttle")

    with under_load(context, 10 * PARTITIONS):
        before = assignment(context, TOPIC)
        expect("Nothing was changed" in tool(context, "decommission", 3) and assignment(context, TOPIC) == before, "without --execute")
        start_and_kill()
        expect(events(context, "decommission", 3, "--cancel")["cancelled"]["moves"] == 2 and not moving(context), "--cancel")
        expect_no_throttle()
        start_and_kill()
        with running(context, "decommission", 3, "--execute", "--throttle", "2K", "--output", "json") as process:
            first = json.loads(process.stdout.readline())
            expect(first["in_progress"] == 2, f"the second run does not continue: {first}")
            create(context, "late", [[3, 1]])
            confluent.until(lambda: len(moving(context)) == 4, "the other moves do not start", 60)
            # A command for this topic alone raises the rate, so that the running one has to notice the new topic.
            with running(context, "rebalance", "--topic", TOPIC, "--replication-factor", 2, "--execute", "--throttle", "1G"):
                confluent.until(lambda: not moving(context), "the moves do not end", 120)
            out, _ = process.communicate(timeout=120)
            expect(process.returncode == 0 and "cluster unregister --id 3" in out, f"the run that was not interrupted: {out}")
    for topic in confluent.admin(context).list_topics(timeout=30).topics.values():
        expect(all(3 not in each.replicas and each.leader == each.replicas[0] for each in topic.partitions.values()), f"{topic} at the end")
    expect(all(len(replicas) == 2 for replicas in assignment(context, TOPIC)), "the replication factor has changed")
    expect_no_throttle()


def continue_without_throttle(context: Context) -> None:
    """At the rate of the interrupted run, the moves would take hours."""
    arguments = ("rebalance", "--topic", TOPIC, "--replication-factor", 3)
    before, node = throttles(context, TOPIC, 1, 2, 3), context.broker.brokers[3]

    def start_and_interrupt() -> None:
        with running(context, *arguments, "--execute", "--throttle", "1K") as process:
            confluent.until(lambda: moving(context), "no move starts")
            process.send_signal(signal.SIGINT)
            expect(process.wait(60) == 130, "SIGINT does not end the command")

    start_and_interrupt()
    node.stop()
    expect("broker 3 is not running, and may keep" in tool(context, *arguments, "--cancel"), "--cancel is silent about a rate that stays")
    node.start()
    confluent.until(lambda: "Nothing was changed" in run([program(), *arguments, "--bootstrap-server", context.bootstrap], code=None)[0],
                    "broker 3 does not return", 60)
    start_and_interrupt()
    tool(context, *arguments, "--execute", "--no-throttle")
    confluent.until(lambda: throttles(context, TOPIC, 1, 2, 3) == before, "a throttle is left")


@check("decommission: empties a broker under load, after it was killed, and leaves no throttle", **OPTIONS)
def decommission(context: Context) -> None:
    with three_nodes(context, SETTINGS | TWO_REPLICAS) as cluster:
        cluster.start()
        directory = wait_for_voters(cluster)[3]
        empty_under_load(context)
        out = tool(context, "decommission", 3)
        expect(f"remove-controller --controller-id 3 --controller-directory-id {directory}" in out, f"the steps for a voter: {out}")
        continue_without_throttle(context)


@check("decommission: empties a broker of Apache Kafka", **OPTIONS | {"needs": ("jars", "venv"), "seconds": 500}, long=True)
def decommission_kafka(context: Context) -> None:
    with Cluster(context.work, "kafka", controllers=1, overrides=SETTINGS | TWO_REPLICAS) as context.broker:
        empty_under_load(context)


def expect_refusal(context: Context, text: str, *arguments: object) -> None:
    def state() -> tuple:
        return assignment(context, TOPIC), moving(context), throttles(context, 1, 2, 3)
    before, out = state(), tool(context, *arguments, "--execute", code=1)
    expect(text in out and out.count("\n") == 1 and state() == before, f"{arguments}: expected only `{text}`, got: {out}")


def expect_plan_refused(context: Context, text: str, content: str, *flags: object) -> None:
    (context.work / "plan").write_text(content)
    expect_refusal(context, text, "reassign-partitions", "--reassignment-json-file", "plan", *flags)


def refuse_bad_input(context: Context) -> None:
    expect_refusal(context, "broker 7 is not registered", "decommission", 7)
    expect_refusal(context, "finding topic `none`", "rebalance", "--topic", "none")
    expect_refusal(context, "too few brokers", "rebalance", "--topic", TOPIC, "--replication-factor", 4)
    expect_refusal(context, "min.insync.replicas=2", "rebalance", "--topic", TOPIC, "--replication-factor", 1)
    expect_refusal(context, "would be in rack `a`", "decommission", 3)
    expect_plan_refused(context, "would be in rack `a`", plan((TOPIC, 0, [1, 2])))
    expect_plan_refused(context, "plan is invalid", '{"partitions": [')
    expect_plan_refused(context, "there is no log directory /none", plan((TOPIC, 0, [2, 3], ["/none", "any"])))


def refuse_without_permissions(context: Context) -> None:
    from confluent_kafka.admin import AclBinding, AclBindingFilter
    client = confluent.admin(context)

    def acl(operation: str, permission: str, kind: type = AclBinding) -> object:
        return kind("topic", TOPIC, "literal", "User:ANONYMOUS", "*", operation, permission)

    def wait_until_each_broker(says: str, command: list[str]) -> None:
        for node in context.broker.brokers.values():
            line = [program(), *command, "--bootstrap-server", node.bootstrap]
            confluent.until(lambda line=line: says in "".join(run(line, code=None)), f"broker {node.id} does not say `{says}`")

    confluent.wait_for_all(client.create_acls([acl("describe", "allow"), acl("describe_configs", "allow")]))
    confluent.until(lambda: len(client.describe_acls(acl("any", "any", AclBindingFilter)).result(30)) == 2, "the ACLs are missing")
    expect_refusal(context, f"AlterConfigs on topic `{TOPIC}`", "rebalance")
    expect_plan_refused(context, f"AlterConfigs on topic `{TOPIC}`", plan((TOPIC, 0, [2, 3])), "--throttle", 9999)
    confluent.wait_for_all(client.create_acls([acl("describe", "deny")]))
    wait_until_each_broker(f"Describe on topic `{TOPIC}`", ["decommission", "1"])
    confluent.wait_for_all(client.delete_acls([acl("any", "any", AclBindingFilter)]))
    wait_until_each_broker("Nothing was changed", ["decommission", "1"])


def expect_counts(context: Context, replicas: dict[int, int], leaders: dict[int, int] | None = None) -> None:
    def are_right() -> bool:
        partitions = confluent.admin(context).list_topics(timeout=30).topics[TOPIC].partitions.values()
        return (Counter(node for each in partitions for node in each.replicas) == replicas
                and leaders in (None, Counter(each.leader for each in partitions)))
    confluent.until(are_right, lambda: f"expected {replicas} and the leaders {leaders}: {assignment(context, TOPIC)}")


@check("rebalance: racks, leaders, replication factors, cordoned and dead brokers, and bad input", **OPTIONS)
def rebalance(context: Context) -> None:
    with three_nodes(context, SHORT_SESSIONS | WITH_ACLS) as cluster:
        for node, rack in zip(cluster.nodes, "aab", strict=True):
            node.overrides["broker.rack"] = rack
        cluster.start()
        quorum = [program(), "metadata-quorum", "--bootstrap-server", context.bootstrap, "describe", "--replication"]
        confluent.until(lambda: run(quorum)[0].count("Follower") == 2, "the quorum does not have three voters", 60)
        create(context, TOPIC, [[1, 3]] * PARTITIONS)
        confluent.produce(context, TOPIC, [(index, b"value") for index in range(PARTITIONS)])
        refuse_bad_input(context)
        refuse_without_permissions(context)
        tool(context, "rebalance", "--execute")
        expect_counts(context, {1: 3, 2: 3, 3: 6}, {1: 2, 2: 2, 3: 2})
        expect(not events(context, "rebalance")["plan"]["moves"], "a balanced cluster has moves")
        for topics, factor, replicas in (("--all-topics", 3, {1: 6, 2: 6, 3: 6}), (f"--topic={TOPIC}", 2, {1: 3, 2: 3, 3: 6})):
            tool(context, "rebalance", topics, "--replication-factor", factor, "--execute")
            expect_counts(context, replicas)
        set_on_broker(context, 2, "cordoned.log.dirs", "*")
        confluent.until(lambda: '"is_cordoned":true' in tool(context, "log-dirs", "--describe", "--output", "json"), "not cordoned")
        expect_refusal(context, "too few brokers", "decommission", 1)
        set_on_broker(context, 2, "cordoned.log.dirs", "")
        # The active controller may be on this node, so the command can also meet an election.
        cluster.brokers[1].kill()
        confluent.until(lambda: 1 not in confluent.admin(context).list_topics(timeout=30).brokers, "broker 1 is not fenced", 60)
        steps = events(context, "decommission", 1, "--execute")["done"]["next_steps"]
        expect(not any("Stop it" in step for step in steps) and "unregister" in steps[-1], f"the steps for a dead broker: {steps}")
        expect_counts(context, {2: 6, 3: 6})
        confluent.until(lambda: not throttles(context, TOPIC, 2, 3), "a throttle is left")


@check("decommission: refuses to fill a disk, and continues when the active controller dies", **OPTIONS | {"needs": ("venv", "loop")},
       long=True)
def full_disk_and_failover(context: Context) -> None:
    with LoopDisk(context.work, "ext4", 200) as disk, three_nodes(context, SHORT_SESSIONS | TWO_REPLICAS) as cluster:
        cluster.start()
        wait_for_voters(cluster)
        leader = next(int(row.split()[0]) for row in describe_quorum(cluster)[0].splitlines() if "Leader" in row)
        staying, small = sorted(set(cluster.brokers) - {leader})
        node = cluster.brokers[small]
        node.stop()
        node.overrides |= {"log.dirs": f"{node.data},{disk.path / 'data'}", "cordoned.log.dirs": node.data}
        node.start()
        create(context, TOPIC, [[staying, leader]] * PARTITIONS)
        confluent.produce(context, TOPIC, [(index % PARTITIONS, bytes(900_000)) for index in range(10 * PARTITIONS)])
        filler = disk.path / "filler"
        filler.write_bytes(bytes(shutil.disk_usage(disk.path).free - (40 << 20)))
        expect_refusal(context, "no broker has room", "decommission", leader)
        everything = plan(*((TOPIC, index, [staying, small]) for index in range(PARTITIONS)))
        expect_plan_refused(context, f"would fill broker {small}", everything)
        expect("Nothing was changed" in tool(context, "decommission", leader, "--allow-full-disk"), "--allow-full-disk")
        filler.unlink()
        with running(context, "decommission", leader, "--execute", "--throttle", "3M", "--max-moves", 2) as process:
            confluent.until(lambda: moving(context), "no move starts")
            cluster.brokers[leader].kill()
            out, _ = process.communicate(timeout=120)
            expect(process.returncode == 0, f"after the failover: {out}")
        expect_counts(context, {staying: PARTITIONS, small: PARTITIONS})
        confluent.until(lambda: not throttles(context, TOPIC, staying, small), "a throttle is left")
