"""Mirrors between clusters of millrace: switches, failovers, and sources that lose records."""

import shutil
import time
from typing import Any

import object_store
from check import Context, Failed, check, expect
from client import run
from cluster import CombinedCluster, storage_tool
from console_api import Console

from . import confluent
from .health_views import ADMIN, expect_agreement, watched
from .many_shards import calls_between_shards, metric
from .mirror import OPTIONS, SETTINGS, WAIT_SECONDS, Mirror, Side, node, records, write
from .topic_policies import change_setting, error_of

WITH_ALERTS = OPTIONS | {"needs": ("venv", "prometheus")}


def begin_transaction(side: Side, name: str, topics: list[str]) -> Any:
    from confluent_kafka import Producer
    producer = Producer({"bootstrap.servers": side.bootstrap, "transactional.id": name, "transaction.timeout.ms": 600_000,
                         **confluent.QUIET})
    producer.init_transactions(WAIT_SECONDS)
    producer.begin_transaction()
    for topic in topics:
        producer.list_topics(topic, WAIT_SECONDS)
        producer.produce(topic, name, partition=0)
    expect(producer.flush(WAIT_SECONDS) == 0, f"{name} cannot write")
    return producer


def delete_records(side: Side, topic: str, offset: int) -> BaseException | None:
    from confluent_kafka import TopicPartition
    client = confluent.admin(side)
    return error_of(client.delete_records([TopicPartition(topic, 0, offset)]))


def committed(side: Side, group: str, new: int | None = None) -> int:
    """The offset of a group in the first partition of `orders`."""
    from confluent_kafka import TopicPartition
    reader = confluent.consumer(side, group)
    reader.committed([TopicPartition("orders", 0)], WAIT_SECONDS)
    if new is not None:
        reader.commit(offsets=[TopicPartition("orders", 0, new)], asynchronous=False)
    [found] = reader.committed([TopicPartition("orders", 0)], WAIT_SECONDS)
    reader.close()
    return found.offset


def setting(side: Side, topic: str, name: str) -> str:
    from confluent_kafka.admin import ConfigResource
    client = confluent.admin(side)
    [future] = client.describe_configs([ConfigResource("TOPIC", topic)]).values()
    return future.result(WAIT_SECONDS)[name].value


def expect_read_only(side: Side, topic: str) -> None:
    from confluent_kafka.admin import NewPartitions
    client = confluent.admin(side)
    errors = [delete_records(side, topic, -1), error_of(client.create_partitions([NewPartitions(topic, 9)])),
              change_setting(client, topic, "cleanup.policy", "compact"), change_setting(client, topic, "segment.ms", "5000"),
              error_of(client.delete_topics([topic]))]
    try:
        write(side, topic, 1)
        errors.append(None)
    except Failed as error:
        errors.append(error)
    expect(all("POLICY_VIOLATION" in str(error) for error in errors), f"changes of a mirrored topic: {errors}")


@check("mirroring: a planned switch keeps offsets, transactions, settings and groups", **OPTIONS)
def planned_switch(context: Context) -> None:
    from confluent_kafka.admin import NewPartitions
    with node(context, "source", {"log.retention.ms": -1}) as source, node(context, "copy", {"millrace.shards": 3}) as copy:
        mirror, client = Mirror(context, source, copy), confluent.admin(source)
        confluent.create(source, "orders", 2, {"segment.ms": 3_600_000})
        write(source, "orders", 100, 2, **{"compression.type": "zstd"})
        delete_records(source, "orders", 7)
        begin_transaction(source, "aborted", ["orders"]).abort_transaction()
        mirror.start()
        mirror.await_copy("orders")
        expect_read_only(copy, "orders")
        mirror.expect_refusal("Run --stop first", "--delete")
        copy.kill()
        confluent.create(source, "later")
        confluent.wait_for_all(client.create_partitions([NewPartitions("orders", 3)]))
        change_setting(client, "orders", "segment.ms", "7200000")
        write(source, "later", 5)
        write(source, "orders", 30, 3)
        copy.start()
        committed(copy, "moved", 11)
        committed(source, "moved", 40)
        mirror.await_copy("orders")
        delete_records(source, "orders", 9)
        pending = begin_transaction(source, "pending", ["orders"])
        mirror.await_copy("orders", "read_uncommitted")
        mirror.expect_refusal("nothing was changed", "--stop", "--quiet-ms", 0, "--timeout", 2000)
        pending.commit_transaction()
        committed(source, "readers", 42)
        mirror.switch_despite("group moved has offset 40 in the source and 11 here")
        expect(all(records(copy, it) == records(source, it) for it in ("orders", "later")), "the switch has lost records")
        found = [committed(copy, "readers"), committed(copy, "moved"), setting(copy, "orders", "retention.ms"),
                 setting(copy, "orders", "segment.ms")]
        expect(found == [42, 11, "-1", "7200000"], f"groups and settings: {found}")
        # One of these producers gets the id that the source has given the producer of the same five records.
        for _ in range(3):
            write(copy, "later", 5)
        expect(len(records(copy, "later")) == 20, "a new producer was mistaken for one of the source")
        write(source, "later", 2)
        mirror.await_text("later-0: only the source has its offsets from 5 to 6")
        mirror.expect_refusal("cannot be resumed", "--resume")
        mirror.command("--delete")
        mirror.expect_refusal("does not exist", "--describe")


