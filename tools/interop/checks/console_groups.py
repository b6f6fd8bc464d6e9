"""The console names stuck consumers and the causes of rebalances, and resets and deletes groups of every kind."""

import json
import shlex
from typing import Any

import kafka_node
from check import FRESH, Context, check, expect
from console_api import Console, refused
from differential.probe import exchange

from target import TEST_SETTINGS

from . import commands, confluent, console_cluster, share_workers, wire
from .commands_json import expect_equal
from .streams_groups import FAST_GROUPS

ONLY = {"stage": FRESH, "targets": ("millrace",), "seconds": 240}
SAMPLING = {"millrace.console.sample.interval.ms": 100}
GROUP = "../<b>it's</b>"
VIEWS = ("detail", "members", "partitions", "history", "rebalances")


def eventually(read: Any, wanted: Any) -> None:
    confluent.until(lambda: read() == wanted, lambda: f"found {read()}, expected {wanted}", 60)


def fill(context: Context, topic: str) -> list:
    """Adds ten records to each of two partitions."""
    return confluent.produce(context, topic, [(number % 2, "x") for number in range(20)])


def stall(context: Context, group: str, topics: list[str], protocol: str = "classic") -> Any:
    """Returns a member that has finished partition 0 of each topic, and stays at offset 3 of partition 1."""
    from confluent_kafka import Consumer, TopicPartition
    reader = Consumer({"bootstrap.servers": context.bootstrap, "group.id": group, "client.id": "worker", "group.protocol": protocol,
                       "auto.offset.reset": "earliest", "enable.auto.commit": False, "fetch.wait.max.ms": 50, **confluent.QUIET})
    reader.subscribe(topics)
    confluent.read(reader, 20 * len(topics), 60)
    reader.commit(offsets=[TopicPartition(topic, *at) for topic in topics for at in ((0, 10), (1, 3))], asynchronous=False)
    return reader


def committed(context: Context, group: str, topic: str = "orders") -> list[int]:
    from confluent_kafka import TopicPartition
    reader = confluent.consumer(context, group)
    offsets = [it.offset for it in reader.committed([TopicPartition(topic, index) for index in (0, 1)], 60)]
    reader.close()
    return offsets


def causes(console: Console, group: str) -> list[tuple]:
    events = console.get("groups/rebalances", name=group)["items"]
    return [(it["cause"], it["member"]["client_id"], it["client_reason"]) for it in reversed(events) if it["member"]]


def reset(context: Context, console: Console, name: str, **request: Any) -> tuple[list[int], int, int]:
    """Applies a preview, with which the equivalent command must agree."""
    preview = console.post("groups/reset", name=name, preview=True, **request)
    offsets = [it["new"] for it in preview["offsets"]]
    _, tool, _, _, *flags, _ = shlex.split(preview["command"])
    lines = commands.command(context, tool, *flags, "--dry-run", "--export")[0].split()
    expect_equal([int(line.split(",")[-1]) for line in lines], offsets)
    expect_equal(console.post("groups/reset", name=name, confirm=name, offsets=preview["offsets"], **request), preview | {"adjusted": 0})
    return offsets, preview["skipped"], preview["read_again"]


def expect_stuck_consumers(context: Context, console: Console) -> None:
    kinds = {GROUP: "classic", "new": "consumer"}
    readers = {name: stall(context, name, ["orders"], kind) for name, kind in kinds.items()}
    eventually(lambda: {it["name"]: it["kind"] for it in console.get("groups", stuck=True)["items"]}, kinds)
    for name, reader in readers.items():
        [stuck] = console.get("groups/detail", name=name)["stuck_members"]
        expect_equal(stuck["member"], {"member_id": reader.memberid(), "instance_id": None, "client_id": "worker", "host": "127.0.0.1"})
        expect_equal((stuck["stuck"], stuck["stuck_records"]), ([{"topic": "orders", "partitions": [1]}], 7))
        rows = console.get("groups/partitions", name=name)["items"]
        expect_equal([(it["offset"], it["lag"]["records"], it["owner"]) for it in rows],
                     [(10, 0, stuck["member"]), (3, 7, stuck["member"])])
        eventually(lambda name=name: 7 in console.get("groups/history", name=name, range_s=60)["lag_records"], True)
        expect_equal(refused(console.post, "groups/reset", name=name, to="latest", preview=True).code, "group_active")
        expect_equal(refused(console.post, "groups/delete", name=name, confirm=name).code, "group_active")
        reader.close()
        eventually(lambda name=name: causes(console, name), [("joined", "worker", None), ("left", "worker", None)])


