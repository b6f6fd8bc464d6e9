"""Mirrors with many or moving partitions, and in clusters with nodes that lack mirroring."""

import contextlib
import struct
import time
from pathlib import Path

from check import Context, check, expect
from cluster import Cluster, CombinedCluster
from loop_disk import LoopDisk

from . import cluster, confluent, memory, wire
from .backup import ALTER_REPLICA_LOG_DIRS
from .health_views import watched
from .many_shards import metric
from .mirror import OPTIONS, SETTINGS, WAIT_SECONDS, Mirror, node, records, write
from .releases import BUILD_SECONDS, FIRST_WITH_QUORUM, program_of

LONG = OPTIONS | {"long": True, "seconds": BUILD_SECONDS + 600}


@check("mirroring: the copy of 10,000 partitions needs at most an eighth of the budget more than other loads", **LONG)
def many_partitions(context: Context) -> None:
    topics, partitions, count = [f"topic-{number}" for number in range(10)], 1000, 20
    batch = wire.batch([bytes(10_000)] * count)
    with node(context, "source", memory.SETTINGS) as source, node(context, "copy", memory.SETTINGS) as copy:
        for topic in topics:
            confluent.create(source, topic, partitions)
            with wire.Connection(source.port, seconds=120) as connection:
                for partition in range(partitions):
                    error, _ = wire.produced(connection.call(wire.PRODUCE, 3, wire.produce_body(topic, batch, partition)))
                    expect(error == 0, f"error {error}")
        mirror = Mirror(context, source, copy, {"mirror.refresh.interval.ms": 5000})
        mirror.start()
        mirror.command("--stop", "--timeout", 1_200_000, seconds=1260)
        ends = [it["destination_offset"] for it in mirror.describe()["partitions"]]
        expect(ends == [count] * len(topics) * partitions, f"{len(ends)} partitions end at {set(ends)}")
        peak = copy.rss_mib("VmHWM")
        context.note(f"peak memory {peak} MiB, and {source.rss_mib('VmHWM')} MiB in the source")
        # The sizing page allows this for the responses. The partitions get no allowance, although they take about 100 MiB.
        limit = (memory.RSS_MAX + memory.MEMORY_BYTES // 8) // memory.MIB
        expect(peak <= limit, f"{peak} MiB of memory, limit {limit} MiB")
        # A shutdown writes three files for each partition.
        expect([copy.stop(120), source.stop(120)] == [0, 0], "a broker has not stopped cleanly")


@check("mirroring: nodes of release 0.4 prevent a mirror, and serve its topics after it is deleted", **LONG)
def earlier_release(context: Context) -> None:
    with node(context, "source") as source, contextlib.ExitStack() as running:
        with program_of(FIRST_WITH_QUORUM):
            context.broker = copy = running.enter_context(CombinedCluster(context.work / "copy", SETTINGS))
        mirror = Mirror(context, source, copy, {"mirror.replication.factor": 3})
        confluent.create(source, "orders", 3)
        write(source, "orders", 30, 3)
        for member in copy.nodes:
            mirror.expect_refusal("0.5", "--create", *mirror.configuration())
            member.stop()
            member.start()
        # The active controller records the features of a restarted one at its next tick, which can be after that node listens.
        confluent.until(lambda: "Created" in mirror.command("--create", *mirror.configuration(), code=None), "the upgraded nodes refuse a mirror", 10)
        mirror.command("--start", "--topics", ".*")
        copied = mirror.await_copy("orders")
        mirror.switch()
        mirror.command("--delete")
        for member in copy.nodes:
            member.stop()
            with program_of(FIRST_WITH_QUORUM, member.data):
                member.start()
            cluster.wait_in_sync(context, "release 0.4", 120)
        expect(records(copy, "orders") == copied, "release 0.4 serves other records")
        write(copy, "orders", 30, 3)
        expect(len(records(copy, "orders")) == 60, "release 0.4 has dropped new records")


@check("mirroring: a cluster with Kafka's controller refuses a mirror", **LONG | {"needs": cluster.NEEDS})
def with_kafka(context: Context) -> None:
    with node(context, "source") as source, Cluster(context.work / "copy", brokers=1, controllers=1, overrides=SETTINGS) as copy:
        mirror = Mirror(context, source, copy)
        mirror.expect_refusal("0.5", "--create", *mirror.configuration())


@check("mirroring: fetchers keep their connections while partitions move between shards", **OPTIONS)
def moving_partitions(context: Context) -> None:
    partitions, moves, shuffled = 2, 200, {"millrace.shards": 8, "millrace.shards.shuffle.ms": 20}
    with watched(node(context, "source")) as source, watched(node(context, "copy", shuffled)) as copy:
        def counts() -> tuple[int, int]:
            return sum(metric(copy, "millrace_shard_moves_total")), sum(metric(source, "millrace_connections_accepted_total"))
        confluent.create(source, "orders", partitions)
        mirror = Mirror(context, source, copy, {"mirror.refresh.interval.ms": 3_600_000})
        confluent.create(source, "paused", 4)
        mirror.start()
        mirror.command("--pause", "--topics", "paused")
        began, (moved, accepted) = time.monotonic(), counts()
        write(source, "orders", 40, partitions)
        confluent.until(lambda: counts()[0] >= moved + moves, "too few partitions move", WAIT_SECONDS)
        connections, seconds = counts()[1] - accepted, time.monotonic() - began
        context.note(f"{connections} connections for {moves} moves in {seconds:.0f} s")
        # The fetchers follow every 5 s.
        expect(0 < connections <= partitions * (seconds / 5 + 5), f"{connections} connections to the source in {seconds:.0f} s")
        write(source, "orders", 40, partitions)
        mirror.switch("--topics", "orders")
        expect(records(copy, "orders") == records(source, "orders"), "the copy differs")


@check("mirroring: partitions change their log directory and their shard while records are copied", **OPTIONS)
def changing_log_dirs(context: Context) -> None:
    partitions, copy = 4, node(context, "copy", {"millrace.shards": 4, "millrace.shards.shuffle.ms": 20})
    topics = wire.array([wire.string("orders") + wire.array([struct.pack(">i", index) for index in range(partitions)])])
    copy.add_log_dir()
    with node(context, "source") as source, copy:
        def move_to(log_dir: Path) -> None:
            def have_arrived_after_a_write() -> bool:
                write(source, "orders", 200, partitions, **{"batch.num.messages": 5})
                return all((log_dir / f"orders-{index}").exists() for index in range(partitions))
            with wire.Connection(copy.port, WAIT_SECONDS) as connection:
                connection.call(ALTER_REPLICA_LOG_DIRS, 1, wire.array([wire.string(str(log_dir)) + topics]))
            confluent.until(have_arrived_after_a_write, f"the partitions do not move to {log_dir}", WAIT_SECONDS)
        confluent.create(source, "orders", partitions)
        write(source, "orders", 40, partitions)
        mirror = Mirror(context, source, copy, {"mirror.refresh.interval.ms": 3_600_000})
        mirror.start()
        mirror.await_copy("orders")
        for log_dir in copy.log_dirs * 3:
            move_to(log_dir)
            mirror.await_copy("orders")
        mirror.switch()
        expect(records(copy, "orders") == records(source, "orders"), "the copy differs")


@check("mirroring: a failed log directory is named as the cause, and the copy continues after a restart", **LONG | {"needs": ("venv", "loop")})
def failed_log_dir(context: Context) -> None:
    partitions, copy = 6, node(context, "copy")
    with LoopDisk(context.work, "ext4", 256) as disk:
        copy.overrides["log.dirs"] = f"{copy.data},{disk.path / 'data'}"
        with node(context, "source") as source, copy:
            confluent.create(source, "orders", partitions)
            write(source, "orders", 60, partitions)
            mirror = Mirror(context, source, copy)
            mirror.start()
            mirror.await_copy("orders")
            disk.shut_down()
            write(source, "orders", 60, partitions)
            mirror.await_text("the log directory accepts no records")
            # The records whose flush has failed are never committed.
            refusal = mirror.command("--stop", "--quiet-ms", 300, "--timeout", 4000, code=1)
            expect("accepts no records" in refusal and "local replicas" not in refusal, refusal)
            copy.stop()
            disk.unmount()
            disk.mount()
            copy.start()
            mirror.switch()
            expect(records(copy, "orders") == records(source, "orders"), "the copy differs")
