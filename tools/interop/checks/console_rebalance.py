"""The console's findings about the health of a cluster, and its rebalances."""

import json
import time
from collections import Counter
from typing import Any

import kafka_node
from check import FRESH, Context, check, expect
from console_api import Console, refused
from credentials import Authority

from . import confluent
from .console_cluster import NEEDS, SecuredCluster

OURS: dict[str, Any] = {"stage": FRESH, "targets": ("millrace",), "needs": NEEDS, "seconds": 240}
QUICK = {"millrace.console.sample.interval.ms": 100, "offsets.topic.num.partitions": 1}
TOPIC = "alice-orders"
SLOW = {"throttle": 1024, "max_moves": 2}


def finding(console: Console, words: str, seconds: int = 60) -> dict[str, Any]:
    return confluent.until(lambda: next((it for it in console.get("health")["findings"] if words in it["message"]), None),
                           lambda: f"no finding has {words!r}: {console.get('health')}", seconds)


def partly_checked(console: Console) -> dict[str, Any]:
    return confluent.until(lambda: (health := console.get("health"))["status"] == "unknown" and health, lambda: console.get("health"), 60)


def fill_first_broker(cluster: SecuredCluster) -> None:
    """Each partition needs several fetches, so that a throttle can hold it back."""
    from confluent_kafka.admin import NewTopic
    confluent.wait_for_all(cluster.admin.create_topics([NewTopic(TOPIC, 6, replica_assignment=[[1]] * 6)]))
    confluent.produce(cluster.context, TOPIC, [(number % 6, bytes(600_000)) for number in range(24)])


def replicas(cluster: SecuredCluster) -> Counter[int]:
    return Counter(node for it in cluster.admin.list_topics(timeout=60).topics[TOPIC].partitions.values() for node in it.replicas)


def throttles(cluster: SecuredCluster) -> list[str]:
    from confluent_kafka.admin import ConfigResource
    resources = [ConfigResource("topic", TOPIC), *(ConfigResource("broker", str(node)) for node in cluster.brokers)]
    entries = (entry for it in resources for entry in cluster.admin.describe_configs([it])[it].result(60).values())
    return [entry.name for entry in entries if "throttled" in entry.name and not entry.is_default]


def await_run(console: Console, state: str) -> dict[str, Any]:
    return confluent.until(lambda: (run := console.get("rebalance")["run"])["state"] == state and run, lambda: console.get("rebalance"), 90)


def await_moves(console: Console) -> None:
    confluent.until(lambda: (it := console.get("rebalance/moves"))["total"] == 2 and it["throttle"] == 1024,
                    lambda: console.get("rebalance/moves"))


def expect_nothing_for_bob(cluster: SecuredCluster) -> None:
    """He may not describe the topic, first without and then with Describe on the cluster."""
    from confluent_kafka.admin import AclBinding
    bob = cluster.console("bob")
    expect("permission Describe" in partly_checked(bob)["not_checked"][0], "bob is not told what he lacks")
    expect(refused(bob.get, "rebalance/moves").status == 403, "bob sees moves")
    acl = AclBinding("BROKER", "kafka-cluster", "LITERAL", "User:bob", "*", "DESCRIBE", "ALLOW")
    confluent.wait_for_all(cluster.admin.create_acls([acl]))
    balance = confluent.until(lambda: (it := bob.get("rebalance"))["may_watch"] and it, "the ACL has no effect")
    expect(balance["run"] is None and not any(it["load"]["replicas"] for it in balance["brokers"]), f"bob sees {balance}")
    expect(bob.get("rebalance/moves")["total"] == 0, "bob sees the moves of a hidden topic")
    for route in ("plan", "start", "cancel"):
        error = refused(bob.post, f"rebalance/{route}")
        expect(error.status == 403 and "`" not in error.message, f"{route}: {error}")


