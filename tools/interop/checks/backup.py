"""Backups of a broker under load. A broker that starts on each restore must serve everything that was acknowledged before it began."""

import contextlib
import itertools
import shutil
import struct
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from types import SimpleNamespace

from check import FRESH, check, expect
from client import run
from cluster import Cluster
from loop_disk import LoopDisk

from target import TEST_SETTINGS

from . import confluent
from .cluster import SETTINGS as CLUSTER_SETTINGS
from .cluster import wait_in_sync
from .corruption import tools
from .wire import Connection, array, string

ALTER_REPLICA_LOG_DIRS = 34
SETTINGS = {**TEST_SETTINGS, "millrace.wal.bytes": 16 << 20, "log.segment.bytes": 1 << 20, "log.segment.delete.delay.ms": 0,
            "log.retention.check.interval.ms": 100, "log.cleaner.backoff.ms": 50,
            "metadata.log.max.record.bytes.between.snapshots": 2048}
KEPT, COMPACTED, EXPIRING, GROUP, KEYS = "backup.kept", "backup.compacted", "backup.expiring", "backup-group", 200
# The configuration of each topic, and the size of the records in each of its partitions.
TOPICS = {
    KEPT: ({}, [20, 200]),
    COMPACTED: ({"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}, [2000]),
    # Retention truncates segments of this size step by step.
    EXPIRING: ({"segment.bytes": str(5 << 20), "retention.bytes": str(5 << 20)}, [8000]),
}
PARTITIONS = [(topic, index) for topic, (_, sizes) in TOPICS.items() for index in range(len(sizes))]
RETENTION_MS = 86_400_000


class Load:
    """Clients that are busy until the end of a `with` block. The value of each record begins with its offset."""

    def __init__(self, context, log_dirs=()):
        self.context, self.log_dirs = SimpleNamespace(bootstrap=context.bootstrap, broker=context.broker), log_dirs
        self.acked, self.committed = dict.fromkeys(PARTITIONS, 0), {}
        # Temporary topics with a lower number have their record, or are being deleted.
        self.created = self.deleted = 0
        self.is_over, self.pool, self.clients = threading.Event(), ThreadPoolExecutor(4), []

    def produce(self):
        from confluent_kafka import Producer
        producer = Producer({"bootstrap.servers": self.context.bootstrap, "enable.idempotence": True, "linger.ms": 0,
                             **confluent.QUIET})

        def done(error, message):
            expect(error is None, f"a record failed: {error}")
            self.acked[message.topic(), message.partition()] = message.offset() + 1

        for offset in itertools.takewhile(lambda _: not self.is_over.is_set(), itertools.count()):
            for topic, index in PARTITIONS:
                value = b"%d " % offset + bytes(TOPICS[topic][1][index])
                producer.produce(topic, value, key=b"%d" % (offset % KEYS), partition=index, on_delivery=done)
            while len(producer) > 100:
                producer.poll(0.01)
            time.sleep(0.0005)
            producer.poll(0)
        expect(producer.flush(60) == 0, "records are still in flight after 60 s")

    def commit(self):
        """Commits the ends of the logs, which is as far as a consumer can be."""
        from confluent_kafka import KafkaException, TopicPartition
        reader = confluent.consumer(self.context, GROUP)
        while not self.is_over.wait(0.005):
            ends = dict(self.acked)
            # Commits fail while the coordinator moves.
            with contextlib.suppress(KafkaException):
                results = reader.commit(offsets=[TopicPartition(*at, end) for at, end in ends.items()], asynchronous=False)
                if not any(result.error for result in results):
                    self.committed = ends
        reader.close()

    def create_and_delete(self):
        client = confluent.admin(self.context)
        while not self.is_over.wait(0.02):
            topic = f"temporary.{self.created}"
            confluent.create(self.context, topic, 1, {"retention.ms": str(RETENTION_MS + self.created)})
            confluent.produce(self.context, topic, [(0, topic)])
            self.created += 1
            if self.created > 3:
                self.deleted += 1
                confluent.wait_for_all(client.delete_topics([f"temporary.{self.deleted - 1}"]))

    def move(self):
        """Moves partitions from one log directory to the other, and back."""
        topics = array([string(topic) + array([struct.pack(">i", 0)]) for topic in (KEPT, "__consumer_offsets")])
        with Connection(self.context.broker.port, 60) as connection:
            for log_dir in itertools.takewhile(lambda _: not self.is_over.wait(0.5), itertools.cycle(self.log_dirs)):
                connection.call(ALTER_REPLICA_LOG_DIRS, 1, array([string(str(log_dir)) + topics]))

    def wait_for_more(self, records):
        end = min(self.acked.values()) + records

        def is_reached():
            for client in filter(Future.done, self.clients):
                client.result()
            return self.created and min(self.committed.values(), default=0) >= end

        confluent.until(is_reached, lambda: f"the clients make no progress: {self.acked}", 90)

    def back_up(self, context, log_dirs, name, *flags):
        """Makes a backup. Returns its path, and what it must contain."""
        backup = SimpleNamespace(path=context.work / name, acked=dict(self.acked), committed=self.committed)
        created = self.created
        tools(context, "backup", *log_dirs, "--to", backup.path, *flags, code=0)
        backup.temporary = {f"temporary.{number}" for number in range(self.deleted, created)}
        return backup

    def __enter__(self):
        for topic, (config, sizes) in TOPICS.items():
            confluent.create(self.context, topic, len(sizes), config, replicas=-1)
        bodies = [self.produce, self.commit, self.create_and_delete, *([self.move] if self.log_dirs else [])]
        self.clients = [self.pool.submit(body) for body in bodies]
        return self

    def __exit__(self, kind, *_):
        self.is_over.set()
        for client in [] if kind else self.clients:
            client.result(90)


def expect_records(context, backup):
    """Expects that each log is a prefix of the original with all acknowledged records. Returns the ends of the logs."""
    from confluent_kafka import TopicPartition
    ends, reader = {}, confluent.consumer(context, GROUP)
    for topic, (_, sizes) in TOPICS.items():
        for index, records in enumerate(confluent.read_partitions(context, topic, len(sizes))):
            at, offsets = (topic, index), [offset for offset, _ in records]
            start, end = reader.get_watermark_offsets(TopicPartition(*at), 30)
            expect(end >= backup.acked[at], f"{at} ends at {end}, but {backup.acked[at]} records were acknowledged")
            expect(all(value == b"%d " % offset + bytes(sizes[index]) for offset, value in records), f"{at} has wrong records")
            first = {KEPT: 0, EXPIRING: start, COMPACTED: max(0, end - KEYS)}[topic]
            expect([offset for offset in offsets if offset >= first] == list(range(first, end)), f"{at} lacks records")
            ends[at] = end
    for found in reader.committed([TopicPartition(*at) for at in PARTITIONS], 30):
        at = (found.topic, found.partition)
        expect(backup.committed[at] <= found.offset <= ends[at],
               f"{at} ends at {ends[at]}; the group had committed {backup.committed[at]}, and has {found.offset}")
    reader.close()
    return ends


def expect_topics(context, backup):
    from confluent_kafka.admin import ConfigResource
    client = confluent.admin(context)
    names = {name for name in client.list_topics(timeout=30).topics if name.startswith("temporary.")}
    expect(backup.temporary <= names, f"{backup.temporary - names} are missing")
    for name in names:
        resource = ConfigResource("topic", name)
        found = client.describe_configs([resource])[resource].result(30)["retention.ms"].value
        expect(int(found) == RETENTION_MS + int(name.split(".")[1]), f"{name} has retention.ms={found}")
    for name in sorted(backup.temporary)[:1]:
        expect(confluent.read_partitions(context, name, 1) == [[(0, name.encode())]], f"{name} lacks its record")


def expect_restorable(context, backup):
    # Retention must not delete records while they are compared.
    broker = context.broker = context.fresh({**SETTINGS, "log.retention.check.interval.ms": RETENTION_MS}, f"{backup.path.name}-restored")
    log_dirs = [broker.data / "first", broker.data / "second"]
    broker.overrides["log.dirs"] = ",".join(map(str, log_dirs))
    tools(context, "restore", backup.path, "--to", broker.overrides["log.dirs"], code=0)
    with broker:
        ends = expect_records(context, backup)
        expect_topics(context, backup)
        # A producer id that the logs already contain would make the broker refuse this record, or take it for a duplicate.
        [message] = confluent.produce(context, KEPT, [(0, b"new")])
        expect(message.offset() == ends[KEPT, 0], f"a new record has offset {message.offset()}, not {ends[KEPT, 0]}")
    errors = [line for line in broker.log.read_text().splitlines() if "ERROR" in line or "corrupt" in line]
    expect(not errors, f"the restored broker logs: {errors[:3]}")
    for log_dir in log_dirs:
        tools(context, "verify", log_dir, code=0)
    shutil.rmtree(broker.data)
    shutil.rmtree(backup.path)


def back_up_under_load(context, rates, include_stopped):
    """Makes a backup at each rate in MiB/s, where `None` is unlimited, and restores them all."""
    broker = context.broker = context.fresh(SETTINGS)
    log_dirs = [broker.data, broker.work / "second"]
    broker.overrides["log.dirs"] = ",".join(map(str, log_dirs))
    backups = []
    with broker:
        with Load(context, log_dirs) as load:
            load.wait_for_more(1000)
            for number, rate in enumerate(rates):
                load.wait_for_more(200)
                backups.append(load.back_up(context, log_dirs, f"running-{number}", *(["--max-rate", rate] if rate else [])))
        if include_stopped:
            broker.kill()
            backups.append(load.back_up(context, log_dirs, "killed"))
            broker.start()
    if include_stopped:
        backups.append(load.back_up(context, log_dirs, "stopped"))
    for backup in backups:
        expect_restorable(context, backup)
    context.note(f"{len(backups)} backups, up to {sum(backups[-1].acked.values())} records")
    return broker, log_dirs


def listing(log_dirs):
    return {path: (path.stat().st_size, path.stat().st_mtime_ns) for log_dir in log_dirs for path in log_dir.rglob("*")}


@check("backup: a restore has all acknowledged records, and a broker without its metadata log changes nothing", needs=("venv",),
       stage=FRESH, seconds=180, targets=("millrace",))
def under_load(context):
    broker, log_dirs = back_up_under_load(context, [None], include_stopped=False)
    shutil.rmtree(broker.data / "__cluster_metadata-0")
    before = listing(log_dirs)
    out, errors = run(broker.command(), code=1)
    expect("__cluster_metadata-0 is missing" in out + errors and "restore" in out + errors, f"output: {out}{errors}")
    expect(listing(log_dirs) == before, "the broker has changed its log directories")


@check("backup: many backups under load, of a killed and of a stopped broker, and onto a full disk", needs=("venv", "loop"),
       stage=FRESH, seconds=900, targets=("millrace",), long=True)
def many(context):
    broker, log_dirs = back_up_under_load(context, [None, 60, None, 25] * 3, include_stopped=True)
    backup = context.work / "last"
    tools(context, "backup", *log_dirs, "--to", backup, code=0)
    with LoopDisk(context.work, "ext4", 8) as disk:
        for arguments in (["backup", *log_dirs, "--to", disk.path], ["restore", backup, "--to", disk.path / "a", disk.path / "b"]):
            _, errors = run([broker.binary.with_name("millrace-tools"), *arguments], code=2)
            expect("the target is full" in errors, f"output of {arguments[0]}: {errors}")
            expect(not any(path.is_file() for path in disk.path.rglob("*")), f"{arguments[0]} has left files")


@check("backup: a broker of a cluster catches up after a restore, also without its copy of the metadata", needs=("venv", "jars"),
       stage=FRESH, seconds=400, targets=("millrace",), long=True)
def in_cluster(context):
    with Cluster(context.work, context.target.name, controllers=1, overrides=CLUSTER_SETTINGS) as cluster:
        context.broker, broker = cluster, cluster.brokers[1]
        with Load(context) as load:
            load.wait_for_more(500)
            backup = load.back_up(context, [broker.data], "backup")
            load.wait_for_more(500)
        for has_metadata in (True, False):
            broker.stop()
            shutil.rmtree(broker.data)
            tools(context, "restore", backup.path, "--to", broker.data, code=0)
            if not has_metadata:
                shutil.rmtree(broker.data / "__cluster_metadata-0", ignore_errors=True)
            broker.start()
            wait_in_sync(context, "after the restore", 120, answers=5)
        expect_records(context, SimpleNamespace(acked=load.acked, committed=load.committed))
        cluster.stop()
        tools(context, "compare", "--complete", *(each.data for each in cluster.brokers.values()), code=0)
