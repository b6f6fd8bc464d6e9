"""The packaged broker with its default settings on emulated machines. These are checks of function, not of speed."""

import functools
import random
import re
import time

from check import FRESH, SEED, Context, check, expect
from virtual_machine import ARCHITECTURES, COMMAND_SECONDS, NODES, PROCESSORS, SECTOR_BYTES, VirtualMachine

from . import confluent
from .packages import HOURS, only_file, release_packages, unpack

TOPIC, PARTITIONS, RECORDS = "orders", 30, 600
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
LIMIT_MIB = 4096
HAS_NO_ERRORS = "! grep ' ERROR ' /log"


def expect_platform(machine: VirtualMachine, log: str) -> None:
    expect(machine.run("cat /sys/block/nvme0n1/queue/logical_block_size") == str(SECTOR_BYTES), "the disk has other sectors")
    for text in (f"processors: {PROCESSORS}, cores: {PROCESSORS}, NUMA nodes: {NODES}; shards: {PROCESSORS - 1}", f"of {LIMIT_MIB} MiB"):
        expect(text in log, f"the log lacks `{text}`:\n{log}")
    # Threads and descriptors come and go.
    lists = machine.run("cat /proc/$broker/task/*/status 2>/dev/null | grep _list")
    pinned = set(re.findall(r"^Cpus_allowed_list:\s(\d+)$", lists, re.MULTILINE))
    expect(len(pinned) == PROCESSORS - 1, f"threads are pinned to {pinned}")
    rings = int(machine.run("ls -l /proc/$broker/fd 2>/dev/null | grep -c io_uring"))
    expect(rings >= PROCESSORS - 1, f"the broker has {rings} rings:\n{log}")
    machine.run("wget -q -O - http://127.0.0.1:9644/metrics | grep -x 'millrace_buffered_files 0'")


class Writer:
    """An idempotent producer for each codec."""

    def __init__(self, machine: VirtualMachine) -> None:
        from confluent_kafka import Producer
        self.machine, self.random, self.sent, self.reports = machine, random.Random(SEED), 0, []
        self.producers = [Producer({"bootstrap.servers": machine.bootstrap, "enable.idempotence": True, "compression.type": codec,
                                    "message.timeout.ms": 0, "batch.size": 30_000, **confluent.QUIET}) for codec in CODECS]

    def send(self) -> None:
        """Returns while records are in flight."""
        goal, deadline = len(self.reports) + RECORDS, time.monotonic() + COMMAND_SECONDS
        while len(self.reports) < goal:
            expect(time.monotonic() < deadline, f"only {len(self.reports)} records are acknowledged")
            for producer in self.producers:
                producer.poll(0.01)
                while len(producer) < PARTITIONS:
                    producer.produce(TOPIC, self.random.randbytes(self.random.randrange(1, 5000)).hex(), partition=self.sent % PARTITIONS,
                                     callback=lambda _, message: self.reports.append(message))
                    self.sent += 1

    def expect_all(self) -> None:
        expect(not any(it.flush(COMMAND_SECONDS) for it in self.producers), "records stay in flight")
        expect(not (errors := {str(it.error()) for it in self.reports if it.error()}), f"records have failed: {errors}")
        for partition, found in enumerate(confluent.read_partitions(self.machine, TOPIC, PARTITIONS, COMMAND_SECONDS)):
            acknowledged = sorted((it.offset(), it.value()) for it in self.reports if it.partition() == partition)
            expect(found == acknowledged, f"partition {partition} has {len(found)} records that are not the {len(acknowledged)} written")
        self.machine.run(HAS_NO_ERRORS)


def survives_crashes(architecture: str, context: Context) -> None:
    context.work.mkdir(parents=True)
    prefix = unpack(only_file(release_packages(context, architecture), f"millrace-*-linux-{architecture}.tar.gz"), context.work)
    machine = VirtualMachine(context.work, architecture, [prefix / "bin/millrace", prefix / "bin/millrace-tools"])
    with machine:
        expect_platform(machine, machine.start_broker(LIMIT_MIB, {}))
        confluent.create(machine, TOPIC, PARTITIONS)
        writer = Writer(machine)
        writer.send()
        machine.run(f"kill -KILL $broker && ! wait $broker && {HAS_NO_ERRORS}")
        expect_platform(machine, machine.start_broker(LIMIT_MIB, {}))
        writer.expect_all()
        writer.send()
    with machine:
        machine.start_broker(LIMIT_MIB, {})
        writer.expect_all()
        machine.run("kill $broker && wait $broker && millrace-tools verify /data/millrace-data")
        context.note(f"Linux {machine.run('uname -rm')}, {writer.sent} records")


for each in ARCHITECTURES:
    check(f"machines: {each} with 16 processors keeps all records on NVMe after SIGKILL and a reset", needs=("venv", "qemu"),
          stage=FRESH, targets=("millrace",), long=True, seconds=3 * HOURS)(functools.partial(survives_crashes, each))
