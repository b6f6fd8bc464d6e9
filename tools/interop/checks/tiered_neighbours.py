"""What a slow, failing or foreign store does to the other clients of a broker."""

import time
from concurrent.futures import ThreadPoolExecutor

import kafka_node
import object_store
from check import Context, check, expect
from faulty_bucket import Bucket

from . import confluent, controllers, share_workers
from .controllers import OPTIONS, three_nodes
from .share_workers import JOBS, call
from .startup import wait_for_log
from .tiered_operations import REMOTE, metric
from .tiered_reads import CORRUPT_MESSAGE, EARLIEST_LOCAL, FILLER, SETTINGS, TIERED, fetch, lookup, move_to_store
from .tiered_restore_cases import tool
from .tiered_store import expect_hidden

FOREIGN = f"a-{'B' * 21}A/0/{0:020}-{'C' * 21}A.log"
MANY = 120
# A segment that is rolled during a write stays local until the next check of retention.
RETENTION = {"log.retention.check.interval.ms": 500}


@check("tiered neighbours: a store without conditional writes and the prefix of another Kafka cluster are refused", **OPTIONS)
def refused_stores(context: Context) -> None:
    for number, (prefix, cause) in enumerate([("other/", "does not honour conditional"), ("a/b-", "segments of unknown topics")]):
        bucket = Bucket()
        bucket.has_conditions, bucket.objects[f"a/b-{FOREIGN}"] = number > 0, b"x"
        with context.fresh(SETTINGS | bucket.settings | {"rsm.config.key.prefix": prefix}, f"data{number}") as broker:
            wait_for_log(broker, f"ERROR.*{cause}", seconds=20)
        expect([key for key in bucket.objects if "/probes/" not in key] == [f"a/b-{FOREIGN}"], f"the objects: {list(bucket.objects)}")


@check("tiered neighbours: errors are paced and masked, and a hanging store delays no shutdown", **OPTIONS, long=True)
def failing_store(context: Context) -> None:
    bucket, admin = Bucket(), kafka_node.free_port()
    own = {"rsm.config.key.prefix": "hidden/", "rsm.config.key.prefix.mask": "true", "millrace.admin.listener": f"127.0.0.1:{admin}"}
    with ThreadPoolExecutor() as clients, context.fresh(SETTINGS | bucket.settings | own) as context.broker:
        port = context.broker.port
        confluent.create(context, JOBS, config=TIERED)
        move_to_store(context, port)
        bucket.objects |= {key: bytes(len(content)) for key, content in bucket.objects.copy().items() if key.endswith(".log")}
        confluent.until(lambda: fetch(port, [(JOBS, 0)]) == [(CORRUPT_MESSAGE, None)], "no fetch fails")
        began = time.monotonic()
        results = {fetch(port, [(JOBS, 0)], wait=600_000)[0] for _ in range(10)}
        expect(results == {(CORRUPT_MESSAGE, None)} and time.monotonic() - began > 0.9, f"a client can retry without a pause: {results}")
        expect(0 < metric(admin, f"{REMOTE}fetcherrors_total") < 50, "a waiting fetch repeats its read without a pause")
        expect_hidden(context.broker, "hidden/")
        bucket.delay_seconds = 600
        time.sleep(1)
        clients.submit(lookup, port, 0, TimeoutMs=600_000)
        clients.submit(fetch, port, [(JOBS, 0)], wait=600_000)
        time.sleep(1)
        began = time.monotonic()
        context.broker.stop(14)
        context.note(f"stopped in {time.monotonic() - began:.1f} s")


@check("tiered neighbours: a cluster from Kafka claims its prefix, which also has objects of deleted topics", **OPTIONS, long=True)
def own_prefix(context: Context) -> None:
    bucket = Bucket()
    with context.fresh(SETTINGS | bucket.settings) as context.broker:
        confluent.create(context, JOBS, config=TIERED)
        move_to_store(context, context.broker.port)
        context.broker.stop()
        bucket.objects = {key: content for key, content in bucket.objects.items() if "millrace" not in key}
        bucket.objects |= {FOREIGN.replace("/0/", f"/{partition}/"): b"x" for partition in range(1_100)}
        context.broker.start()
        move_to_store(context, context.broker.port)