def expect_resets(context: Context, console: Console) -> None:
    latest = {"name": GROUP, "to": "latest"}
    preview = console.post("groups/reset", preview=True, **latest)
    expect_equal((preview["skipped"], refused(console.post, "groups/reset", **latest).code), (7, "unconfirmed"))
    for bad in ({"to": "time", "value": -1}, {"to": "shift"}, {"partitions": [0]}, {"topic": "orders", "partitions": [-1]}):
        expect_equal(refused(console.post, "groups/reset", confirm=GROUP, **latest | bad).code, "invalid")
    expect_equal(committed(context, GROUP), [10, 3])
    time_ms = min(it.timestamp()[1] for it in fill(context, "orders"))
    console.post("groups/reset", confirm=GROUP, offsets=preview["offsets"], **latest)
    expect_equal(committed(context, GROUP), [10, 10])
    expect_equal(refused(console.post, "groups/reset", confirm=GROUP, offsets=preview["offsets"], **latest).code, "conflict")
    expect_equal(reset(context, console, GROUP, to="earliest"), ([0, 0], 0, 20))
    expect_equal(reset(context, console, GROUP, to="offset", value=99, topic="orders", partitions=[1]), ([20], 20, 0))
    expect_equal(reset(context, console, GROUP, to="time", value=time_ms), ([10, 10], 10, 10))
    expect_equal(reset(context, console, GROUP, to="shift", value=-2), ([8, 8], 0, 4))
    expect_equal(committed(context, GROUP), [8, 8])


def expect_other_kinds(context: Context, console: Console, connection: wire.Connection) -> None:
    streams = {"RebalanceTimeoutMs": 60_000, "ProcessId": "p", "ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": [],
               "Topology": {"Epoch": 0, "Subtopologies": [{"SubtopologyId": "0", "SourceTopics": ["orders"]}]}}
    tasks = [{"role": "active", "subtopology": "0", "partitions": [0, 1]}]
    for kind, fields in (("share", {"SubscribedTopicNames": ["orders"]}), ("streams", streams)):
        api, member = f"{kind.title()}GroupHeartbeat", {"GroupId": kind, "MemberId": "m"}

        def join(api: str = api, request: dict = member | fields) -> list:
            expect_equal(exchange(connection, api, request)["ErrorCode"], 0)
            return [(it["assignment"], it["tasks"]) for it in console.get("groups/members", name=request["GroupId"])["items"]]

        eventually(join, [([{"topic": "orders", "partitions": [0, 1]}], tasks if kind == "streams" else [])])
        expect_equal(console.get("groups/detail", name=kind)["kind"], kind)
        exchange(connection, api, member | {"MemberEpoch": -1})
        eventually(lambda kind=kind: causes(console, kind), [("joined", "wire", None), ("left", "wire", None)])
        console.post("groups/reset", name=kind, confirm=kind, to="offset", value=5, topic="orders")
        expect_equal(reset(context, console, kind, to="shift", value=1), ([6, 6], 2, 0))

    joined = exchange(connection, "JoinGroup", {
        "GroupId": "connect", "GroupInstanceId": "i", "SessionTimeoutMs": 60_000, "RebalanceTimeoutMs": 60_000,
        "ProtocolType": "connect", "Protocols": [{"Name": "default"}], "Reason": "starting"})
    expect_equal(console.get("groups/detail", name="connect")["members"], 1)
    reason = "consumer poll timeout has expired."
    exchange(connection, "LeaveGroup", {"GroupId": "connect", "Members": [{"MemberId": joined["MemberId"], "Reason": reason}]})
    eventually(lambda: causes(console, "connect"), [("joined", "wire", "starting"), ("left", "wire", reason)])


