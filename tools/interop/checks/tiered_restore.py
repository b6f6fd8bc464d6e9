"""Restores from the bucket after all disks are deleted."""

import json
import shutil
import subprocess
import time
from pathlib import Path

import object_store
from check import Context, check, expect
from client import run
from cluster import Cluster, random_id, storage_tool

from target import Broker

from . import confluent
from .confluent import until, wait_for_all
from .controllers import OPTIONS, SHORT_SESSIONS, three_nodes, wait_for_voters

FAST = {**SHORT_SESSIONS, "remote.log.manager.task.interval.ms": 100, "millrace.tiering.roll.ms": 200,
        "millrace.tiering.checkpoint.interval.ms": 200, "rlmm.config.remote.log.metadata.topic.num.partitions": 2,
        "transaction.state.log.num.partitions": 2, "millrace.admin.listener": ""}
TIERED = {"remote.storage.enable": "true"}
INPUT_RECORDS = 5000
# Each transaction writes its number to all of them, and commits the next one as its offset in "input".
OUTPUTS = [("fast", 0), ("fast", 1), ("slow", 0)]


def command(node: Broker, *flags: object) -> list:
    if hasattr(node, "configure"):
        node.configure()
        file = node.file
    else:
        file = node.data.with_suffix(".properties")
        settings = {"listeners": f"PLAINTEXT://{node.bootstrap}", "log.dirs": node.data, **node.overrides}
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return [storage_tool(), "storage", "restore", "--output", "json", "--config", file, *flags]


def restore(node: Broker, *flags: object, code: int = 0) -> dict:
    return json.loads(run(command(node, *flags), code=code, seconds=90)[0])


def execute(cluster_id: str | None = None) -> tuple:
    return "--execute", "--take-over", "--cluster-id", cluster_id or random_id()


def expect_refusal(node: Broker, text: str, *flags: object) -> None:
    errors = restore(node, *flags, code=1)["errors"]
    expect(text in errors[0], f"expected '{text}' in {errors}")


def rows(report: dict, topic: str) -> list[dict]:
    return [row for row in report["partitions"] if row["topic"] == topic]


def wait_for_uploads(node: Broker, *topics: str) -> None:
    """Waits until a dry run finds all that was written to these topics. Without topics, waits for all transactions."""
    now, last = time.time() * 1000, {}

    def is_uploaded() -> bool:
        last.update(json.loads(subprocess.run(command(node), check=False, capture_output=True, timeout=60).stdout))
        return (last.get("checkpoint_ms" if topics else "cut_ms", 0) > now
                and all(row["missing_offsets"] == 0 for topic in topics for row in rows(last, topic)))
    until(is_uploaded, lambda: f"the bucket is behind: {last}", 60)


def stall_slow_topic(context: Context, node: Broker, lag_seconds: int = 8) -> None:
    """Ends its uploads after the transactions so far. A cut may precede them by half of the later lag, so this pauses for that long."""
    wait_for_uploads(node)
    disable_uploads(context, "slow", "true")
    time.sleep(lag_seconds / 2)
    wait_for_uploads(node)


def create_topics(context: Context, replicas: int = 1) -> None:
    for topic, partitions in ("input", 1), ("fast", 2), ("slow", 1):
        confluent.create(context, topic, partitions, TIERED, replicas)
    confluent.produce(context, "input", [(0, str(number)) for number in range(INPUT_RECORDS)])


def transact(context: Context, numbers: range) -> None:
    from confluent_kafka import Producer, TopicPartition
    producer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": "copier", "linger.ms": 0, "log_level": 0})
    group = confluent.consumer(context, "copier")
    producer.init_transactions(60)
    for topic, _ in OUTPUTS:
        producer.list_topics(topic, 30)
    for number in numbers:
        producer.begin_transaction()
        for topic, partition in OUTPUTS:
            producer.produce(topic, str(number), partition=partition)
        producer.send_offsets_to_transaction([TopicPartition("input", 0, number + 1)], group.consumer_group_metadata(), 60)
        producer.commit_transaction(60)
    group.close()


def committed(context: Context, group: str, topic: str) -> int:
    from confluent_kafka import TopicPartition
    reader = confluent.consumer(context, group)
    offset = reader.committed([TopicPartition(topic, 0)], 60)[0].offset
    reader.close()
    return offset


def read(context: Context, *partitions: tuple[str, int]) -> list[list[int]]:
    return [[int(message.value()) for message in found] for found in messages(context, *partitions)]


def messages(context: Context, *partitions: tuple[str, int], isolation: str = "read_committed") -> list[list]:
    from confluent_kafka import OFFSET_BEGINNING, KafkaError, TopicPartition
    settings = {"isolation.level": isolation, "enable.partition.eof": True, "fetch.wait.max.ms": 10}
    reader = confluent.consumer(context, "reader", **settings)
    reader.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in partitions])
    found, ended = {partition: [] for partition in partitions}, set()
    while len(ended) < len(found):
        message = reader.poll(30)
        expect(message is not None, f"only {ended} can be read to the end")
        if message.error():
            expect(message.error().code() == KafkaError._PARTITION_EOF, str(message.error()))
            ended.add((message.topic(), message.partition()))
        else:
            found[message.topic(), message.partition()].append(message)
    reader.close()
    return list(found.values())


