"""So many partitions that they share flushes of the file system, and get no indexes at a shutdown."""

from check import FRESH, Context, check, expect
from loop_disk import LoopDisk

from target import TEST_SETTINGS, Kafka

from . import confluent

ONLY = {"stage": FRESH, "targets": ("millrace",), "quick": False, "long": True}
SETTINGS = {**TEST_SETTINGS, "millrace.shards": "1"}
TOPIC, PARTITIONS = "shared", 300


def value(partition: int, offset: int) -> bytes:
    """Every tenth partition is large enough to get indexes."""
    return f"{partition} {offset};".encode() * (1 if partition % 10 else 10_000)


def read_and_append(context: Context, count: int) -> None:
    """Expects `count` records in every partition, and appends one."""
    if count == 0:
        confluent.create(context, TOPIC, PARTITIONS)
    for partition, found in enumerate(confluent.read_partitions(context, TOPIC, PARTITIONS)):
        wanted = [(offset, value(partition, offset)) for offset in range(count)]
        expect(found == wanted, f"{TOPIC}-{partition}: {len(found)} records, expected {count}")
    confluent.produce(context, TOPIC, [(partition, value(partition, count)) for partition in range(PARTITIONS)])


def power_failures(context: Context, kind: str) -> None:
    with LoopDisk(context.work, kind, 512) as disk:
        broker = context.broker = context.fresh(SETTINGS)
        broker.data = disk.path / "data"
        for count, is_clean in enumerate((False, False, True, True, False)):
            with broker:
                read_and_append(context, count)
                if is_clean:
                    expect(broker.stop() == 0, f"the broker does not stop cleanly:\n{broker.log_tail()}")
                else:
                    broker.freeze()
                disk.shut_down()
                broker.kill()
            disk.unmount()
            disk.mount()
        disk.unmount()


@check("many partitions, ext4: power failures after creation, recovery and shutdown", needs=("venv", "loop"), seconds=120, **ONLY)
def power_ext4(context: Context) -> None:
    power_failures(context, "ext4")


@check("many partitions, xfs: power failures after creation, recovery and shutdown", needs=("venv", "loop"), seconds=120, **ONLY)
def power_xfs(context: Context) -> None:
    power_failures(context, "xfs")


@check("many partitions: Apache Kafka serves segments that have no indexes", needs=("venv", "jars"), seconds=240, **ONLY)
def without_indexes(context: Context) -> None:
    # Kafka starts only on a metadata log that names the voters of its quorum.
    with Kafka(context.work, "data", {}):
        pass
    broker = context.broker = context.fresh(SETTINGS)
    with broker:
        read_and_append(context, 0)
    indexes = len(list(broker.data.glob(f"{TOPIC}-*/*.index")))
    expect(indexes == PARTITIONS // 10, f"{indexes} partitions have an index")
    for count, owner in enumerate((Kafka(context.work, "data", {}), broker), start=1):
        context.broker = owner
        with owner:
            read_and_append(context, count)
            owner.stop()
