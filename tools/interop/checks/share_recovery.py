"""A share group on a single node skips no record after a restore, a repair, or the failure of a consumer."""

import itertools
import shutil
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import provision
from check import FRESH, Context, check, expect
from differential import partition_requests
from differential.admin_requests import new_topic
from differential.probe import Probe, is_success
from differential.share_fetch_requests import ACCEPT, REJECT, RELEASE, Session, acquired, ranges
from differential.share_group_requests import alter_offsets

from target import TEST_SETTINGS

from . import confluent, share_workers, wire
from .applications import WAIT_SECONDS
from .corruption import tools
from .idempotent_producers import Process
from .share_workers import DEAD_LETTERS, JOBS, ShareGroup

OPTIONS = {"needs": ("venv", "jars"), "stage": FRESH, "seconds": 300, "targets": ("millrace",)}
SETTINGS = {**TEST_SETTINGS, **share_workers.SETTINGS, "millrace.wal.bytes": 16 << 20, "group.share.min.record.lock.duration.ms": 1000,
            "share.coordinator.state.topic.prune.interval.ms": 200, "share.coordinator.cold.partition.snapshot.interval.ms": 200}
GROUP = "workers"
FAILING_CONSUMER = f"""
import signal, sys, confluent_kafka
consumer = confluent_kafka.ShareConsumer({{"bootstrap.servers": sys.argv[1], "group.id": "{GROUP}"}})
consumer.subscribe(["{JOBS}"])
while not consumer.poll(1):
    pass
print("holds records", flush=True)
signal.raise_signal(int(sys.argv[2]))
"""


class Queue:
    """A producer and a share consumer of one partition, which send single requests to the current broker."""

    def __init__(self, context: Context) -> None:
        broker = context.broker
        self.probe = Probe(SimpleNamespace(brokers={1: broker}, nodes=[], directory=broker.work, id=""))
        is_new = is_success(self.probe.call(1, "CreateTopics", {"Topics": [new_topic(JOBS, [[1]])]}))
        self.probe.name_topic(JOBS, self.probe.call(1, "Metadata", {"Topics": [{"Name": JOBS}]})["Topics"][0]["TopicId"])
        if is_new:
            self.probe.wait("a coordinator", "FindCoordinator", {"CoordinatorKeys": [GROUP]}, is_success)
            self.probe.wait("a start offset", "AlterShareGroupOffsets", alter_offsets(GROUP, JOBS, 0), is_success)
        self.session = Session(self.probe, GROUP, JOBS)

    def produce(self, count: int) -> range:
        response = self.probe.succeed("Produce", partition_requests.produce(self.probe, JOBS, wire.batch([b"job"] * count)))
        first = response["Responses"][0]["PartitionResponses"][0]["BaseOffset"]
        return range(first, first + count)

    def fetch(self) -> dict[int, int]:
        return acquired(self.session.call("ShareFetch", self.session.fetch_request()))

    def fetch_through(self, last: int) -> set[int]:
        found: set[int] = set()
        confluent.until(lambda: found.update(self.fetch()) or last in found, f"offset {last} is not delivered", WAIT_SECONDS)
        return found

    def acknowledge(self, types: dict[int, int]) -> None:
        request = self.session.request(ranges(*((offset, offset, kind) for offset, kind in sorted(types.items()))))
        response = self.session.call("ShareAcknowledge", request)
        expect(is_success(response), f"an acknowledgement has failed: {response}")


def verdict(offset: int) -> int | None:
    """Records without a verdict stay locked, so that the stored state has holes."""
    return None if offset % 50 == 20 else REJECT if offset % 5 == 2 else ACCEPT


def work_until(queue: Queue, is_over: threading.Event, finished: list[int]) -> None:
    while not is_over.wait(0.01):
        types = {offset: kind for offset in queue.fetch_through(queue.produce(5)[-1]) if (kind := verdict(offset))}
        queue.acknowledge(types)
        finished.extend(types)


def expect_restored(context: Context, finished: set[int]) -> None:
    queue = Queue(context)
    new = queue.produce(100)
    found, old = queue.fetch_through(new[-1]), range(new[0])
    expect(max(finished) in old and not found & finished, f"the log ends at {new[0]}; delivered again: {found & finished}")
    skipped = {*new, *itertools.filterfalse(verdict, old)} - found
    expect(not skipped, f"the restored group skips {sorted(skipped)}")
    rejected = {offset for offset in old if verdict(offset) == REJECT} - found

    def missing() -> set[int]:
        return rejected - {int(headers["offset"]) for _, headers in share_workers.dead_letters(context)}

    confluent.until(lambda: not missing(), lambda: f"{missing()} have no dead letters", WAIT_SECONDS)
    context.note(f"{len(finished)} of {len(old)} records were finished before the backup")


