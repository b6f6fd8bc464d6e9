"""Causes the entries of the troubleshooting page about disks, records and tiered storage, and requires their findings."""

import os
import shutil
import socket
from pathlib import Path

import object_store
from client import run
from cluster import storage_tool
from loop_disk import LoopDisk

from target import Broker

from . import commands, confluent, wire
from .corruption import flip_bit
from .health_views import expect_agreement
from .release_client import TOPIC_RESOURCE, Client
from .tiered_operations import QUICK, TIERED, fill
from .troubleshooting import TOPIC, Scene, stages

UNSERVED = "replicas that they cannot serve"


def first_segment(broker: Broker) -> Path:
    return broker.data / f"{TOPIC}-0/{0:020}.log"


def with_sealed_segments(scene: Scene) -> Broker:
    with scene.broker({"log.segment.bytes": 1 << 20, "log.cleaner.backoff.ms": 100}) as broker:
        confluent.create(scene.context, TOPIC)
        confluent.produce(scene.context, TOPIC, [(0, bytes(10_000))] * 250, **{"batch.size": 50_000})
    return broker


@stages("disk full: appends to this partition are rejected", needs=("loop",), long=True)
def full_disk(scene: Scene) -> None:
    body = wire.produce_body(TOPIC, wire.batch([bytes(900_000)]))
    with LoopDisk(scene.work, "ext4", 256) as disk, scene.used_broker({"log.dirs": disk.path / "data"}) as broker:
        with disk.filled(), Client(broker) as client:
            scene.logs(broker, during=lambda: client.call(wire.PRODUCE, 3, body))
            expect_agreement(broker, "of a disk is free")
        expect_agreement(broker, status="healthy")


@stages("LOG DIRECTORY IS OFFLINE", "their log directory failed or is missing from log.dirs", long=True)
def failed_log_directory(scene: Scene) -> None:
    second = scene.work / "second"
    broker = scene.used_broker({"log.dirs": f"{scene.work / 'data'},{second}", "millrace.shards": 2})
    shutil.rmtree(second)
    second.touch()
    with broker:
        scene.logs(broker)
        scene.logs(broker)
        expect_agreement(broker, "log directories have failed", UNSERVED)


@stages("their directories or segments are missing")
def removed_partition(scene: Scene) -> None:
    broker = scene.used_broker()
    shutil.rmtree(first_segment(broker).parent)
    with broker:
        scene.logs(broker)
        expect_agreement(broker, UNSERVED, "partitions are missing")


@stages("records are corrupt: reads of these offsets fail", "cannot clean a log with unreadable records")
def corrupt_records(scene: Scene) -> None:
    broker = with_sealed_segments(scene)
    _, offset, _ = flip_bit(first_segment(broker))
    with broker, Client(broker) as client:
        scene.logs(broker, during=lambda: client.call(wire.FETCH, 4, wire.fetch_body(TOPIC, offset)))
        client.alter(TOPIC_RESOURCE, TOPIC, "cleanup.policy", "compact")
        scene.logs(broker)
        expect_agreement(broker, "ranges of corrupt records", status="unhealthy")


@stages("acknowledged records at the end of the log are lost")
def lost_end_of_a_log(scene: Scene) -> None:
    broker = scene.used_broker()
    os.truncate(first_segment(broker), 400)
    with broker:
        scene.logs(broker)
        expect_agreement(broker, "logs whose last records are lost", status="unhealthy")


@stages("they had been acknowledged without a flush")
def unflushed_records(scene: Scene) -> None:
    with scene.broker({"millrace.durability": "written", "millrace.commit.strategy": "direct"}) as broker, Client(broker) as client:
        client.create(TOPIC)
        # The large batch goes to the segment, and the small one after it to the write-ahead log.
        for size in (900_000, 10):
            client.produce(TOPIC, wire.batch([bytes(size)]))
        broker.kill()
    os.truncate(first_segment(broker), 0)
    scene.warns(broker)


@stages("cannot open partition", long=True)
def unreadable_partition(scene: Scene) -> None:
    broker = scene.used_broker()
    first_segment(broker).with_name("partition.metadata").write_text("garbage")
    with broker:
        scene.logs(broker)
        expect_agreement(broker, UNSERVED)


@stages("does not match its log: rebuilding it", "a producer snapshot is corrupt", long=True)
def corrupt_derived_files(scene: Scene) -> None:
    broker = with_sealed_segments(scene)
    broker.overrides["millrace.scrub.interval.ms"] = 100
    with broker, Client(broker) as client:
        # A partition that is still opening would replace the files without a warning.
        client.read(TOPIC, 0)
        for file in (first_segment(broker).with_suffix(".index"), min(first_segment(broker).parent.glob("*.snapshot"))):
            content = file.read_bytes()
            file.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
            scene.logs(broker)
        expect_agreement(broker, status="healthy")


@stages("TIERED STORAGE IS OFF", "Tiered Storage functionality is disabled in the broker", "tiered storage does not work",
        "records stay on local disks for now", long=True)
def unusable_store(scene: Scene) -> None:
    store = object_store.directory(scene.work / "store")
    with scene.broker(store | {"rsm.config.encryption.enabled": "true"}) as broker:
        scene.logs(broker)
        scene.shows("".join(commands.command(scene.context, "topics", "--create", "--topic", TOPIC, "--config", "remote.storage.enable=true", code=1)))
    (scene.work / "store").rmdir()
    scene.warns(scene.broker(store))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        # Without keys, the broker would look for the credentials of the machine.
        keys = {"rsm.config.storage.aws.access.key.id": "unused", "rsm.config.storage.aws.secret.access.key": "unused"}
        scene.warns(scene.broker(keys | object_store.bucket_at(f"http://127.0.0.1:{closed.getsockname()[1]}")))


@stages("cannot read from remote storage", "but this broker has no store that it can use",
        "this broker uploads and deletes no segments of tiered topics", "this broker uploads and deletes no remote segments", long=True)
def missing_objects_and_foreign_bucket(scene: Scene) -> None:
    context, settings = scene.context, object_store.directory(scene.work / "store") | QUICK
    with scene.broker(settings) as broker:
        confluent.create(context, TOPIC, config=TIERED)
        fill(context)
        confluent.until(lambda: not first_segment(broker).exists(), "the first segment stays on the disk", 120)
        for segment in (scene.work / "store").glob(f"{TOPIC}-*/0/*.log"):
            segment.unlink()
        with scene.running("console-consumer", "--topic", TOPIC, "--partition", "0", "--offset", "earliest"):
            scene.logs(broker)
    scene.refuses(scene.broker())
    run([storage_tool(), "backup", broker.data, "--to", scene.work / "backup"])
    shutil.rmtree(broker.data)
    run([storage_tool(), "restore", scene.work / "backup", "--to", broker.data])
    scene.warns(scene.broker(settings))
    shutil.rmtree(broker.data)
    scene.warns(scene.broker(settings))
