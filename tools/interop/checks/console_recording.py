"""What brokers record about real clients, as the console shows it."""

from collections.abc import Callable
from typing import Any

from check import FRESH, Context, Failed, check, expect
from console_api import Console, refused

from . import confluent
from .commands_json import expect_equal
from .console_cluster import NEEDS, SecuredCluster
from .monitoring import take_from_queue

TOPIC = "alice.orders"


def find(console: Console, route: str, client_id: str, matches: Callable[[Any], Any] = bool) -> Any:
    """Waits for a row of a client."""
    def rows() -> list[Any]:
        seen = (row["seen"] for row in console.get(f"diagnostics/{route}", limit=500)["items"])
        return [row for row in seen if row["client"]["client_id"] == client_id]

    return confluent.until(lambda: next(filter(matches, rows()), None), lambda: f"{route} of {client_id}: {rows()}")


def expect_fields(row: Any, **fields: Any) -> None:
    expect_equal({name: row[name] for name in fields}, fields)


def expect_rejection(context: Context, error: str, value: bytes, settings: dict[str, Any]) -> None:
    try:
        confluent.produce(context, TOPIC, [(0, value)], **settings, **{"enable.idempotence": False})
    except Failed as failure:
        expect(error in str(failure), str(failure))
    else:
        raise Failed(f"the record was accepted instead of {error}")


def expect_traffic(context: Context, console: Console, alice: dict[str, Any]) -> None:
    from confluent_kafka import TopicPartition, libversion
    records = [(number % 3, b"a" * 300) for number in range(30)]
    confluent.produce(context, TOPIC, records, **alice, **{"client.id": "w" * 300, "compression.type": "zstd", "batch.num.messages": 1})
    writer = find(console, "clients", "w" * 255, lambda row: row["records"] >= 30)
    expect_fields(writer, topic=TOPIC, role="producer", records=30, batches=30, compression=["zstd"], acks=-1)
    expect_fields(writer["client"], principal="User:alice", host="127.0.0.1", software_name="confluent-kafka-python")
    expect(libversion()[0] in writer["client"]["software_version"], str(writer))

    reader = confluent.consumer(context, "alice.readers", **alice, **{"client.id": "reader"})
    reader.assign([TopicPartition(TOPIC, partition, 0) for partition in range(3)])
    confluent.read(reader, 30)
    expect_fields(find(console, "clients", "reader", lambda row: row["records"] >= 30), role="consumer", records=30, bytes=writer["bytes"])
    reader.close()
    # Followers have fetched too.
    expect_equal(console.get("diagnostics/clients", topic=TOPIC)["total"], 2)
    for client_id, request, stage in (("w" * 255, "Produce", "flushed"), ("reader", "Fetch", "read_tail")):
        slow = find(console, "slow-requests", client_id)
        stages = {it["name"]: it["duration_us"] for it in slow["stages"]}
        expect_fields(slow, request=request, topic=TOPIC)
        expect(stage in stages and 0 <= slow["total_us"] - sum(stages.values()) <= len(stages), str(slow))

    expect_rejection(context, "MSG_SIZE_TOO_LARGE", b"a" * 9000, {**alice, "client.id": "large", "acks": 1})
    expect_fields(find(console, "clients", "large"), records=0, acks=1, errors=[{"name": "MESSAGE_TOO_LARGE", "count": 1}])


def expect_refusals(context: Context, cluster: SecuredCluster, console: Console) -> None:
    expect_rejection(context, "TOPIC_AUTHORIZATION_FAILED", b"a", {**cluster.client_settings("bob"), "client.id": "denied"})
    acl = {"principal": "User:bob", "host": "*", "operation": "Write", "resource_name": "alice.", "is_prefixed": True}
    expect_fields(find(console, "denials", "denied"), request="Produce", operation="Write", resource_name=TOPIC, count=1, acl=acl)
    # The controllers decide this one.
    refused(cluster.console("bob", 2).post, "topics/create", name="other")
    expect_fields(find(console, "denials", "millrace-console", lambda row: row["request"] == "CreateTopics"),
                  operation="Create", resource_type="Topic", resource_name="other", acl=None)

    confluent.produce(context, TOPIC, [(0, b"a" * 3000)], **{"client.id": "greedy"})
    throttle = find(console, "throttles", "greedy")
    expect_fields(throttle, quota="producer_byte_rate", entity="user=<default>, client-id=greedy", limit=1000, count=1)
    expect(throttle["throttled_ms"] >= 2000, str(throttle))


@check("console: brokers record who writes and reads, and which ACL or quota refuses", needs=NEEDS, stage=FRESH, targets=("millrace",),
       seconds=180)
def recording(context: Context) -> None:
    from confluent_kafka.admin import AclBinding
    with SecuredCluster(context) as cluster:
        console = cluster.console("admin")
        console.post("access/quotas/set", user="", client_id="greedy", values={"producer_byte_rate": 1000}, confirm="default")
        confluent.wait_for_all(cluster.admin.create_acls([AclBinding("TOPIC", "alice.", "PREFIXED", "User:bob", "*", *rule)
                                                          for rule in (("ALL", "ALLOW"), ("WRITE", "DENY"))]))
        confluent.create(context, TOPIC, 3, {"max.message.bytes": "5000"}, replicas=3)
        expect_traffic(context, console, cluster.client_settings("alice"))
        expect_refusals(context, cluster, console)


@check("console: brokers record share consumers", needs=NEEDS, stage=FRESH, targets=("millrace",), seconds=180, long=True)
def share_consumers(context: Context) -> None:
    with SecuredCluster(context) as cluster:
        worker = take_from_queue(context)
        row = find(cluster.console("admin"), "clients", "rdkafka", lambda row: row["role"] == "share_consumer" and row["records"])
        expect(row["topic"] == "queue" and row["bytes"] > 0, str(row))
        worker.close()
