"""The console tells the truth when something is broken, and looking changes nothing."""

import os
from http.client import HTTPConnection

import kafka_node
from check import Context, check, expect
from console_api import PREFIX, Console, refused

from target import TEST_SETTINGS

from . import confluent, console_cluster
from .commands_json import expect_equal
from .console_groups import ONLY, SAMPLING, VIEWS, causes, eventually, fill, stall
from .console_topics import DIAGNOSTICS, commit


def finds(console: Console, words: str) -> bool:
    return any(words in it["message"] for it in console.get("health")["findings"])


@check("console failures: looking creates no topic", needs=("venv",), **ONLY)
def looking(context: Context) -> None:
    console = Console(f"127.0.0.1:{kafka_node.free_port()}")
    with context.fresh({**TEST_SETTINGS, "millrace.admin.listener": console.address}) as context.broker:
        eventually(lambda: console.request("/console/api/v1/health").status, 200)
        for route in (*DIAGNOSTICS, *(f"groups/{view}" for view in VIEWS), "topics/settings"):
            console.request(f"/console/api/v1/{route}?name=missing&topic=missing")
        expect_equal(refused(console.post, "groups/reset", name="missing", to="latest", preview=True).code, "not_found")
        expect_equal(list(confluent.admin(context).list_topics(timeout=60).topics), [])


def status(connection: HTTPConnection, path: str) -> int:
    connection.request("GET", path)
    response = connection.getresponse()
    response.read()
    return response.status


@check("console failures: none in the first request after /readyz has passed", long=True, **ONLY | {"seconds": 900})
def first_request(context: Context) -> None:
    address = f"127.0.0.1:{kafka_node.free_port()}"
    broker = context.fresh({**TEST_SETTINGS, "millrace.admin.listener": address})
    for _ in range(100):
        broker.launch()
        probe = HTTPConnection(address, timeout=60)
        try:
            kafka_node.wait_for_port(probe.port, broker.process)
            # The admin port's threads now run ahead of the main thread, which finishes the start.
            os.setpriority(os.PRIO_PROCESS, broker.process.pid, 19)
            while status(probe, "/readyz") != 200:
                pass
            expect_equal(status(probe, f"{PREFIX}records/detail?topic=missing&partition=0&offset=0"), 404)
        finally:
            probe.close()
            broker.stop()


@check("console failures: an open transaction and an offset beyond the end are named as causes", needs=("venv",), **ONLY)
def causes_of_lag(context: Context) -> None:
    from confluent_kafka import Producer, TopicPartition
    console = Console(f"127.0.0.1:{kafka_node.free_port()}")
    with context.fresh({**TEST_SETTINGS, **SAMPLING, "millrace.admin.listener": console.address}) as context.broker:
        confluent.create(context, "orders", 2)
        fill(context, "orders")
        commit(context, "ahead", [("orders", 0, 500), ("orders", 1, 10)])
        writer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": "t", "transaction.timeout.ms": 600_000,
                           **confluent.QUIET})
        writer.init_transactions(60)
        writer.list_topics("orders", 60)
        # Only in partition 0 does a marker precede the open transaction.
        for partitions, finish in (([0], writer.commit_transaction), ([0, 1], writer.flush)):
            writer.begin_transaction()
            for partition in partitions:
                writer.produce("orders", "x", partition=partition)
            finish(60)
        reader = confluent.consumer(context, "held")
        reader.subscribe(["orders"])
        confluent.read(reader, 21, 60)
        reader.commit(offsets=[TopicPartition("orders", 0, 11), TopicPartition("orders", 1, 10)], asynchronous=False)
        eventually(lambda: console.get("groups/detail", name="held")["lag"]["stuck_partitions"], 2)
        held = console.get("groups/detail", name="held")
        expect_equal(held["stuck_members"], [])
        expect_equal(held["lag"]["held_partitions"], 2)
        expect_equal(console.get("groups/detail", name="ahead")["lag"]["beyond_end_partitions"], 1)
        eventually(lambda: [finds(console, it) for it in ("wait for open transactions", "beyond the end", "stuck")], [True, True, False])
        writer.commit_transaction(60)
        eventually(lambda: console.get("groups/detail", name="held")["stuck_member_count"], 1)
        reader.close()


