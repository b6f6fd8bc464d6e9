"""Lets a broker store a little of everything, and describes what a broker serves.

Nothing that is stored expires, so the description stays true.
"""

import struct
import subprocess
import time

import kafka_node
from check import expect
from provision import ROOT

from . import confluent, release_features, wire
from .release_client import BROKER_RESOURCE, CREATE_PARTITIONS, STAMP, TOPIC_RESOURCE, Client
from .wire import array, string

LOG_DIRS = ("first", "second")
# The folder with the WAL directories. Data that has it also has everything of `release_features`.
WAL_VOLUME = "wal"
LAST_VALUE = b"acknowledged just before the kill"
SETTINGS = {
    "log.retention.ms": -1, "log.message.timestamp.after.max.ms": 2**63 - 1, "offsets.retention.minutes": 2**31 - 1,
    "offsets.topic.num.partitions": 2, "group.initial.rebalance.delay.ms": 0, "log.cleaner.backoff.ms": 100,
    "log.flush.offset.checkpoint.interval.ms": 200, "millrace.admin.listener": "", "millrace.wal.bytes": 16 << 20,
}


def broker_on(context, directory, shards):
    """Returns a broker whose log directories are in `directory`."""
    log_dirs = ",".join(str(directory / name) for name in LOG_DIRS)
    broker = context.fresh({**SETTINGS, "log.dirs": log_dirs, "millrace.shards": shards}, directory.name)
    if (directory / WAL_VOLUME).exists():
        broker.overrides |= {
            **release_features.SETTINGS,
            "millrace.wal.dirs": ",".join(str(directory / WAL_VOLUME / name) for name in LOG_DIRS),
            "listeners": f"PLAINTEXT://{broker.bootstrap},SASL_PLAINTEXT://{broker.host}:{kafka_node.free_port()}",
        }
    return broker


def keyed_batch(key, value):
    """A batch of one record, with a key of two bytes and a value of 64 to 8,000."""
    body = b"\0\0\0" + wire.varint(len(key)) + key + wire.varint(len(value)) + value + b"\0"
    checked = wire.batch([value], stamp=STAMP)[21:61] + wire.varint(len(body)) + body
    return struct.pack(">qiibI", 0, 9 + len(checked), -1, 2, wire.crc32c(checked)) + checked


def describe(broker):
    """Returns sorted lines with everything that a broker serves."""
    with Client(broker) as client:
        cluster, topics = client.metadata()
        lines = [f"cluster {cluster}"]
        lines += [f"default {name}={value}" for name, value in client.stored_configs(BROKER_RESOURCE, "").items()]
        for topic, partitions in topics.items():
            configs = client.stored_configs(TOPIC_RESOURCE, topic)
            lines += [f"config {topic} {name}={value}" for name, value in configs.items()]
            # Each start stores the open transactions again.
            for partition in range(partitions if topic != "__transaction_state" else 0):
                lines += client.partition(topic, partition, configs.get("cleanup.policy") == "compact")
        if release_features.TOPIC in topics:
            lines += release_features.describe(client, sasl_port=int(broker.overrides["listeners"].rsplit(":", 1)[1]))
        return sorted([*lines, *client.groups()])