def whole_transactions(context: Context) -> int:
    """Expects the same transactions in all partitions and in the group's offset. Returns their number."""
    count, found = committed(context, "copier", "input"), read(context, *OUTPUTS)
    expect(found == [list(range(count))] * len(OUTPUTS), f"the group is at {count}, but the partitions have {found}")
    return count


def disable_uploads(context: Context, topic: str, value: str) -> None:
    run([storage_tool(), "configs", "--bootstrap-server", context.bootstrap, "--alter", "--topic", topic,
         "--add-config", f"remote.log.copy.disable={value}"])


def lose(*nodes: Broker) -> None:
    for node in nodes:
        node.kill()
    for node in nodes:
        shutil.rmtree(node.data)


def single_node(context: Context, name: str = "data", settings: dict | None = None) -> Broker:
    context.broker = context.fresh({**FAST, **object_store.directory(context.work / "bucket"), **(settings or {})}, name)
    return context.broker


@check("tiered restore: a node returns with its metadata, offsets and whole transactions", **OPTIONS)
def whole_node(context: Context) -> None:
    from confluent_kafka import TopicPartition
    authorizer = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}

    def tool(name: str, arguments: str) -> str:
        return run([storage_tool(), name, "--bootstrap-server", context.bootstrap, *arguments.split()])[0]

    def describe() -> list[str]:
        return [tool("acls", "--list"), tool("configs", "--describe --user ada"), tool("configs", "--describe --topic slow")]

    with single_node(context, settings=authorizer) as node:
        create_topics(context)
        confluent.create(context, "local")
        confluent.produce(context, "local", [(0, "1")])
        tool("acls", "--add --allow-principal User:ada --operation Read --topic fast")
        tool("configs", "--alter --user ada --add-config SCRAM-SHA-256=[password=secret]")
        transact(context, range(5))
        stall_slow_topic(context, node)
        transact(context, range(5, 8))
        client, plain = confluent.admin(context), confluent.consumer(context, "plain")
        wait_for_all(client.delete_records([TopicPartition("input", 0, 3)]))
        plain.commit(offsets=[TopicPartition("slow", 0, 16), TopicPartition("input", 0, 77)], asynchronous=False)
        plain.close()
        wait_for_uploads(node, "fast", "input")
        before, flags = describe(), execute()
        expect_refusal(node, "is not empty", *flags)
        lose(node)

        report = restore(node, *flags)
        lost = {row["topic"]: (row["missing_offsets"], row["aborted_transactions"]) for row in report["partitions"]}
        expect(lost == {"fast": (0, 3), "slow": (6, 0), "input": (0, 0), "local": (1, 0)}, f"the report has {lost}")
        expect(report["cut_limited_by"] == "slow-0", f"the report is {report}")
        (node.data / "millrace-restore-required").touch()
        expect(restore(node, *flags) == report, "an interrupted restore ends differently")
        expect(not restore(node, *flags)["executed"], "a complete restore is repeated")
        node.start()
        expect(describe() == before, f"the metadata have changed from {before}")
        expect(whole_transactions(context) == 5, "the cut is not before the first transaction that is incomplete")
        expect(read(context, ("input", 0), ("local", 0)) == [list(range(3, INPUT_RECORDS)), []], "other records have returned")
        offsets = [committed(context, "plain", topic) for topic in ("slow", "input")]
        expect(offsets == [10, 77], f"the group has the offsets {offsets}")
        transact(context, range(5, 7))
        expect(whole_transactions(context) == 7, "new transactions are missing")
        wait_for_uploads(node, "fast")
        lose(node)
        expect_refusal(node, "has been used", *flags)


def contents(bucket: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in bucket.rglob("*") if path.is_file()}


