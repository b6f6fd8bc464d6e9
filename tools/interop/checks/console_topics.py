"""The console's overview, topics and diagnostics agree with what real clients do and may see."""

import json
import shlex
from typing import Any

import kafka_node
from check import Context, check, expect
from console_api import Console, refused

from target import TEST_SETTINGS

from . import commands, confluent, console_cluster
from .commands_json import expect_equal
from .console_groups import ONLY, SAMPLING, eventually

TOPIC = "orders.eu"
DIAGNOSTICS = [f"diagnostics/{name}" for name in ("clients", "slow-requests", "denials", "throttles", "transactions", "shards", "shard-moves")]


def run(context: Context, command: str) -> None:
    _, tool, _, _, *flags = shlex.split(command)
    commands.command(context, tool, *flags)


def names(console: Console, **query: Any) -> list[str]:
    return [it["name"] for it in console.get("topics", **query)["items"]]


def seen(console: Console, route: str, **query: Any) -> list[dict]:
    return [it["seen"] for it in console.get(f"diagnostics/{route}", **query)["items"]]


def charted(console: Console, route: str, **query: Any) -> float:
    """The area under the chart of incoming records, whose points are one second apart."""
    return sum(filter(None, console.get(route, range_s=180, **query)["records_in"]))


def commit(context: Context, group: str, offsets: list[tuple]) -> None:
    from confluent_kafka import TopicPartition
    reader = confluent.consumer(context, group)
    reader.commit(offsets=[TopicPartition(*it) for it in offsets], asynchronous=False)
    reader.close()


def open_transaction(context: Context, topic: str) -> Any:
    from confluent_kafka import Producer
    producer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": "it's open", **confluent.QUIET})
    producer.list_topics(topic, 60)
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(topic, "x", partition=0)
    producer.flush(60)
    return producer


def expect_changes(context: Context, console: Console) -> None:
    def own() -> dict:
        return {it["name"]: it["value"] for it in console.get("topics/settings", name=TOPIC)["items"] if it["source"] == "topic"}

    new = {"name": TOPIC, "partitions": 1, "settings": {"retention.ms": "-1"}}
    console.post("topics/create", preview=True, **new)
    for bad in ({"name": "a b"}, {"partitions": -1}, {"replication_factor": 9}, {"settings": {"x": "1"}}, {"settings": {"flush.ms": 1}}):
        expect_equal(refused(console.post, "topics/create", preview=True, **new | bad).status, 400)
    expect_equal(names(console), [])
    console.post("topics/create", **new)
    expect_equal((names(console), own()), ([TOPIC], new["settings"]))
    run(context, console.post("topics/create", preview=True, name="orders-eu", partitions=3)["command"])
    expect_equal(names(console), ["orders-eu", TOPIC])
    expect_equal(console.get("topics/detail", name="orders-eu")["topic"]["partitions"], 3)
    console.post("topics/add-partitions", name=TOPIC, partitions=2, confirm=TOPIC)
    expect_equal(console.get("topics/partitions", name=TOPIC)["total"], 2)
    expect_equal(names(console, sort="partitions", filter="EU"), [TOPIC, "orders-eu"])

    lossy = {"retention.ms": None, "cleanup.policy": "compact,delete"}
    for name, value in lossy.items():
        expect_equal(refused(console.post, "topics/configure", name=TOPIC, settings={name: value}).code, "unconfirmed")
    run(context, console.post("topics/configure", name=TOPIC, settings=lossy, preview=True)["command"])
    expect_equal(own(), {"cleanup.policy": "compact,delete"})
    console.post("topics/configure", name=TOPIC, settings={"cleanup.policy": None, "retention.bytes": "-1"})
    expect_equal(console.post("topics/configure", name=TOPIC, settings={"retention.bytes": None})["loss"], None)
    expect_equal(own(), {})
    [retention] = console.get("topics/settings", name=TOPIC, filter="retention.ms file")["items"]
    expect_equal(retention["value"], "3600000")


def expect_activity(context: Context, console: Console) -> None:
    expect(console.get("overview")["is_empty"], "topics without records count as empty")
    confluent.produce(context, TOPIC, [(it % 2, "x" * 99) for it in range(100)], **{"client.id": "shop", "compression.type": "gzip"})
    confluent.until(lambda: 50 <= charted(console, "topics/history", name=TOPIC) <= 200, "the chart lacks the records")
    [shop] = seen(console, "clients", topic=TOPIC)
    expect_equal((shop["client"]["client_id"], shop["records"], shop["compression"]), ("shop", 100, ["gzip"]))
    eventually(lambda: console.get("topics/detail", name=TOPIC)["topic"]["size_bytes"], shop["bytes"])
    expect_equal({it["request"] for it in seen(console, "slow-requests", filter="shop")}, {"Produce"})

    commit(context, "billing", [(TOPIC, 0, 40), (TOPIC, 1, 50)])
    _producer = open_transaction(context, TOPIC)
    [held] = console.get("diagnostics/transactions")["items"]
    expect_equal((held["transactional_id"], held["seen"]["first_offset"], held["held_back"]), ("it's open", 50, 1))
    run(context, held["abort_command"])
    eventually(lambda: console.get("topics/partitions", name=TOPIC)["items"][0]["last_stable_offset"], 52)
    overview = console.get("overview")
    expect_equal([(it["name"], it["lag"]["records"]) for it in overview["lagging_groups"]], [("billing", 11)])
    expect_equal((overview["is_empty"], overview["notices"], seen(console, "transactions")), (False, [], []))
    expect(any(console.get("overview/disk-history", path=overview["disks"][0]["path"])["used_bytes"]), "the disk has no history")
    expect_equal([it["role"] for it in console.get("overview/quorum")["nodes"]], ["leader"])