@check("console: a rebalance is planned, watched and cancelled, and health finds a stuck group", **OURS)
def rebalance(context: Context) -> None:
    from confluent_kafka import TopicPartition
    with SecuredCluster(context, QUICK) as cluster:
        fill_first_broker(cluster)
        reader = confluent.consumer(context, "alice-billing")
        reader.commit(offsets=[TopicPartition(TOPIC, 0, 1)], asynchronous=False)
        reader.subscribe([TOPIC])
        first, second = cluster.console("admin", 1), cluster.console("admin", 2)
        for body in ({"throttle": 0}, {"throttle": 1 << 63}, {"max_moves": 0}, {"drain": 9}, {"drain": 1}, {"prevew": True}):
            expect(refused(first.post, "rebalance/start", **body).status == 400, f"{body} is not invalid")
        plan = first.post("rebalance/start", preview=True, **SLOW)
        expect(plan["moves_total"] >= 4 and plan["command"].endswith("--throttle 1024 --max-moves 2 --execute"), f"the plan is {plan}")
        expect(first.get("rebalance")["run"] is None and replicas(cluster) == {1: 6}, "the preview has started moves")

        first.post("rebalance/start", **SLOW)
        await_moves(second)
        expect(throttles(cluster), "the moves have no throttle")
        expect(refused(first.post, "rebalance/start").status == 409, "two runs at a time")
        stuck = finding(cluster.console("alice"), "stuck")
        expect(stuck["subjects"][0]["group"] == "alice-billing" and stuck["remedy"], f"the finding is {stuck}")
        expect_nothing_for_bob(cluster)
        reader.close()
        await_run(first, "running")
        first.post("rebalance/cancel")
        await_run(first, "cancelled")
        confluent.until(lambda: replicas(cluster) == {1: 6} and not throttles(cluster), "cancelling leaves something behind")


@check("console: another node cancels or continues a rebalance, and health responds while a broker hangs", long=True, **OURS)
def interruptions(context: Context) -> None:
    with SecuredCluster(context, {"millrace.console.sample.interval.ms": 500}) as cluster:
        fill_first_broker(cluster)
        first, third = cluster.console("admin", 1), cluster.console("admin", 3)
        third.post("rebalance/start", **SLOW)
        await_moves(first)
        first.post("rebalance/cancel")
        expect("cancelled" in await_run(third, "failed")["notes"][0], "the run does not say why it has ended")
        expect(replicas(cluster) == {1: 6} and not throttles(cluster), "the run has continued")

        third.post("rebalance/start", throttle=400_000, max_moves=1)
        confluent.until(lambda: first.get("rebalance/moves")["total"], "nothing moves")
        cluster.brokers[3].kill()
        cluster.brokers[3].start()
        finding(first, "Brokers have a replication throttle", 120)
        expect(first.get("rebalance/moves")["throttle"] == 400_000, "the throttle that was left is not shown")
        confluent.until(lambda: not any(it["is_fenced"] for it in first.get("rebalance")["brokers"]), "broker 3 is not back", 60)
        first.post("rebalance/start", drain=1, confirm="1")
        expect("unregister" in await_run(first, "done")["notes"][-1], "the next steps are missing")
        confluent.until(lambda: replicas(cluster) == {2: 3, 3: 3} and not throttles(cluster), lambda: replicas(cluster))

        first.post("rebalance/start")
        await_run(first, "done")
        confluent.until(lambda: replicas(cluster) == {1: 2, 2: 2, 3: 2} and not throttles(cluster), lambda: replicas(cluster))

        cluster.brokers[2].freeze()
        try:
            for _ in range(10):
                began = time.monotonic()
                first.get("health")
                expect(time.monotonic() - began < 4, "health waits for the broker that hangs")
                time.sleep(0.3)
            expect(finding(first, "offline")["subjects"][0]["topic"] == TOPIC, "the finding has no topic")
            bob = cluster.console("bob")
            finding(bob, "fenced")
            expect(TOPIC not in json.dumps(bob.get("health")), "bob sees a hidden topic")
        finally:
            cluster.brokers[2].resume()


@check("console: health finds an expired certificate and an open transaction on a single node", long=True, **OURS)
def single_node(context: Context) -> None:
    from confluent_kafka import Producer
    address, port = f"127.0.0.1:{kafka_node.free_port()}", kafka_node.free_port()
    broker = context.fresh({"millrace.admin.listener": address, "millrace.console.sample.interval.ms": 500})
    broker.overrides |= {**Authority(context.work / "authority").issue("broker", is_expired=True).settings(),
                         "listeners": f"PLAINTEXT://{broker.bootstrap},SSL://127.0.0.1:{port}"}
    with broker as context.broker:
        console = Console(address)
        expect("SSL" in finding(console, "Certificates")["subjects"][0]["text"], "the listener is not named")
        confluent.create(context, TOPIC)
        producer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": "slow", "transaction.timeout.ms": 600_000,
                             **confluent.QUIET})
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce(TOPIC, b"open")
        producer.flush(60)
        expect(finding(console, "Open transactions", 120)["subjects"][0]["topic"] == TOPIC, "the finding has no topic")
        expect(console.post("rebalance/plan")["moves_total"] == 0, "a single broker has something to move")
