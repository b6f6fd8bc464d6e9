"""Limits what the kernel counts for a broker with default settings: written bytes, bytes read from disk, and newly touched memory."""

import os
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from check import FRESH, Context, check, expect

from . import read_cache, wire
from .read_cache import BATCHES, MIB, TOPIC

# By the size of a record: how many are produced, and the written bytes for each of theirs. A lone small batch gets a block of the WAL.
WRITTEN = {960_000: (BATCHES, 1.1), 3_500: (2_000, 2.3)}
# The part of a repeated replay that comes from disk. It includes the incomplete last block.
REPLAYED_FROM_DISK = 0.01
# Without consumers, appends may touch this much new memory at once, and this much more each second.
NEW_MIB, NEW_MIB_PER_SECOND = 128, 20
ROUNDS_MAX = 20


@contextmanager
def new_topic(context: Context, shards: int) -> Iterator[wire.Connection]:
    broker = context.broker = context.fresh({"millrace.shards": str(shards)})
    with broker, wire.Connection(broker.port, seconds=60) as connection:
        expect(wire.created(connection.call(wire.CREATE_TOPICS, 4, wire.create_topic(TOPIC))) == 0, "cannot create the topic")
        yield connection


def disk_bytes(context: Context, direction: str) -> int:
    return int(re.findall(rf"^{direction}_bytes: (\d+)", Path(f"/proc/{context.broker.pid}/io").read_text(), re.MULTILINE)[0])


def expect_disk_bytes(context: Context, direction: str, work: Callable[[], None], work_bytes: int, budget: float) -> float:
    """Repeats work until the WAL has its files and the cache its blocks. Returns the disk's bytes for each one of the work."""
    shares: list[float] = []
    while not shares or shares[-1] > budget:
        expect(len(shares) < ROUNDS_MAX, f"{direction}: {shares} bytes for each one, instead of {budget}")
        before = disk_bytes(context, direction)
        work()
        shares.append(round((disk_bytes(context, direction) - before) / work_bytes, 3))
    context.note(f"{direction}: {shares}")
    return shares[-1]


@check("budgets: bytes written for large and small batches", stage=FRESH, targets=("millrace",), seconds=600)
def written(context: Context) -> None:
    with new_topic(context, 15) as connection:
        for record_bytes, (count, budget) in WRITTEN.items():
            batch = wire.batch([os.urandom(record_bytes)])
            share = expect_disk_bytes(context, "write", partial(read_cache.produce, connection, batch, count), count * len(batch), budget)
            expect(share >= 1, f"the disk got only {share} bytes for each acknowledged one")


@check("budgets: page faults without consumers", stage=FRESH, targets=("millrace",), seconds=300)
def page_faults(context: Context) -> None:
    """Their number depends on the size of the pages, so this counts their memory. A single shard may use the whole cache."""
    with new_topic(context, 1) as connection:
        batch = wire.batch([os.urandom(960_000)])
        began, before = time.monotonic(), context.broker.rss_mib("VmHWM")
        read_cache.produce(connection, batch, 5 * BATCHES)
        new_mib, seconds = context.broker.rss_mib("VmHWM") - before, time.monotonic() - began
        context.note(f"{new_mib} MiB of new memory for {5 * BATCHES * len(batch) // MIB} MiB in {seconds:.1f} s")
        expect(new_mib <= NEW_MIB + NEW_MIB_PER_SECOND * seconds, f"{new_mib} MiB of new memory in {seconds:.1f} s")


@check("budgets: bytes that a repeated replay reads from disk", stage=FRESH, targets=("millrace",), seconds=300)
def replayed(context: Context) -> None:
    with new_topic(context, 15) as connection:
        batch = wire.batch([os.urandom(960_000)])
        read_cache.produce(connection, batch, BATCHES)
        expect_disk_bytes(context, "read", partial(read_cache.replay, connection, batch), BATCHES * len(batch), REPLAYED_FROM_DISK)


@check("budgets: fetches and bytes read from disk for offsets within the batches of two shards", stage=FRESH, targets=("millrace",), seconds=300)
def resumed(context: Context) -> None:
    """A mirror fetches like this after a restart, and so does a group that has committed such offsets."""
    topics, count = [f"topic-{number}" for number in range(40)], 20
    batch = wire.batch([os.urandom(10_000)] * count)
    broker = context.broker = context.fresh({"millrace.shards": 2, "millrace.shards.active": 2, "millrace.shards.shuffle.ms": 3_600_000})
    with broker:
        with wire.Connection(broker.port, seconds=60) as connection:
            for topic in topics:
                expect(wire.created(connection.call(wire.CREATE_TOPICS, 4, wire.create_topic(topic))) == 0, f"cannot create {topic}")
                expect(wire.produced(connection.call(wire.PRODUCE, 3, wire.produce_body(topic, batch)))[0] == 0, f"cannot write to {topic}")
        broker.stop()
        broker.start()
        with wire.Connection(broker.port, seconds=60) as connection:
            for topic in topics:
                connection.call(wire.FETCH, 4, wire.fetch_body(topic, count, min_bytes=0))
            left, fetches, before = topics, 0, disk_bytes(context, "read")
            while left:
                body = wire.fetch_topics_body([(topic, count - 1) for topic in left], max_bytes=2 * MIB)
                results = wire.fetched_topics(connection.call(wire.FETCH, 4, body))
                expect(all(error == 0 for error, _ in results) and results[0][1], f"errors {[error for error, _ in results]}, or no records")
                left, fetches = [topic for topic, (_, records) in zip(left, results, strict=True) if not records], fetches + 1
        share = (disk_bytes(context, "read") - before) / (len(topics) * len(batch))
        context.note(found := f"{fetches} fetches, and {share:.2f} bytes read for each one sent")
        # Each response is about half full.
        expect(1 <= share <= 2 and fetches <= 10, found)
