"""Starts millrace on two log directories that Apache Kafka 4.3.1 has written."""

from check import FRESH, check, expect
from target import TEST_SETTINGS, Kafka
from . import confluent
from .kafka_tools import GROUPS, on
from .corruption import tools

TOPICS, PARTITIONS, RECORDS = ("pair.a", "pair.b"), 2, 500
GROUP = "pair-readers"


def value(topic, number):
    return f"{topic} {number}".encode()


def send(context, topic, numbers):
    confluent.produce(context, topic, [(number % PARTITIONS, value(topic, number)) for number in numbers])


def expect_records(context, count):
    """Expects every record, in order and at its offset."""
    for topic in TOPICS:
        for partition, found in enumerate(confluent.read_partitions(context, topic, PARTITIONS)):
            wanted = [value(topic, number) for number in range(partition, count, PARTITIONS)]
            expect(found == list(enumerate(wanted)), f"{topic}-{partition}: {len(found)} records, expected {len(wanted)}")


def committed(context):
    out = on(context, GROUPS, "--describe", "--group", GROUP, "--offsets")
    rows = [line.split() for line in out.splitlines() if line.startswith(GROUP)]
    return {(row[1], int(row[2])): int(row[3]) for row in rows}


def written_by_kafka(context, kafka):
    """Creates topics in both directories and a consumer group with committed offsets, then stops Kafka cleanly."""
    context.broker = kafka
    with kafka:
        for topic in TOPICS:
            confluent.create(context, topic, PARTITIONS)
            send(context, topic, range(RECORDS))
        reader = confluent.consumer(context, GROUP)
        reader.subscribe(list(TOPICS))
        confluent.read(reader, RECORDS)
        reader.commit(asynchronous=False)
        reader.close()
        expect_records(context, RECORDS)
        commits = committed(context)
        kafka.stop()
    return commits


@check("log directories of Apache Kafka 4.3.1 with its default features: millrace serves the data", needs=("venv", "jars"),
       stage=FRESH, seconds=180, targets=("millrace",), quick=False)
def pair(context):
    broker = context.fresh(TEST_SETTINGS, name="first")
    dirs = [broker.data, broker.data.with_name("second")]
    broker.overrides["log.dirs"] = ",".join(map(str, dirs))
    kafka = Kafka(context.work, "first", {
        "group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "4", "log.segment.bytes": "1048576",
        "log.dirs": broker.overrides["log.dirs"]})
    commits = written_by_kafka(context, kafka)
    partitions = [sorted(path.name for path in each.glob("pair.*-*")) for each in dirs]
    expect(all(partitions) and sum(map(len, partitions)) == len(TOPICS) * PARTITIONS, f"Kafka created {partitions}")
    for each in dirs:
        tools(context, "verify", "--deep", each, code=0)

    context.broker = broker
    with broker:
        expect_records(context, RECORDS)
        found = committed(context)
        expect(found == commits, f"committed offsets: {found}, expected {commits}")
        for topic in TOPICS:
            send(context, topic, range(RECORDS, 2 * RECORDS))
        broker.kill()
        broker.start()
        expect_records(context, 2 * RECORDS)
        expect(committed(context) == commits, "committed offsets changed after SIGKILL")
        code = broker.stop()
    expect(code == 0, f"SIGTERM: exit code {code}\n{broker.log_tail()}")
    expect([sorted(path.name for path in each.glob("pair.*-*")) for each in dirs] == partitions,
           "partitions have moved to another log directory")
    for each in dirs:
        tools(context, "verify", "--deep", each, code=0)
    context.note(f"{partitions[0]} and {partitions[1]}, {len(commits)} committed offsets")
