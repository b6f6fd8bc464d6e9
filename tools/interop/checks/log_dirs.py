"""Two log directories: when one fails, only its partitions go offline. Partitions can be moved from one to the other."""

import json
import threading
import time
from itertools import chain

import kafka_node
from check import FRESH, check, expect
from loop_disk import LoopDisk
from target import TEST_SETTINGS, segments
from . import confluent, kafka_tools
from .disks import Filler, expect_acknowledged
from .corruption import flip_bit, tools
from .monitoring import probe

LOG_DIRS = "org.apache.kafka.tools.LogDirsCommand"
REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
TOPICS = ("dir.a", "dir.b")


def described(context):
    """Runs kafka-log-dirs. Returns the error and the partitions of each log directory."""
    out = kafka_tools.on(context, LOG_DIRS, "--describe")
    line = next(line for line in out.splitlines() if line.startswith("{"))
    dirs = json.loads(line)["brokers"][0]["logDirs"]
    return {each["logDir"]: (each["error"], {p["partition"] for p in each["partitions"]}) for each in dirs}


def send(filler, count):
    """Sends records. Returns how many were acknowledged, and the errors of the others."""
    acked, failed = len(filler.acked), len(filler.failed)
    for _ in range(count):
        filler.send(1000)
    expect(filler.client.flush(25) == 0,
           f"{filler.topic}: records have neither an acknowledgement nor an error after 25 s")
    return len(filler.acked) - acked, {name for name, _ in filler.failed[failed:]}


def reconnect(filler):
    """Sends single records after a restart until the broker responds to one. The client does not retry, so it fails
    records itself that it sent on a closed connection."""
    for _ in range(20):
        if send(filler, 1)[1] != {"_TRANSPORT"}:
            return
        time.sleep(0.1)
    expect(False, f"{filler.topic}: the client cannot reconnect to the broker")


def repair_one(context, broker, first, second):
    """Flips a bit in the second directory. Verify and repair must report it there and nothing in the first one, and all
    other records stay readable. Returns the offsets that repair removed."""
    for each in (first, second):
        tools(context, "verify", "--deep", each, code=0)
    [log] = [file for file in segments(second) if file.parent.name == f"{TOPICS[1]}-0"]
    _, begin, end = flip_bit(log)
    tools(context, "verify", first, code=0)
    out = tools(context, "verify", second, code=1)
    expect(f"{TOPICS[1]}-0: offsets {begin}..: {log.name}" in out and "1 problem" in out, f"output of verify: {out}")
    for flags in ((), ("--accept-loss",)):
        out = tools(context, "repair", first, *flags, code=0)
        expect("offsets " not in out, f"repair reports corruption in the first directory: {out}")
    out = tools(context, "repair", second, "--accept-loss", code=0)
    expect(f"offsets {begin} to {end} at" in out, f"output of repair: {out}")
    for each in (first, second):
        tools(context, "verify", "--deep", each, code=0)
    broker.start()
    whole = [offset for offset, _ in confluent.read_partitions(context, TOPICS[0], 1)[0]]
    left = [offset for offset, _ in confluent.read_partitions(context, TOPICS[1], 1)[0]]
    expect(whole == list(range(len(whole))), f"{TOPICS[0]} has gaps")
    expect(left == list(chain(range(begin), range(end + 1, left[-1] + 1))),
           f"{TOPICS[1]} lacks more than the removed offsets")
    expect(broker.stop() == 0, f"SIGTERM: the exit code is not 0\n{broker.log_tail()}")
    return range(begin, end + 1)


@check("log directories: the failure of one leaves the other available, and a restart recovers all records",
       needs=("venv", "loop", "jars"), stage=FRESH, seconds=120, targets=("millrace",), quick=False)