@check("mirroring: a cluster fails over with a partial transaction, and its source returns as the standby", **OPTIONS)
def failover(context: Context) -> None:
    cluster = CombinedCluster(context.work / "standby", SETTINGS)
    console = Console(watched(cluster.nodes[0]).overrides[ADMIN])
    with node(context, "source") as source, cluster as standby:
        mirror, back = Mirror(context, source, standby, {"mirror.replication.factor": 3}), Mirror(context, standby, source)
        for topic in ("orders", "bills"):
            confluent.create(source, topic, 3)
            write(source, topic, 30, 3)
        mirror.start()
        partial = begin_transaction(source, "partial", ["orders", "bills"])
        mirror.await_copy("bills", "read_uncommitted")
        for harmful in (r"(a\g<1>?\g<1>?\g<1>?)", r"()(?:\1{1000000}){1000000}.*"):
            mirror.expect_refusal("invalid regular expression", "--describe", "--topics", harmful)
        mirror.command("--pause", "--topics", "bills")
        confluent.until(lambda: "PAUSED" in {it["state"] for it in mirror.describe()["partitions"]}, "not all brokers pause")
        partial.commit_transaction()
        write(source, "bills", 4, text="diverging")
        change_setting(confluent.admin(source), "bills", "delete.retention.ms", "7")
        confluent.until(lambda: setting(standby, "bills", "delete.retention.ms") == "7", "a paused topic keeps its settings", WAIT_SECONDS)
        mirror.await_copy("orders")
        confluent.until(lambda: [it["lag"] for it in console.get("diagnostics/mirrors", sort="lag")["items"]] == [0] * 5 + [5],
                        lambda: f"the console has {console.get('diagnostics/mirrors')}")
        source.kill()
        mirror.expect_refusal("--accept-loss", "--stop", "--timeout", 1000)
        report = mirror.command("--stop", "--accept-loss")
        expect("from offset 10, which is partial if the source has committed it in orders-0" in report
               and "bills-0: only the source has its offsets from 11 to 15" in report, report)
        begin_transaction(standby, "partial", ["bills"]).commit_transaction()
        source.start()
        back.command("--create", *back.configuration())
        back.expect_refusal("already exists", "--start", "--topics", ".*")
        back.expect_refusal("bills-0: the offsets from 11 to 15", "--start", "--topics", ".*", "--reverse")
        back.command("--start", "--topics", ".*", "--reverse", "--accept-loss")
        back.switch_despite("bills: min.insync.replicas is 2 in the source", "orders: min.insync.replicas is 2 in the source")
        expect(len(back.await_copy("bills")) == 31, "a transaction hangs, or the aborted one is visible")
        expect(any(b"diverging 3" in it.read_bytes() for it in source.data.glob("*-stray/*.log")), "nothing is quarantined")


@check("mirroring: backups keep the transactions that only the source's coordinators know", **OPTIONS)
def backups(context: Context) -> None:
    with node(context, "source") as source, node(context, "copy") as copy:
        def restore(name: str) -> None:
            run([storage_tool(), "backup", copy.data, "--to", context.work / name], seconds=WAIT_SECONDS)
            copy.kill()
            shutil.rmtree(copy.data)
            run([storage_tool(), "restore", context.work / name, "--to", copy.data], seconds=WAIT_SECONDS)
            copy.start()
        for side, topic in ((copy, "own"), (source, "orders")):
            confluent.create(side, topic)
            begin_transaction(side, "first", [topic]).commit_transaction()
        mirror, pending = Mirror(context, source, copy), begin_transaction(source, "pending", ["orders"])
        mirror.start()
        mirror.await_copy("orders", "read_uncommitted")
        restore("mirroring")
        pending.commit_transaction()
        mirror.switch()
        mirror.command("--delete")
        restore("stopped")
        expect([it[-1] for it in records(copy, "orders")] == [b"first", b"pending"], "a backup has aborted a transaction")


