"""Open transactions: what `kafka-transactions` does with them, and how they move between Apache Kafka and millrace."""

import contextlib
import struct
import time

import kafka_node
from check import FRESH, check, expect
from cluster import Cluster
from relay import Relay

from target import Broker, Kafka

from . import confluent, wire
from .applications import WAIT_SECONDS, Group, JavaMember, Numbers, RdkafkaMember, StreamsCounter, streams_protocol
from .cluster import REPLICAS, Load, replace_brokers, wait_in_sync
from .cluster import SETTINGS as CLUSTER_SETTINGS
from .consumer_protocol import FAST_HEARTBEATS, expect_outputs
from .corruption import tools
from .exactly_once import NEEDS, SETTINGS
from .sigkill import RECONNECT

TRANSACTIONS = "org.apache.kafka.tools.TransactionsCommand"
HANGING_PRODUCER = 4242


def begin(context, name, topic, value):
    """Returns a producer whose open transaction has a record in partition 0."""
    from confluent_kafka import Producer
    producer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": name, "transaction.timeout.ms": 900_000,
                         **RECONNECT})
    producer.init_transactions(WAIT_SECONDS)
    producer.begin_transaction()
    producer.produce(topic, value, partition=0)
    expect(producer.flush(WAIT_SECONDS) == 0, f"{name} cannot write")
    return producer


def expect_committed(context, topic, wanted):
    """Markers may be written after a commit has returned."""
    def read():
        return [value.decode() for _, value in confluent.read_partitions(context, topic, 1)[0]]

    confluent.until(lambda: read() == wanted, lambda: f"the committed records of {topic} are {read()}, expected {wanted}", WAIT_SECONDS)


def write_hanging_transaction(context, topic):
    """Writes an old transactional batch that no coordinator knows of."""
    batch = wire.batch([b"hanging"], HANGING_PRODUCER, 0, 0, attributes=0x10, stamp=int(time.time() - 3600) * 1000)
    body = wire.string("unknown") + wire.produce_body(topic, batch).removeprefix(struct.pack(">h", -1))
    with wire.Connection(context.broker.port, WAIT_SECONDS) as connection:
        result = wire.produced(connection.call(wire.PRODUCE, 7, body))
    expect(result == (0, 1), f"error code and offset of the hanging batch: {result}")


@check("kafka-transactions: list, describe, find-hanging, abort and forceTerminateTransaction", needs=("venv", "jars"), stage=FRESH,
       seconds=180)
def command(context):
    from confluent_kafka import KafkaException
    with context.fresh({**SETTINGS, "transaction.partition.verification.enable": "false"}) as context.broker:
        confluent.create(context, "orders")
        producer = begin(context, "open", "orders", "open")
        write_hanging_transaction(context, "orders")
        confluent.produce(context, "orders", [(0, "later")])
        expect_committed(context, "orders", [])
        partition = ("--topic", "orders", "--partition", 0)
        expect_outputs(context, [
            ((TRANSACTIONS, "list"), 0, r"open\s+\d+\s+\d+\s+Ongoing"),
            ((TRANSACTIONS, "list", "--transactional-id-pattern", "other.*"), 0, r"TransactionState\s*$"),
            ((TRANSACTIONS, "describe", "--transactional-id", "open"), 0, r"open\s+\d+\s+0\s+Ongoing\s+900000\s.*orders-0"),
            ((TRANSACTIONS, "describe", "--transactional-id", "unknown"), 1, "ID could not be found"),
            ((TRANSACTIONS, "describe-producers", *partition), 0, rf"{HANGING_PRODUCER}\s+0\s+-1\s+0\s+\d+\s+1\s"),
            ((TRANSACTIONS, "find-hanging", "--broker-id", 1), 0, rf"Duration\(min\)\s+orders\s+0\s+{HANGING_PRODUCER}\s[^\n]*\n$"),
            ((TRANSACTIONS, "abort", *partition, "--start-offset", 1), 0, "^$"),
            ((TRANSACTIONS, "find-hanging", "--broker-id", 1), 0, r"Duration\(min\)\s*$"),
            ((TRANSACTIONS, "forceTerminateTransaction", "--transactionalId", "open"), 0, "^$"),
        ])
        expect_committed(context, "orders", ["later"])
        try:
            producer.commit_transaction(WAIT_SECONDS)
        except KafkaException as error:
            expect(error.args[0].fatal(), f"the terminated transaction fails with {error}")
        else:
            expect(False, "the terminated transaction was committed")