@check("tiered restore: damage, topics after the last checkpoint, and a cluster that still runs", long=True, **OPTIONS)
def damage(context: Context) -> None:
    from confluent_kafka import TopicPartition
    bucket, rarely = context.work / "bucket", {"millrace.tiering.checkpoint.interval.ms": 2_000_000_000}
    old = single_node(context, "old")
    expect_refusal(old, "no cluster of millrace owns")
    with old:
        confluent.create(context, "holes", config=TIERED)
        for number in range(3):
            confluent.produce(context, "holes", [(0, str(number))])
            until(lambda number=number: len(list(bucket.glob("holes-*/0/*.rsm-manifest"))) > number, "the record is not uploaded")

        def is_idle() -> bool:
            names = set(bucket.rglob("*.checkpoint"))
            time.sleep(1)
            return bool(names) and names == set(bucket.rglob("*.checkpoint"))
        until(is_idle, "an idle node keeps writing checkpoints")
    old.overrides |= rarely
    saved = set(bucket.rglob("*.metadata"))
    with old:
        until(lambda: set(bucket.rglob("*.metadata")) - saved, "a start does not save the metadata")
        confluent.create(context, "late", 2, TIERED)
        confluent.produce(context, "late", [(1, "7")])
        until(lambda: list(bucket.glob("late-*/1/*.rsm-manifest")), "the new topic is not uploaded")
        sorted(bucket.glob("holes-*/0/*.log"))[1].write_bytes(b"short")
        max(bucket.rglob("*.checkpoint")).write_bytes(b"corrupt")
        new, before = single_node(context, "new", rarely), contents(bucket)
        losses = restore(new)["losses"]
        expect(len(losses) == 3, f"expected a checkpoint, a segment and a hole in {losses}")
        expect_refusal(new, "--accept-loss", *execute())
        expect_refusal(new, "may still run", "--execute", "--accept-loss", "--cluster-id", random_id())
        expect(contents(bucket) == before and not new.data.exists(), "a dry run or a refused restore has changed something")

        first = random_id()
        with subprocess.Popen(command(new, "--accept-loss", *execute(first)), stdout=subprocess.DEVNULL) as interrupted:
            until(lambda: first in (bucket / "millrace/owner.json").read_text(), "the owner does not change")
            interrupted.kill()
        shutil.rmtree(new.data, ignore_errors=True)
        restore(new, "--accept-loss", *execute())
        context.broker, before = old, contents(bucket)
        confluent.produce(context, "late", [(1, "8")])
        until(lambda: "restored from this one" in old.log.read_text(), "the old cluster does not notice the restore")
        time.sleep(1)
        expect(contents(bucket) == before, "the old cluster still writes")
    with new as context.broker:
        reader, client = confluent.consumer(context, "reader"), confluent.admin(context)
        reader.assign([TopicPartition("holes", 0, 0)])
        expect(confluent.read(reader, 1)[0].value() == b"0", "the record before the hole is lost")
        expect(all(message.error() for message in reader.consume(10, 2)), "a consumer skips the hole")
        reader.close()
        wait_for_all(client.delete_records([TopicPartition("holes", 0, 2)]))
        found = read(context, ("holes", 0), ("late", 1))
        expect(found == [[2], [7]], f"the partitions have {found}")


@check("tiered restore: a transaction whose marker is not in the bucket is aborted", long=True, **OPTIONS)
def open_transaction(context: Context) -> None:
    from confluent_kafka import Producer
    with single_node(context) as node:
        confluent.create(context, "open", config=TIERED)
        producer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": "open", "log_level": 0})
        producer.init_transactions(60)
        wait_for_uploads(node)
        producer.begin_transaction()
        producer.produce("open", "1")
        producer.flush(30)
        until(lambda: len(list(node.data.glob("open-0/*.log"))) == 2, "the segment is not rolled")
        producer.commit_transaction(60)
        wait_for_uploads(node, "open")
        lose(node)
        max((context.work / "bucket").glob("open-*/0/*.rsm-manifest")).unlink()
        restore(node, *execute())
        node.start()
        confluent.produce(context, "open", [(0, "2")])
        expect(read(context, ("open", 0)) == [[2]], "the transaction is visible or still open")
        until(lambda: rows(restore(node), "open")[0]["end_offset"] == 3, "the record is not uploaded")
        lose(node)
        restore(node, *execute())
        node.start()
        expect(read(context, ("open", 0)) == [[2]], "a second restore changes the outcome")


@check("tiered restore: a cluster returns from S3, and then again with other nodes", long=True,
       **{**OPTIONS, "needs": ("venv", "seaweedfs"), "seconds": 300})
def whole_cluster(context: Context) -> None:
    with object_store.S3(context.work) as s3:
        settings = {**FAST, **s3.settings("prefix/"), "millrace.tiering.checkpoint.interval.ms": 1000,
                    "remote.log.manager.task.interval.ms": 500, "millrace.tiering.roll.ms": 1000,
                    "rsm.config.compression.enabled": "true", "rsm.config.chunk.size": 1024}
        with three_nodes(context, settings) as cluster:
            first = cluster.start().nodes[0]
            create_topics(context, replicas=3)
            transact(context, range(10))
            wait_for_uploads(first, "input")
            wait_for_uploads(first)
            transact(context, range(10, 100))
            lose(*cluster.nodes)
            flags = execute()
            reports = [restore(node, *flags) for node in cluster.nodes]
            wait_for_voters(cluster.start())
            count = whole_transactions(context)
            expect(count >= 10, f"only {count} transactions have returned")
            context.note(f"{count} of 100 transactions, {[row['aborted_transactions'] for row in reports[0]['partitions']]} aborted")
            first.stop()
            transact(context, range(count, count + 10))
            stall_slow_topic(context, first)
            transact(context, range(count + 10, count + 30))
            wait_for_uploads(first, "fast")
            lose(*cluster.nodes)
        context.broker = smaller = Cluster(context.work / "new", brokers=2, controllers=1, overrides=settings, controller_kind="millrace")
        expect_refusal(smaller.brokers[1], "a controller first", *execute(smaller.id))
        for node in smaller.nodes:
            restore(node, "--brokers", "1,2", *execute(smaller.id))
        with smaller:
            expect(whole_transactions(context) == count + 10, "the second restore has another cut")