@check("share groups: a backup under load has all answered acknowledgements, and no record is skipped after its restore", **OPTIONS)
def backup(context: Context) -> None:
    path, is_over, finished = context.work / "backup", threading.Event(), []
    with context.fresh(SETTINGS) as context.broker, ThreadPoolExecutor(1) as pool:
        share_workers.enable_dead_letters(context)
        # With a retry delay, locked records do not stall the partition.
        ShareGroup(context, GROUP, [JOBS], {"errors.deadletterqueue.topic.name": DEAD_LETTERS, "millrace.share.retry.backoff.ms": "1"})
        worker = pool.submit(work_until, Queue(context), is_over, finished)
        try:
            confluent.until(lambda: len(finished) > 200 or worker.done(), "the group makes no progress", WAIT_SECONDS)
            before = set(finished)
            tools(context, "backup", context.broker.data, "--to", path, code=0)
        finally:
            is_over.set()
        worker.result()
    context.broker = context.fresh(SETTINGS, "restored")
    tools(context, "restore", path, "--to", context.broker.data, code=0)
    with context.broker:
        expect_restored(context, before)


@check("share groups: new records are delivered after the repair of a corrupt log, and of one whose offsets are used again", **OPTIONS)
def repair(context: Context) -> None:
    broker = context.broker = context.fresh(SETTINGS)
    log = broker.data / f"{JOBS}-0"
    with broker:
        queue = Queue(context)
        queue.produce(5)
        queue.acknowledge(dict.fromkeys(queue.fetch_through(queue.produce(5)[-1]), RELEASE) | {1: ACCEPT, 7: ACCEPT})
    [segment] = log.glob("*.log")
    segment.write_bytes(segment.read_bytes()[:-3] + b"bad")
    tools(context, "repair", broker.data, "--accept-loss", code=0)
    with broker:
        queue = Queue(context)
        found = queue.fetch_through(queue.produce(2)[-1])
        expect(found == {0, 2, 3, 4, 10, 11}, f"after the loss of offsets 5 to 9, the group gets {found}")
        queue.acknowledge(dict.fromkeys(found, ACCEPT))
    # After a crash, recovery points can be older than the records that a group has finished.
    old_points = {path: path.read_bytes() for path in broker.data.glob("*recovery-point*")}
    with broker:
        queue = Queue(context)
        queue.acknowledge(dict.fromkeys(queue.fetch_through(queue.produce(8)[-1]), ACCEPT) | {15: RELEASE})
    for path, content in old_points.items():
        path.write_bytes(content)
    shutil.rmtree(log)
    with broker:
        session = Queue(context).session
        expect(not acquired(session.call("ShareFetch", session.fetch_request(MaxWaitMs=500))), "a missing log has records")
    tools(context, "repair", broker.data, "--accept-loss", code=0)
    with broker:
        queue = Queue(context)
        new = queue.produce(20)
        found = queue.fetch_through(new[-1])
        expect(new[0] == 12 and found == set(new), f"the new records are {new}, and the group gets {sorted(found)}")


@check("share groups: another consumer gets the records of a frozen consumer when their locks expire, and of a killed one at once", **OPTIONS)
def failed_consumers(context: Context) -> None:
    with context.fresh({**SETTINGS, "group.share.max.record.lock.duration.ms": 3_600_000}) as context.broker:
        queue = Queue(context)
        for failure, lock_ms in ((signal.SIGKILL, 3_600_000), (signal.SIGSTOP, 2_000)):
            ShareGroup(context, GROUP, [JOBS], {"share.record.lock.duration.ms": str(lock_ms)})
            offsets = queue.produce(3)
            command = [provision.VENV / "bin" / "python", "-c", FAILING_CONSUMER, context.bootstrap, failure.value]
            consumer = Process(context, failure.name, command)
            confluent.until(consumer.lines, consumer.output_tail, WAIT_SECONDS)
            found = confluent.until(queue.fetch, f"the records stay locked after {failure.name}", WAIT_SECONDS)
            expect(found == dict.fromkeys(offsets, 2), f"the delivery counts after {failure.name} are {found}")
            consumer.stop(signal.SIGKILL)
            if failure == signal.SIGKILL:
                queue.acknowledge(dict.fromkeys(found, ACCEPT))