def share_address(millrace: Broker, kafka: Kafka) -> Relay:
    """Clients reach both brokers through the returned relay."""
    host, listening = kafka.host, kafka_node.free_port()
    kafka.port = millrace.port
    millrace.overrides["listeners"] = f"PLAINTEXT://{host}:{listening}"
    kafka.overrides["listeners"] = f"PLAINTEXT://{host}:{listening},CONTROLLER://{host}:{kafka.controller_port}"
    for broker in (millrace, kafka):
        broker.overrides["advertised.listeners"] = f"PLAINTEXT://{broker.bootstrap}"
    return Relay((host, kafka.port), (host, listening))


def exchange_directory(context, order):
    """Each broker ends the transactions that the previous one has begun, and continues its group."""
    from confluent_kafka import TopicPartition
    settings = {**SETTINGS, **FAST_HEARTBEATS, "group.consumer.session.timeout.ms": 600_000,
                "group.consumer.max.session.timeout.ms": 600_000}
    brokers = {"millrace": context.fresh(settings), "kafka": Kafka(context.work, "data", settings)}
    link = share_address(brokers["millrace"], brokers["kafka"])
    if order[0] == "millrace":
        # The metadata log of a directory that millrace has created names no voters.
        brokers["kafka"].overrides["controller.quorum.voters"] = f"1@127.0.0.1:{brokers['kafka'].controller_port}"
    committed, begun, members = [], None, None
    for number, name in enumerate(order):
        with brokers[name] as context.broker:
            if begun:
                expect_committed(context, "orders", committed)
                begun[0].commit_transaction(WAIT_SECONDS)
                begun[1].abort_transaction(WAIT_SECONDS)
                committed.append(f"kept {number - 1}")
                expect_committed(context, "orders", committed)
                reader = confluent.consumer(context, "copier")
                [offset] = reader.committed([TopicPartition("orders", 0)], WAIT_SECONDS)
                expect(offset.offset == number, f"{name}: the offset of the committed transaction is {offset.offset}, not {number}")
            else:
                confluent.create(context, "orders")
                reader, group = confluent.consumer(context, "copier"), Group(context, "readers", Numbers(context, "numbers"))
                for kind in (RdkafkaMember, JavaMember):
                    group.join(kind, "consumer")
            group.wait_until_stable("consumer")
            group.wait_for_progress(name)
            found = sorted(member.member_id for member in group.describe().members)
            expect(found == (members := members or found), f"{name}: the members are {found}, and were {members}")
            begun = [begin(context, kind, "orders", f"{kind} {number}") for kind in ("kept", "dropped")]
            for producer, offset in zip(begun, (number + 1, 99)):
                producer.send_offsets_to_transaction([TopicPartition("orders", 0, offset)], reader.consumer_group_metadata(), WAIT_SECONDS)
            reader.close()
            if number == len(order) - 1:
                group.finish()
            # Shortly before it exits, Kafka can return metadata without brokers. librdkafka then never connects again (its issue 5301).
            with link.cut() if name == "kafka" else contextlib.nullcontext():
                context.broker.stop()
        tools(context, "verify", "--deep", context.broker.data, code=0)


for first, second in (("kafka", "millrace"), ("millrace", "kafka")):
    check(f"transactions: a log directory of {first} with open transactions and a consumer group moves to {second} and back",
          needs=("venv", "jars"), stage=FRESH, seconds=400, targets=("millrace",), quick=False, long=True)(
        lambda context, order=(first, second, first): exchange_directory(context, order))


class Applications(Load):
    """Kafka Streams with exactly-once semantics in a streams group, and a group with the consumer protocol."""

    def __init__(self, context):
        self.context, numbers = context, Numbers(context, "numbers", REPLICAS)
        self.counter = StreamsCounter(context, numbers, REPLICAS, streams_protocol(context))
        self.group = Group(context, "readers", numbers)
        for kind in (RdkafkaMember, JavaMember):
            self.group.join(kind, "consumer")
        self.group.wait_until_stable("consumer")

    def expect_progress(self, what, seconds=None):
        began = time.monotonic()
        self.counter.wait_for_progress(what)
        self.group.wait_for_progress(what)
        return time.monotonic() - began

    def finish(self):
        self.group.wait_until_stable("consumer")
        self.context.note(f"{self.counter.finish()} records")
        self.group.finish()


@check("cluster: a default cluster of Apache Kafka moves to millrace and back while Kafka Streams and a consumer group keep working",
       needs=NEEDS, stage=FRESH, seconds=900, quick=False, long=True)
def migration(context):
    settings = {**CLUSTER_SETTINGS, "transaction.state.log.num.partitions": 4}
    with Cluster(context.work, "kafka", controllers=1, overrides=settings) as context.broker:
        applications = Applications(context)
        applications.expect_progress("start")
        for kind in (context.target.name, "kafka"):
            slowest = replace_brokers(context, list(context.broker.brokers.values()), applications, kind)
            context.note(f"to {kind}: results were at most {slowest:.1f} s late")
        applications.finish()
        wait_in_sync(context, "end")