@check("tiered neighbours: new replicas of many partitions wait for the store with few connections", **OPTIONS, long=True)
def many_replicas(context: Context) -> None:
    bucket, fast = Bucket(), RETENTION | {"millrace.tiering.roll.ms": 1_000, "remote.log.manager.task.interval.ms": 500}
    with three_nodes(context, controllers.SETTINGS | SETTINGS | bucket.settings | fast) as cluster:
        cluster.start()
        leader, config = cluster.brokers[1], TIERED | {"local.retention.ms": "1", "min.insync.replicas": "1"}
        topic = {"Name": JOBS, "NumPartitions": -1, "ReplicationFactor": -1,
                 "Assignments": [{"PartitionIndex": each, "BrokerIds": [1]} for each in range(MANY)],
                 "Configs": [{"Name": name, "Value": value} for name, value in config.items()]}
        confluent.until(lambda: not call(leader.port, "CreateTopics", {"Topics": [topic]})["Topics"][0]["ErrorCode"], "no topic")
        confluent.produce(context, JOBS, [(each, "old") for each in range(MANY)])
        for partition in range(MANY):
            confluent.until(lambda each=partition: lookup(leader.port, EARLIEST_LOCAL, each)["Offset"] == 1, "records stay on the disk", 60)
        expect(confluent.read_partitions(context, JOBS, MANY) == [[(0, b"old")]] * MANY, "a consumer of all partitions misses records")
        before, bucket.delay_seconds = leader.descriptors(), 600
        moves = [{"PartitionIndex": each, "Replicas": [1, 2]} for each in range(MANY)]
        call(leader.port, "AlterPartitionReassignments", {"Topics": [{"Name": JOBS, "Partitions": moves}]})
        time.sleep(5)
        added, bucket.delay_seconds = leader.descriptors() - before, 0
        expect(added < MANY // 2, f"the leader has {added} more descriptors")
        context.note(f"{added} more descriptors")
        confluent.until(lambda: not call(leader.port, "ListPartitionReassignments", {"Topics": None})["Topics"], "replicas are missing", 60)


@check("tiered neighbours: a share group of many partitions downloads few of them at a time, and gets all", **OPTIONS, long=True)
def wide_share_group(context: Context) -> None:
    from confluent_kafka import ShareConsumer
    admin, count = kafka_node.free_port(), 40
    own = RETENTION | {"millrace.tiering.roll.ms": 500, "millrace.admin.listener": f"127.0.0.1:{admin}", "millrace.shards": 1}
    with context.fresh(SETTINGS | share_workers.SETTINGS | object_store.directory(context.work / "bucket") | own) as context.broker:
        port = context.broker.port
        confluent.create(context, JOBS, count, TIERED | {"local.retention.ms": "1"})
        confluent.produce(context, JOBS, [(each, FILLER) for each in range(count)])
        for partition in range(count):
            confluent.until(lambda each=partition: lookup(port, EARLIEST_LOCAL, each)["Offset"] == 1, "records stay on the disk", 60)
        tool(context, "configs", "--alter --group slow --add-config share.auto.offset.reset=earliest")
        worker = ShareConsumer({"bootstrap.servers": context.bootstrap, "group.id": "slow", "max.poll.records": 1, **confluent.QUIET})
        worker.subscribe([JOBS])
        found = {it.partition() for it in confluent.until(lambda: list(worker.poll(0.2)), "the group gets nothing", 60)}
        time.sleep(1)
        downloaded = metric(admin, "millrace_tiering_downloaded_bytes_total") // len(FILLER)
        expect(downloaded < count * 3 // 4, f"the broker has downloaded {downloaded} partitions for {len(found)} records")
        confluent.until(lambda: found.update(it.partition() for it in worker.poll(0.2)) or len(found) == count, "records are missing", 60)
        worker.close()