def write_first_run(client):
    """What a clean shutdown puts into segments, indexes, snapshots and checkpoint files."""
    small_segments = ("internal.segment.bytes", "2048")
    client.create("orders", 3, [("max.message.bytes", "500000"), ("retention.bytes", "1000000000")])
    client.create("rolled", configs=[small_segments])
    client.create("compacted", configs=[small_segments, ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")])
    client.create("recreated")
    client.create("idempotent")
    for number in range(40):
        client.append("orders", [b"order %d" % number] * 2, number % 3)
        client.append("rolled", [b"%03d" % number * 50], stamp=STAMP + number)
        client.produce("compacted", keyed_batch(b"k%d" % (number % 3), b"%03d" % number * 40))
    # Enough for index entries and a segment checkpoint.
    for _ in range(8):
        client.append("orders", [b"indexed" * 5_000], 1)
    client.produce("orders", wire.compress(wire.batch([b"compressed"] * 5, stamp=STAMP)))
    client.append("recreated", [b"of the deleted topic"] * 9)
    client.delete_records("recreated", 5)
    client.delete_records("rolled", 12)
    client.append_idempotently("idempotent")
    client.commit("early", "orders", 0, 7)
    client.commit("late", "orders", 1, 3)
    client.join_and_leave("early")
    expect(client.alter(BROKER_RESOURCE, "", "message.max.bytes", "900000") == 0, "the default of the brokers cannot be altered")
    release_features.write_first_run(client)


def write_second_run(client, directory):
    """What checkpoints record while the broker runs, and then what only the write-ahead log has."""
    client.succeed(wire.DELETE_TOPICS, 1, array([string("recreated")]) + struct.pack(">i", 10_000), lambda data: [wire.deleted_topic(data)])
    client.create("recreated")
    client.delete_records("orders", 4)
    client.append("rolled", [b"written when the partition is idle"])

    def has_segment_checkpoint():
        client.append("orders", [b"makes a checkpoint due"], 1)
        # Releases differ in the name of the file. Apart from the write-ahead log, no other one begins like this.
        files = [file for file in directory.glob("*/millrace-*") if file.suffix != ".tmp" and 100 < file.stat().st_size < 1 << 20]
        return any(file.read_bytes().startswith(b"millr") for file in files)
    confluent.until(has_segment_checkpoint, "there is no segment checkpoint")
    release_features.write_second_run(client)
    client.create("late", 2, [("segment.ms", "3600000")])
    expect(client.alter(TOPIC_RESOURCE, "orders", "max.message.bytes", "600000") == 0, "the topic cannot be altered")
    client.call(CREATE_PARTITIONS, 0, array([string("orders") + struct.pack(">ii", 4, -1)]) + struct.pack(">i?", 10_000, False))
    client.append_idempotently("late")
    client.commit("late", "orders", 1, 9)
    # An item that is stored out of line.
    client.append("late", [b"medium" * 6_000], 1)
    for topic, partition in (("orders", 0), ("orders", 1), ("orders", 2), ("orders", 3), ("recreated", 0), ("late", 1)):
        client.append(topic, [LAST_VALUE], partition)


def pack(directory, archive, folders=(*LOG_DIRS, WAL_VOLUME)):
    """Packs all folders of a directory. Blocks of zeros become holes, which take no time to unpack."""
    sparse = directory.with_name("sparse")
    subprocess.run(["cp", "-r", "--sparse=always", directory, sparse], check=True)
    subprocess.run(["tar", "--create", "--sparse", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--remove-files",
                    "--use-compress-program=gzip -9n", "--file", archive, "--directory", sparse, *folders], check=True)
    sparse.rmdir()


def record(context, folder):
    """Writes `killed.tar.gz`, `clean.tar.gz` and `served.txt` into a folder."""
    directory, clock = context.work / "recorded", context.work / "future_clock.so"
    for name in LOG_DIRS:
        (directory / WAL_VOLUME / name).mkdir(parents=True)
    seconds_ahead = STAMP // 1000 - 86_400 - int(time.time())
    subprocess.run(["cc", "-shared", "-fPIC", f"-DSECONDS_AHEAD={seconds_ahead}", "-o", clock, ROOT / "tools/releases/future_clock.c"],
                   check=True)

    def broker_in_future(shards):
        broker = broker_on(context, directory, shards)
        broker.prefix = ["env", f"LD_PRELOAD={clock}"]
        return broker
    spread = broker_in_future(shards=3)
    spread.overrides["millrace.shards.active"] = 3
    with spread as broker, Client(broker) as client:
        write_first_run(client)
        confluent.until((directory / "first/millrace-recovery-points-2").exists, "the third shard writes no recovery points")
    # The files of the third shard stay behind.
    with broker_in_future(shards=2) as broker, Client(broker) as client:
        write_second_run(client, directory)
        served = describe(broker)
        broker.kill()
    for name in LOG_DIRS:
        places = (f"{name}/*/*.log", f"{WAL_VOLUME}/{name}/millrace-*")
        counts = [sum(file.read_bytes().count(LAST_VALUE) for file in directory.glob(files)) for files in places]
        expect(counts[0] < counts[1], f"{name} has no records that are only in the write-ahead log: record again")
    pack(directory, folder / "killed.tar.gz")
    with broker_on(context, directory, shards=2) as broker:
        changed = sorted({*describe(broker)} ^ {*served})
        expect(not changed, f"the release itself serves something else after the kill: {changed}")
    pack(directory, folder / "clean.tar.gz")
    (folder / "served.txt").write_text("".join(f"{line}\n" for line in served))