@check("mirroring: a source that loses, expires, deletes or replaces records stops only those partitions", **WITH_ALERTS)
def broken_source(context: Context) -> None:
    causes = {"shorter": "the source has lost the offsets from 5 to 9", "rewritten": "the source has other records before offset 10",
              "expired": "the source has deleted the offsets from 10 to 11", "deleted": "the source has deleted the topic",
              "recreated": "the source has created the topic anew"}
    with node(context, "source") as source, watched(node(context, "copy")) as copy:
        mirror, backup = Mirror(context, source, copy), context.work / "backup"
        for topic in [*causes, "intact"]:
            confluent.create(source, topic)
            write(source, topic, 5 if topic in ("shorter", "rewritten") else 10)
        source.stop()
        shutil.copytree(source.data, backup)
        source.start()
        for topic in ("shorter", "rewritten"):
            write(source, topic, 5)
        mirror.start()
        copies = {topic: mirror.await_copy(topic) for topic in causes}
        source.stop()
        shutil.rmtree(source.data)
        source.start()
        mirror.await_text("but the mirror copies")
        expect_agreement(copy, "mirrors cannot follow their source")
        copy.kill()
        source.stop()
        shutil.rmtree(source.data)
        backup.rename(source.data)
        client = confluent.admin(source.start())
        confluent.wait_for_all(client.delete_topics(["deleted", "recreated"]))
        confluent.create(source, "recreated")
        for topic in ("rewritten", "expired", "recreated", "intact"):
            write(source, topic, 20, text="other")
        delete_records(source, "expired", 12)
        copy.start()
        mirror.await_text(*(f"{topic}-0: {cause}" for topic, cause in causes.items()))
        mirror.await_copy("intact")
        expect_agreement(copy, "mirrored partitions have failed")
        expect({topic: records(copy, topic) for topic in causes} == copies, "a failed copy has changed")
        mirror.expect_refusal("shorter-0: the source has lost", "--recover", "--topics", "shorter")
        mirror.expect_refusal("deleted-0: the source has deleted the topic", "--recover", "--accept-loss")
        for topic in ("shorter", "rewritten", "expired"):
            mirror.await_copy(topic)
        expect(len(list(copy.data.glob("*-stray"))) == 3, f"quarantined: {list(copy.data.glob('*-stray'))}")
        mirror.command("--recover", "--topics", "shorter,intact")
        source.stop()
        copy.stop()
        copy.start()
        mirror.await_text(f"deleted-0: {causes['deleted']}")
        mirror.command("--stop", "--accept-loss")
        found = [setting(copy, topic, "retention.ms") for topic in ("deleted", "recreated", "intact")]
        expect(found == ["-1", "-1", "604800000"], f"only the copies that the source lacks have to keep all records: {found}")