@check("console: topics are changed, and shown with their traffic, clients and transactions", needs=confluent.NEEDS, **ONLY)
def topics(context: Context) -> None:
    console = Console(f"127.0.0.1:{kafka_node.free_port()}")
    settings = {**TEST_SETTINGS, **SAMPLING, "millrace.admin.listener": console.address, "log.retention.hours": 1}
    with context.fresh(settings) as context.broker:
        expect_changes(context, console)
        expect_activity(context, console)
        for route, query in (("topics", {"sort": "x"}), ("topics", {"skip": -1}), ("overview/history", {"range_s": 0})):
            expect_equal(refused(console.get, route, **query).status, 400)
        preview = console.post("topics/delete", name=TOPIC, preview=True)
        expect("102 records" in preview["loss"] and "1 group" in preview["loss"], preview["loss"])
        run(context, preview["command"])
        expect_equal(refused(console.post, "topics/delete", name="orders-eu").code, "unconfirmed")
        console.post("topics/delete", name="orders-eu", confirm="orders-eu")
        expect_equal((names(console), refused(console.get, "topics/detail", name=TOPIC).status), ([], 404))


def expect_refusals(admin: Console, alice: Console, bob: Console) -> None:
    for user in (alice, bob):
        expect_equal(refused(user.post, "topics/delete", name="secret", confirm="secret").status, 403)
    for _ in range(5):
        found = [(it["client"]["principal"], it["count"], it["acl"]) for it in seen(admin, "denials", filter="secret delete", sort="principal")]
        expect_equal([(user, count, bool(acl)) for user, count, acl in found], [("User:alice", 1, True), ("User:bob", 1, False)])
    expect_equal({(it["client"]["principal"], it["acl"]) for it in seen(alice, "denials")}, {("User:alice", None)})
    expect_equal([[it["limit"] for it in seen(user, "throttles")] for user in (admin, alice, bob)], [[10_000], [], [None]])


@check("console: figures of a cluster follow the ACLs, and name a broker that hangs", needs=console_cluster.NEEDS, **ONLY)
def cluster_figures(context: Context) -> None:
    from confluent_kafka.admin import AclBinding
    with console_cluster.SecuredCluster(context, SAMPLING) as cluster:
        admin, alice, bob = map(cluster.console, ("admin", "alice", "bob"))
        confluent.wait_for_all(cluster.admin.create_acls([AclBinding("TOPIC", "secret", "LITERAL", "User:alice", "*", "ALL", "DENY")]))
        admin.post("access/quotas/set", user="bob", values={"producer_byte_rate": 10_000})
        for name, partitions in (("alice", 3), ("secret", 3), ("bob", 1)):
            admin.post("topics/create", name=name, partitions=partitions, replication_factor=3)
        commit(context, "alice", [(topic, partition, 0) for topic in ("alice", "secret") for partition in range(3)])
        confluent.until(lambda: admin.get("overview/history", range_s=1)["records_in"] == [0], "brokers do not report")
        confluent.produce(context, "secret", [(it % 3, "x") for it in range(3000)])
        confluent.produce(context, "alice", [(it % 3, "x") for it in range(30)], **cluster.client_settings("alice"))
        confluent.produce(context, "bob", [(0, "x" * 120_000)], **cluster.client_settings("bob"))
        _producer = open_transaction(context, "alice")
        eventually(lambda: [[it["lag"]["records"] for it in user.get("overview")["lagging_groups"]] for user in (admin, alice, bob)],
                   [[3031], [31], []])
        for user, records in ((admin, 3032), (alice, 31)):
            expect(charted(user, "overview/history") <= 2 * records, "the chart includes replicas or hidden topics")
        expect_equal([(it["brokers"], it["seen"]["records"]) for it in alice.get("diagnostics/clients")["items"]], [([1, 2, 3], 30)])
        expect_equal([[it["transactional_id"] for it in user.get("diagnostics/transactions")["items"]] for user in (admin, alice, bob)],
                     [["it's open"], [None], []])
        expect_equal([{it["broker"] for it in user.get("diagnostics/shards")["items"]} for user in (admin, alice)], [{1, 2, 3}, set()])
        expect_refusals(admin, alice, bob)
        for route in ("overview", "topics", *DIAGNOSTICS):
            text = json.dumps(alice.get(route))
            expect(not any(word in text for word in ("secret", "User:bob", "User:admin", "free_bytes")), f"{route}: {text}")
        for route in ("topics/detail", "topics/partitions", "topics/history", "topics/settings", "overview/quorum", "overview/history",
                      "overview/disk-history"):
            expect_equal({refused(alice.get, route, name=name, broker=1, path="/").status for name in ("secret", "none")}, {403})

        cluster.brokers[3].freeze()
        confluent.until(lambda: "broker 3" in str(admin.get("diagnostics/clients")["notices"]), "the clients have no notice")
        overview = confluent.until(lambda: "broker 3" in str((it := admin.get("overview"))["notices"]) and it, "the overview has no notice")
        expect(overview["traffic"]["bytes_in"] is None or overview["brokers"][2]["state"] == "fenced", f"a partial sum: {overview}")
        cluster.brokers[3].resume()
        eventually(lambda: admin.get("overview")["notices"], [])
