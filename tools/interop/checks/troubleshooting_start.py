"""Causes the entries of the troubleshooting page about the start of a broker."""

import fcntl
import os
import re
import shutil
import socket
import struct

import namespaces
import restricted
from cgroup import MemoryCgroup
from client import run
from cluster import random_id, storage_tool

from target import Broker

from . import wire
from .controllers import METADATA
from .corruption import batches, flip_bit
from .health_views import ADMIN, expect_agreement
from .release_client import BROKER_RESOURCE, Client
from .troubleshooting import TOPIC, Scene, stages

# The version of the frame, the type and its version.
FEATURE_LEVEL_RECORD = bytes([1, 12, 0])


def finalize_feature(node: Broker, name: str, level: int) -> None:
    """Appends to the metadata log of a stopped node, as a newer Kafka would."""
    file = max((node.data / METADATA).glob("*.log"))
    content = file.read_bytes()
    *_, (at, _, _, last) = batches(content)
    batch = wire.batch([FEATURE_LEVEL_RECORD + wire.compact(name) + struct.pack(">hb", level, 0)])
    file.write_bytes(content + struct.pack(">q", last + 1) + batch[8:12] + content[at + 12:at + 16] + batch[16:])


@stages("io_uring is not permitted for this process", "epoll cannot be used", "supports neither direct I/O")
def denied_system_calls(scene: Scene) -> None:
    scene.refuses(scene.broker({"millrace.io.backend": "io_uring"}, restricted.prefix()))
    for files in ("direct,epoll_create1", "buffered,fdatasync"):
        scene.refuses(scene.broker({"millrace.io.backend": "epoll"}, restricted.prefix(files=files)))


@stages("open files (RLIMIT_NOFILE) is too low for", "open files suffices only for a few partitions")
def low_limit_of_open_files(scene: Scene) -> None:
    scene.refuses(scene.broker({"millrace.shards": 16}, ["prlimit", "--nofile=128"]))
    scene.warns(scene.broker({"millrace.shards": 4}, ["prlimit", "--nofile=128"]))


@stages("MiB is too small: the broker needs at least", "the kernel can kill the broker under load", needs=("memory",))
def low_memory_limit(scene: Scene) -> None:
    for mib, start in ((50, scene.refuses), (400, scene.warns)):
        with MemoryCgroup("millrace-troubleshooting", mib << 20) as group:
            start(scene.broker({"millrace.memory.bytes": 1 << 30}, group.prefix()))


@stages("read and write permission for it and its files")
def missing_permission(scene: Scene) -> None:
    broker = scene.broker(prefix=["setpriv", "--bounding-set=-dac_override", "--inh-caps=-all"] if os.geteuid() == 0 else [])
    broker.data.mkdir(0o500)
    scene.refuses(broker)


@stages("mount a writable volume there", "can be lost:", needs=("loop",))
def unsuitable_volumes(scene: Scene) -> None:
    broker = scene.broker()
    broker.data.mkdir()
    for mode, start in (("ro", scene.refuses), ("rw", scene.warns)):
        run(["mount", "-t", "tmpfs", "-o", mode, "tmpfs", broker.data])
        start(broker)


@stages("invalid configuration", "save it as UTF-8", "unknown setting", "does not support this Kafka setting")
def wrong_settings(scene: Scene) -> None:
    scene.refuses(scene.broker({"num.partitions": "many"}))
    file = scene.work / "server.properties"
    file.write_bytes("num.partitions=1\n".encode("utf-16") + b"log.retention.hours=10\n")
    scene.refuses(scene.broker(prefix=["sh", "-c", 'exec "$@" "$0"', file]))
    with scene.broker({"num.partition": 1, "metric.reporters": "example.Reporter"}) as broker:
        scene.logs(broker)
        scene.logs(broker)


@stages("cannot bind", "ANYONE who can connect to", "the admin port is off", needs=("network",), long=True)
def occupied_and_open_ports(scene: Scene) -> None:
    namespaces.enter_network()
    run(["ip", "link", "set", "lo", "up"])
    broker = scene.broker()
    with socket.create_server((broker.host, broker.port)):
        scene.refuses(broker)
    broker.overrides |= {"listeners": f"PLAINTEXT://0.0.0.0:{broker.port}", "advertised.listeners": f"PLAINTEXT://{broker.bootstrap}"}
    del broker.overrides[ADMIN]
    with socket.create_server((broker.host, 9644)), broker:
        scene.logs(broker)
        scene.logs(broker)


@stages("is in use by another broker", "belongs to node.id", "put the directory of the metadata log first", "belongs to the cluster")
def wrong_log_directories(scene: Scene) -> None:
    first, second = scene.work / "data", scene.work / "second"
    both = {"log.dirs": f"{first},{second}", "millrace.shards": 2}
    with scene.broker(both):
        scene.refuses(scene.broker(both))
    scene.refuses(scene.broker(both | {"node.id": 7}))
    scene.refuses(scene.broker(both | {"log.dirs": f"{second},{first}"}))
    file = second / "meta.properties"
    file.write_text(re.sub("cluster.id=.*", f"cluster.id={random_id()}", file.read_text()))
    scene.refuses(scene.broker(both))


@stages("is still being written by a broker that has ended", long=True)
def writes_of_a_killed_broker(scene: Scene) -> None:
    broker = scene.used_broker()
    with open(broker.data / ".lock", "w") as file:
        # The kernel keeps this part of the lock while operations of the process are in flight.
        fcntl.lockf(file, fcntl.LOCK_EX, 0, 1)
        scene.refuses(broker)


@stages("it is part of a backup, or its restore has not finished", "a newer release of millrace wrote this file")
def backup_and_newer_directory(scene: Scene) -> None:
    broker = scene.used_broker()
    run([storage_tool(), "backup", broker.data, "--to", scene.work / "backup"])
    scene.refuses(scene.broker({"log.dirs": next((scene.work / "backup").rglob("meta.properties")).parent}))
    (broker.data / "millrace-format").write_text("99\n")
    scene.refuses(broker)


@stages("the cluster has finalized", "restore the directory from a copy",
        "is missing or empty, although the log directories have been used")
def unusable_metadata(scene: Scene) -> None:
    broker = scene.used_broker()
    finalize_feature(broker, "group.version", 99)
    scene.refuses(broker)
    flip_bit(max((broker.data / METADATA).glob("*.log")))
    scene.refuses(broker)
    shutil.rmtree(broker.data / METADATA)
    scene.refuses(broker)


@stages("quarantined records that no partition uses", "retention and compaction are suspended")
def records_that_wait_for_an_operator(scene: Scene) -> None:
    broker = scene.used_broker()
    file = shutil.copytree(broker.data / f"{TOPIC}-0", broker.data / "forgotten-0") / "partition.metadata"
    file.write_text(f"version: 0\ntopic_id: {random_id()}")
    with broker, Client(broker) as client:
        scene.logs(broker)
        client.alter(BROKER_RESOURCE, "", "millrace.retention.suspended", "true")
        scene.logs(broker)
        expect_agreement(broker, "quarantined directories", "retention is suspended")