@check("console failures: without a quorum, pages say what is missing, and that a change may still happen",
       needs=console_cluster.NEEDS, long=True, **ONLY)
def lost_quorum(context: Context) -> None:
    with console_cluster.SecuredCluster(context) as cluster:
        confluent.create(context, "orders", 2, replicas=3)
        console, others = cluster.console("admin"), cluster.nodes[1:]
        eventually(lambda: console.get("health")["status"] in ("healthy", "warning"), True)
        try:
            for node in others:
                node.freeze()
            error = refused(console.post, "topics/delete", name="orders", confirm="orders")
            eventually(lambda: len(console.get("groups")["notices"]), 2)
            expect(console.get("health")["status"] != "healthy", "the cluster counts as healthy without two of its three nodes")
            eventually(lambda: console.get("health")["status"], "critical")
        finally:
            for node in others:
                node.resume()
        expect("may still take effect" in error.message, f"the error is {error}")


@check("console failures: a consumer without commits is named, and a new group has no past", needs=("venv",), long=True, **ONLY)
def without_commits(context: Context) -> None:
    console = Console(f"127.0.0.1:{kafka_node.free_port()}")
    with context.fresh({**TEST_SETTINGS, **SAMPLING, "millrace.admin.listener": console.address}) as context.broker:
        confluent.create(context, "orders", 3)
        fill(context, "orders")
        stall(context, "g", ["orders"]).close()
        eventually(lambda: len(causes(console, "g")), 2)
        eventually(lambda: 7 in console.get("groups/history", name="g", range_s=60)["lag_records"], True)
        console.post("groups/delete", name="g", confirm="g")
        # Only a sample without the group tells the two apart.
        eventually(lambda: console.get("groups")["items"], [])
        reader = confluent.consumer(context, "g", **{"client.id": "silent"})
        reader.subscribe(["orders"])
        confluent.read(reader, 20, 60)
        eventually(lambda: console.get("groups/detail", name="g")["uncommitted_partitions"], 2)
        group = console.get("groups/detail", name="g")
        expect_equal((group["first_uncommitted"]["owner"]["client_id"], group["stuck_members"]), ("silent", []))
        expect_equal([it["lacks_commits"] for it in console.get("groups")["items"]], [True])
        eventually(lambda: "No commits" in str(console.get("health")["not_checked"]), True)
        reader.commit(asynchronous=False)
        eventually(lambda: console.get("groups/detail", name="g")["uncommitted_partitions"], 0)
        eventually(lambda: set(console.get("groups/history", name="g", range_s=180)["lag_records"]), {None, 0})
        expect_equal(causes(console, "g"), [("joined", "silent", None)])
        reader.close()


@check("console failures: a group keeps its past when its coordinator fails", needs=console_cluster.NEEDS, long=True, **ONLY)
def moved_group(context: Context) -> None:
    with console_cluster.SecuredCluster(context, {**SAMPLING, "offsets.topic.replication.factor": 3}) as cluster:
        confluent.create(context, "orders", 2, replicas=3)
        fill(context, "orders")
        stall(context, "g", ["orders"]).close()
        old = confluent.until(lambda: cluster.console("admin").get("groups/detail", name="g")["coordinator"], "no group is sampled")
        console = cluster.console("admin", old % 3 + 1)
        eventually(lambda: len(causes(console, "g")), 2)
        cluster.brokers[old].kill()
        eventually(lambda: console.get("groups/detail", name="g")["coordinator"] != old, True)
        expect_equal(len(causes(console, "g")), 2)