@check("mirroring: copies are compacted and tiered, and a throttle slows them down", **OPTIONS)
def compaction_and_tiering(context: Context) -> None:
    from confluent_kafka import Producer
    fast = {"log.cleaner.backoff.ms": 100, "log.retention.check.interval.ms": 100, "log.initial.task.delay.ms": 0}
    store = object_store.directory(context.work / "store") | {
        "remote.log.manager.task.interval.ms": 200, "rlmm.config.remote.log.metadata.topic.num.partitions": 1}
    with node(context, "source", fast) as source, node(context, "copy", fast | store) as copy:
        mirror, client = Mirror(context, source, copy, {"mirror.throttled.rate": 200_000}), confluent.admin(copy)
        confluent.create(source, "state", config={"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0})
        confluent.create(source, "events", config={"internal.segment.bytes": 100_000})
        producer = Producer({"bootstrap.servers": source.bootstrap, **confluent.QUIET})

        def update_keys() -> None:
            for key in "abcabca":
                producer.produce("state", "value", key)
                producer.flush(WAIT_SECONDS)
                time.sleep(0.01)
            confluent.until(lambda: len(records(source, "state")) == 4, "the source does not compact", WAIT_SECONDS)
        update_keys()
        write(source, "events", 1000, text="x" * 1000, **{"batch.size": 20_000})
        began = time.monotonic()
        mirror.start()
        mirror.await_copy("events")
        expect(time.monotonic() - began > 3, "1 MB has passed the throttle too fast")
        mirror.await_copy("state")
        update_keys()
        mirror.await_copy("state")
        errors = [change_setting(client, "events", *it) for it in (("remote.storage.enable", "true"), ("local.retention.ms", "1"))]
        expect(not any(errors), errors)
        confluent.until(lambda: all(int(it.stem) == 1000 for it in copy.data.glob("events-0/*.log")), "records stay local", WAIT_SECONDS)
        copy.kill()
        write(source, "events", 10)
        copy.start()
        mirror.await_copy("events")


@check("mirroring: tombstones that the source removes during an outage fail the partition, also with new settings", **OPTIONS)
def missed_tombstones(context: Context) -> None:
    from confluent_kafka import Producer
    with node(context, "source", {"log.cleaner.backoff.ms": 100}) as source, node(context, "copy") as copy:
        mirror, client = Mirror(context, source, copy), confluent.admin(source)
        producer = Producer({"bootstrap.servers": source.bootstrap, **confluent.QUIET})

        def put(key: str, value: str | None) -> list[bytes]:
            # A wrong clock must not make the copy look recent.
            producer.produce("state", value, key, timestamp=int(time.time() * 1000) + 1_800_000)
            producer.flush(WAIT_SECONDS)
            return [record[3] for record in records(source, "state")]
        confluent.create(source, "state", config={"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0})
        put("deleted", "value")
        put("kept", "value")
        mirror.start()
        before = mirror.await_copy("state")
        copy.kill()
        expect(not change_setting(client, "state", "delete.retention.ms", "1"), "the source refuses the setting")
        put("deleted", None)
        confluent.until(lambda: b"deleted" not in put("other", "value"), "the source keeps the tombstone", WAIT_SECONDS)
        copy.start()
        mirror.await_text("FAILED", "may have removed tombstones after offset 2")
        expect(records(copy, "state") == before, "the copy has continued without the tombstone")
        # A new copy also has to be complete within that time.
        expect(not change_setting(client, "state", "delete.retention.ms", "172800000"), "the source refuses the setting")
        confluent.until(lambda: setting(copy, "state", "delete.retention.ms") == "172800000", "the setting does not follow", WAIT_SECONDS)
        mirror.command("--recover", "--accept-loss")
        confluent.until(lambda: {it[3] for it in records(copy, "state")} == {b"kept", b"other"}, "no new copy", WAIT_SECONDS)


@check("mirroring: with 31 shards, records need no calls between shards, and one connection for each shard", **OPTIONS)
def counts(context: Context) -> None:
    shards, partitions, rounds = 31, 62, 5
    large = node(context, "copy", {"millrace.shards": shards, "millrace.shards.active": shards})
    del large.overrides["millrace.shards.shuffle.ms"]
    large.add_log_dir()
    with watched(node(context, "source")) as source, watched(large) as copy:
        def stored() -> int:
            return sum(metric(copy, "kafka_log_log_logendoffset", "orders"))

        def sent() -> int:
            """The first shard calls the others for each scrape."""
            return sum(metric(copy, "millrace_cross_shard_calls_sent_total", 'shard="[1-9]'))

        def copy_more(records: int) -> int:
            """Returns the calls between shards."""
            goal, calls = stored() + records, sent()
            write(source, "orders", records, partitions)
            confluent.until(lambda: stored() == goal, lambda: f"{stored()} of {goal} records are copied", WAIT_SECONDS)
            return sent() - calls
        confluent.create(source, "orders", partitions)
        mirror = Mirror(context, source, copy, {"mirror.refresh.interval.ms": 3_600_000})
        mirror.start()
        calls = [copy_more(partitions) for _ in range(rounds)]
        connections = sum(metric(source, "millrace_connections"))
        # The work of the start may last for some rounds.
        expect(min(calls) == 0, f"calls between shards in each round: {calls}")
        earlier = calls_between_shards(copy)
        confluent.until(lambda: calls_between_shards(copy) > earlier, "the metrics lack the calls of shards without requests")
        expect(shards <= connections <= shards + 4, f"the source has {connections} connections")
