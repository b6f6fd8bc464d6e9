"""The kernel takes the read cache back when memory is short, and consumers still get the right records."""

import os
import time
import urllib.request

import kafka_node
from cgroup import MemoryCgroup
from check import FRESH, Context, check, expect

from target import TEST_SETTINGS

from . import wire

MIB = 1 << 20
TOPIC = "replay"
LIMIT = 128 * MIB
# Each has almost 1 MiB, so that the cache would exceed the limit if the kernel could not take it back.
BATCHES = 200
REPLAYS_MAX = 20
# The checksum of a batch, and all that it covers.
CHECKED = slice(17, None)


def cached_bytes(admin: str) -> float:
    with urllib.request.urlopen(f"http://{admin}/metrics", timeout=20) as response:
        lines = response.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith("millrace_read_cache_bytes"))


def produce(connection: wire.Connection, batch: bytes, count: int) -> None:
    for _ in range(count):
        error, _ = wire.produced(connection.call(wire.PRODUCE, 3, wire.produce_body(TOPIC, batch)))
        expect(error == 0, f"error {error}")


def replay(connection: wire.Connection, batch: bytes) -> None:
    for offset in range(BATCHES):
        error, _, records = wire.fetched(connection.call(wire.FETCH, 4, wire.fetch_body(TOPIC, offset)))
        expect(error == 0 and wire.next_offset(records) == offset + 1, f"error {error} at offset {offset}")
        expect(records[CHECKED] == batch[CHECKED], f"the batch at offset {offset} differs")
        # The cache grows only while a processor is idle.
        time.sleep(0.002)


@check("memory: a read cache above the limit of the container is taken back", stage=FRESH, seconds=180, targets=("millrace",),
       quick=False)
def taken_back(context: Context) -> None:
    admin = f"127.0.0.1:{kafka_node.free_port()}"
    # Sockets refer to the blocks of a cache with more than 1 GiB, instead of copying them.
    settings = {"millrace.admin.listener": admin, "millrace.shards": "1", "millrace.read.cache.bytes": str(32 * LIMIT)}
    with MemoryCgroup("millrace-interop", LIMIT) as group:
        context.note(group.missing or f"in a cgroup with a limit of {LIMIT // MIB} MiB")
        broker = context.broker = context.fresh({**TEST_SETTINGS, **settings})
        broker.prefix = group.prefix()
        with broker, wire.Connection(broker.port, seconds=30) as connection:
            expect(wire.created(connection.call(wire.CREATE_TOPICS, 4, wire.create_topic(TOPIC))) == 0, "cannot create the topic")
            batch = wire.batch([os.urandom(960_000)])
            produce(connection, batch, BATCHES)
            for _ in range(REPLAYS_MAX):
                replay(connection, batch)
                if cached_bytes(admin) > LIMIT:
                    break
            context.note(f"{cached_bytes(admin) / MIB:.0f} MiB were cached, and {broker.rss_mib()} MiB are resident")
            replay(connection, batch)
            expect(group.kills() == 0, "the kernel has killed the broker")