def one_fails(context):
    with LoopDisk(context.work, "ext4", 256) as disk:
        admin_port = kafka_node.free_port()
        broker = context.broker = context.fresh({
            **TEST_SETTINGS, "millrace.wal.bytes": "33554432", "millrace.admin.listener": f"127.0.0.1:{admin_port}"})
        first, second = broker.data, disk.path / "data"
        broker.overrides["log.dirs"] = f"{first},{second}"
        with broker:
            for topic in TOPICS:
                confluent.create(context, topic, 1)
            dirs = described(context)
            place = {topic: [d for d, (_, held) in dirs.items() if f"{topic}-0" in held] for topic in TOPICS}
            expect(place == {TOPICS[0]: [str(first)], TOPICS[1]: [str(second)]}, f"log directories of the topics: {place}")
            expect(all(error is None for error, _ in dirs.values()), f"output of kafka-log-dirs: {dirs}")
            good, bad = (Filler(context, topic) for topic in TOPICS)
            for filler in (good, bad):
                expect(send(filler, 200) == (200, set()), f"{filler.topic}: {filler.failed[:1]}")

            disk.shut_down()
            acked, errors = send(bad, 20)
            expect(acked == 0 and errors == {"KAFKA_STORAGE_ERROR"}, f"{acked} acknowledged, errors {errors}")
            expect(send(good, 200) == (200, set()), f"{good.topic}: {good.failed[:1]}")
            status, body = probe(admin_port, "/readyz")
            expect(status == 200 and "offline log directories (1)" in body, f"/readyz: {status} {body}")
            dirs = described(context)
            expect(dirs[str(first)][0] is None and "KafkaStorageException" in str(dirs[str(second)][0]),
                   f"output of kafka-log-dirs: {dirs}")
            confluent.create(context, "dir.c", 3)
            expect(send(Filler(context, "dir.c"), 20) == (20, set()), "a new topic is not writable")
            held = described(context)[str(first)][1]
            expect({f"dir.c-{index}" for index in range(3)} <= held, f"partitions in the available directory: {held}")
            expect_acknowledged(context, good.topic, good.acked)

            # Without the mount, the second log directory is empty and its partitions are missing.
            broker.kill()
            disk.unmount()
            broker.start()
            for filler in (good, bad):
                reconnect(filler)
            acked, errors = send(bad, 5)
            expect(acked == 0 and errors == {"KAFKA_STORAGE_ERROR"}, f"not mounted: {acked} acknowledged, {errors}")
            expect(send(good, 20) == (20, set()), f"{good.topic}: {good.failed[-1:]}")
            expect(broker.stop() == 0, f"SIGTERM: the exit code is not 0\n{broker.log_tail()}")

            disk.mount()
            began = time.monotonic()
            broker.start()
            started_in = time.monotonic() - began
            for filler in (good, bad):
                reconnect(filler)
                expect_acknowledged(context, filler.topic, filler.acked)
                expect(send(filler, 50) == (50, set()), f"{filler.topic}: {filler.failed[-1:]}")
            expect([error for error, _ in described(context).values()] == [None, None], "a log directory is offline")
            code = broker.stop()
            lost = repair_one(context, broker, first, second)
        disk.unmount()
    context.note(f"{len(good.acked)} and {len(bad.acked)} records, restarted in {started_in:.2f} s; repair removed "
                 f"{len(lost)} records")
    expect(code == 0, f"SIGTERM: exit code {code}\n{broker.log_tail()}")


class Load:
    """An idempotent producer and a consumer group that are in use until the end of a `with` block. The producer sends 500 records of 2 kB,
    and then pauses, because a move never ends if records arrive faster than the disk copies them."""

    def __init__(self, context, topic, pause=0.0):
        self.context, self.topic, self.pause, self.sent, self.read = context, topic, pause, 0, []
        self.is_over, self.is_complete, self.errors = threading.Event(), threading.Event(), []
        self.threads = [threading.Thread(target=self.guard, args=(body,)) for body in (self.produce, self.consume)]

    def guard(self, body):
        try:
            body()
        except BaseException as error:
            self.errors.append(f"{body.__name__}: {error!r}")

    def produce(self):
        while not self.is_over.wait(self.pause):
            numbers = range(self.sent, self.sent + 500)
            confluent.produce(self.context, self.topic, [(0, b"%d " % number + bytes(2000)) for number in numbers])
            self.sent = numbers.stop

    def consume(self):
        """Reads and commits in short sessions, so that each one finds the offset of the previous one."""
        while not (self.is_complete.is_set() and len(self.read) >= self.sent):
            reader = confluent.consumer(self.context, f"{self.topic}-group")
            reader.subscribe([self.topic])
            for _ in range(5):
                messages = [message for message in reader.consume(500, timeout=1) if not message.error()]
                if messages:
                    reader.commit(message=messages[-1], asynchronous=False)
                    self.read += [int(message.value().split()[0]) for message in messages]
            reader.close()

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        producer, consumer = self.threads
        self.is_over.set()
        producer.join(60)
        # Only now is the number of records final.
        self.is_complete.set()
        consumer.join(60)


@check("log directories: kafka-reassign-partitions moves partitions that are in use", needs=("venv", "jars"), stage=FRESH,
       seconds=180)
def moves(context):
    broker = context.broker = context.fresh({**TEST_SETTINGS, "offsets.topic.num.partitions": "1"})
    paths = [str(broker.data), str(broker.work / "second")]
    broker.overrides["log.dirs"] = ",".join(paths)
    file = broker.work / "moves.json"
    with broker:
        confluent.create(context, "dir.moves", 1, {"segment.bytes": "1048576"})
        with Load(context, "dir.moves") as load:
            confluent.until(lambda: load.errors or len(load.read) > 1000, "the consumer reads nothing", 60)
            # The partitions are created in different directories.
            for path in reversed(paths):
                partitions = [{"topic": topic, "partition": 0, "replicas": [1], "log_dirs": [path]}
                              for topic in ("dir.moves", "__consumer_offsets")]
                file.write_text(json.dumps({"version": 1, "partitions": partitions}))
                kafka_tools.on(context, REASSIGN, "--execute", "--reassignment-json-file", file)
                confluent.until(lambda: kafka_tools.on(context, REASSIGN, "--verify", "--reassignment-json-file", file)
                                .count("completed successfully") == 2, f"the partitions are not moved to {path}", 60)
            held = described(context)
            expect({"dir.moves-0", "__consumer_offsets-0"} <= held[path][1], f"output of kafka-log-dirs: {held}")
        expect(not load.errors, f"clients fail: {load.errors}")
        expect(load.read == list(range(load.sent)), f"the group read {len(load.read)} of {load.sent} records")
        broker.kill()
        broker.start()
        values = [int(value.split()[0]) for _, value in confluent.read_partitions(context, "dir.moves", 1)[0]]
        expect(values == list(range(load.sent)), f"{len(values)} of {load.sent} records after a crash")
    context.note(f"{load.sent} records")