@check("console: groups of every kind are explained, reset and deleted", needs=("venv", "jars"), **ONLY)
def every_kind(context: Context) -> None:
    console = Console(f"127.0.0.1:{kafka_node.free_port()}")
    settings = {**TEST_SETTINGS, **FAST_GROUPS, **share_workers.SETTINGS, **SAMPLING, "millrace.admin.listener": console.address}
    with context.fresh(settings) as context.broker, wire.Connection(context.broker.port, 60) as connection:
        confluent.create(context, "orders", 2)
        fill(context, "orders")
        expect_stuck_consumers(context, console)
        expect_resets(context, console)
        expect_other_kinds(context, console, connection)
        for name in (GROUP, "new", "share", "streams", "connect"):
            expect(console.post("groups/delete", name=name, preview=True)["loss"], "the preview names no loss")
            console.post("groups/delete", name=name, confirm=name)
            expect_equal(refused(console.get, "groups/detail", name=name).code, "not_found")
        expect_equal(exchange(connection, "ListGroups", {})["Groups"], [])


@check("console: groups hide forbidden topics on every node", needs=console_cluster.NEEDS, long=True, **ONLY)
def forbidden_topics(context: Context) -> None:
    from confluent_kafka.admin import AclBinding
    with console_cluster.SecuredCluster(context, SAMPLING) as cluster:
        topics, names = ["alice-orders", "secret"], ["alice-classic", "alice-consumer"]
        for topic in topics:
            confluent.create(context, topic, 2)
            fill(context, topic)
        readers = [stall(context, name, topics, name.removeprefix("alice-")) for name in names]
        for node in cluster.brokers:
            alice = cluster.console("alice", node)
            eventually(lambda alice=alice: [it["lag"]["records"] for it in alice.get("groups")["items"]], [7, 7])
            expect_equal(refused(alice.get, "groups/members", name=names[1]).code, "forbidden")
            seen = [alice.get(f"groups/{view}", name=name) for name in names for view in VIEWS if (name, view) != (names[1], "members")]
            expect("secret" not in json.dumps(seen), f"a forbidden topic is named: {seen}")
            expect_equal([it["lag_records"] for it in alice.get("groups/members", name=names[0])["items"]], [7])
        bob, name = cluster.console("bob"), names[0]
        expect_equal(bob.get("groups")["total"], 0)
        expect_equal({refused(bob.get, f"groups/{view}", name=name).code for view in VIEWS}, {"forbidden"})
        for reader in readers:
            reader.close()
        eventually(lambda: alice.get("groups/detail", name=name)["members"], 0)
        expect_equal(refused(alice.post, "groups/reset", name=name, to="latest", topic="secret", preview=True).code, "forbidden")
        expect_equal(alice.post("groups/reset", name=name, confirm=name, to="latest")["skipped"], 7)

        # A reset of a readable and an unreadable topic changes neither.
        acl = AclBinding("TOPIC", "secret", "LITERAL", "User:alice", "*", "DESCRIBE", "ALLOW")
        confluent.wait_for_all(cluster.admin.create_acls([acl]))
        for console in [cluster.console("alice", node) for node in cluster.brokers]:
            eventually(lambda console=console: console.get("groups/detail", name=name)["topics"], topics)
        expect_equal(refused(alice.post, "groups/reset", name=name, confirm=name, to="earliest").code, "forbidden")
        expect_equal([committed(context, name, topic) for topic in topics], [[10, 10], [10, 3]])
