"""Changing and describing broker settings at run time."""

import time

from check import FRESH, check, expect
from client import tool

from . import wire
from .config_client import (
    APPEND, BROKER, DEFAULT, DYNAMIC_BROKER, DYNAMIC_DEFAULT, DYNAMIC_TOPIC, INVALID_REQUEST, STATIC_BROKER, TOPIC, alter,
    describe, replace,
)

STATIC = {
    "message.max.bytes": "2000000",
    "log.retention.hours": "48",
    "log.roll.hours": "24",
    "num.io.threads": "6",
    "compression.type": "lz4",
    "my.own.setting": "secret",
    # millrace uses 0 if it is started without a configuration file.
    "group.initial.rebalance.delay.ms": "0",
}
# What `kafka_node.py` sets, so that Kafka works on a single node.
SINGLE_NODE = dict.fromkeys(
    ["offsets.topic.replication.factor", "transaction.state.log.replication.factor", "transaction.state.log.min.isr",
     "share.coordinator.state.topic.replication.factor", "share.coordinator.state.topic.min.isr"], "1")
# Settings whose value, default or validity differs on purpose, see docs/reference/settings.md, or that depend on the run.
DIFFERENT = {
    "advertised.listeners", "broker.id", "controller.listener.names", "controller.quorum.bootstrap.servers",
    "inter.broker.listener.name", "listeners", "log.dir", "log.dirs", "node.id", "process.roles",
    # Kafka sets it for all brokers when it formats a cluster with eligible leader replicas (KIP-966).
    "min.insync.replicas",
}


def configs(context, *arguments, **how):
    return tool("kafka.admin.ConfigCommand", "--bootstrap-server", context.bootstrap, *arguments, **how)


def wait_until(condition, what, seconds=60):
    """Kafka applies changes shortly after it has answered. A connection may still reach the socket of a killed broker."""
    def is_met():
        try:
            return condition()
        except OSError:
            return False

    deadline = time.monotonic() + seconds
    while not is_met():
        expect(time.monotonic() < deadline, f"not within {seconds} s: {what}")
        time.sleep(0.05)


def source_of(port, name, kind=BROKER, resource="1"):
    error, message, entries = describe(port, kind, resource)
    expect(error == 0, f"describing {resource}: {error} {message}")
    entry = entries[name]
    return entry.value, entry.source, entry.synonyms


@check("settings: kafka-configs changes the settings of one and of all brokers", needs=("jars",), stage=FRESH, seconds=120)
def kafka_configs(context):
    with context.fresh() as broker:
        context.broker = broker
        one = ["--entity-type", "brokers", "--entity-name", "1"]
        everyone = ["--entity-type", "brokers", "--entity-default"]
        configs(context, "--alter", *one, "--add-config", "log.retention.ms=3600000,max.connections=500")
        configs(context, "--alter", *everyone, "--add-config", "log.retention.ms=7200000")
        out = configs(context, "--describe", *one)
        expect("log.retention.ms=3600000 sensitive=false synonyms={DYNAMIC_BROKER_CONFIG:log.retention.ms=3600000, "
               "DYNAMIC_DEFAULT_BROKER_CONFIG:log.retention.ms=7200000, " in out, f"output of --describe: {out}")
        expect("max.connections=500" in out, f"output of --describe: {out}")
        expect(describe(broker.port, BROKER, "")[2]["log.retention.ms"].value == "7200000", "the value of all brokers")


@check("settings: changes have the sources and synonyms of Kafka, take effect, and survive a SIGKILL", stage=FRESH,
       seconds=180)
def changes(context):
    with context.fresh(STATIC) as broker:
        port = broker.port
        with wire.Connection(port) as connection:
            code = wire.created(connection.call(wire.CREATE_TOPICS, 4, wire.create_topic("settings.t")))
        expect(code == 0, f"creating a topic: error {code}")

        def refused():
            with wire.Connection(port) as connection:
                body = wire.produce_body("settings.t", wire.batch([b"v" * 5000]))
                return wire.produced(connection.call(wire.PRODUCE, 7, body))[0] == 10

        expect(not refused(), "a record of 5 kB is refused before the change")
        name = "message.max.bytes"
        expect(alter(port, BROKER, "", {name: "3000"}) == (0, None), "a change for all brokers")
        wait_until(refused, "the new limit for all brokers is in effect")
        expect(alter(port, BROKER, "1", {name: "9000"}) == (0, None), "a change for one broker")
        wait_until(lambda: not refused(), "the new limit for one broker is in effect")
        layers = [(name, "9000", DYNAMIC_BROKER), (name, "3000", DYNAMIC_DEFAULT), (name, "2000000", STATIC_BROKER),
                  (name, "1048588", DEFAULT)]
        found = source_of(port, name)
        expect(found == ("9000", DYNAMIC_BROKER, layers), f"the broker's setting: {found}")
        alter(port, TOPIC, "settings.t", {"max.message.bytes": "10000"})
        wait_until(lambda: source_of(port, "max.message.bytes", TOPIC, "settings.t")
                   == ("10000", DYNAMIC_TOPIC, [("max.message.bytes", "10000", DYNAMIC_TOPIC), *layers]),
                   "the topic's setting and its synonyms")
        _, _, everyone = describe(port, BROKER, "")
        expect(everyone[name].synonyms == [(name, "3000", DYNAMIC_DEFAULT)], f"the setting of all brokers: {everyone}")
        # A larger unit does not hide a dynamic value.
        alter(port, BROKER, "1", {"log.retention.ms": "100000"})
        wait_until(lambda: source_of(port, "log.retention.ms")
                   == ("100000", DYNAMIC_BROKER, [("log.retention.ms", "100000", DYNAMIC_BROKER),
                                                 ("log.retention.hours", "48", STATIC_BROKER),
                                                 ("log.retention.hours", "168", DEFAULT)]), "the retention time")
        broker.kill()
        broker.start()
        wait_until(lambda: source_of(port, name)[:2] == ("9000", DYNAMIC_BROKER), "the change after a restart")
        expect(replace(port, BROKER, "1", {"log.cleanup.policy": "compact"}) == (0, None), "AlterConfigs")
        wait_until(lambda: source_of(port, name)[:2] == ("3000", DYNAMIC_DEFAULT), "AlterConfigs removes other values")
        expect(alter(port, BROKER, "1", {"log.cleanup.policy": (APPEND, "delete")}) == (0, None), "appending to a list")
        wait_until(lambda: source_of(port, "log.cleanup.policy")[0] == "compact,delete", "the longer list")


@check("settings: invalid changes are refused with a reason, and change nothing", stage=FRESH, seconds=120)
def invalid(context):
    with context.fresh(STATIC) as broker:
        port = broker.port
        for name, value, reason in [
            ("log.retention.ms", "soon", "Invalid value soon for configuration log.retention.ms: Not a number"),
            ("log.segment.bytes", "1000", "Value must be at least 1048576"),
            ("compression.type", "ZSTD", "String must be one of: uncompressed, zstd, lz4, snappy, gzip, producer"),
            ("num.partitions", "3", "Cannot update these configs dynamically: [num.partitions]"),
            ("log.retention.hours", "3", "Cannot update these configs dynamically: [log.retention.hours]"),
            ("max.connections.per.ip", "0", "max.connections.per.ip.overrides"),
        ]:
            for validate_only in (True, False):
                error, message = alter(port, BROKER, "1", {"log.retention.bytes": "5", name: value}, validate_only)
                expect(error == INVALID_REQUEST and reason in message, f"{name}={value}: {error} {message}")
        for name, resource, reason in [
            ("listeners", "", "Cannot update these configs at default cluster level, broker id must be specified"),
            ("log.retention.ms", "2", "Unexpected broker id, expected 1, but received 2"),
            ("log.retention.ms", "x", "Node id must be an integer, but it is: x"),
        ]:
            error, message = alter(port, BROKER, resource, {name: "PLAINTEXT://:1" if name == "listeners" else "1"})
            expect(error == INVALID_REQUEST and reason in message, f"{name} of {resource!r}: {error} {message}")
        expect(alter(port, BROKER, "1", {"log.retention.bytes": "5"}, validate_only=True) == (0, None), "a valid change")
        expect(source_of(port, "log.retention.bytes")[1] == DEFAULT, "a refused or validated change was made")


@check("settings: brokers and topics are described as by Kafka with the same server.properties", needs=("jars",),
       stage=FRESH, seconds=180, targets=("millrace",))
def described(context):
    from target import Kafka

    with context.fresh({**STATIC, **SINGLE_NODE}) as ours, Kafka(context.work, "kafka", STATIC) as kafkas:
        changes = {"log.retention.ms": "100000", "num.io.threads": "8", "max.connections": "100"}
        for port in (ours.port, kafkas.port):
            with wire.Connection(port) as connection:
                connection.call(wire.CREATE_TOPICS, 4, wire.create_topic("settings.t", configs=[("segment.ms", "70000")]))
            alter(port, BROKER, "1", changes)
            alter(port, BROKER, "", {"log.retention.ms": "200000", "log.segment.bytes": "2000000"})
            wait_until(lambda port=port: source_of(port, "log.segment.bytes")[0] == "2000000", "the changes")
        differences = []
        for kind, name in [(BROKER, "1"), (BROKER, ""), (TOPIC, "settings.t")]:
            (*_, found), (*_, expected) = (describe(broker.port, kind, name) for broker in (ours, kafkas))
            for key in sorted(set(found) | set(expected)):
                if key in DIFFERENT or key.startswith("millrace."):
                    continue
                if found.get(key) != expected.get(key):
                    differences.append(f"{name or 'all brokers'}: {key}: {found.get(key)}, Kafka: {expected.get(key)}")
        expect(not differences, "\n".join(differences))


@check("settings: a configuration for three brokers works on one", needs=("venv",), stage=FRESH, targets=("millrace",))
def replicated(context):
    settings = {"default.replication.factor": "3", "offsets.topic.replication.factor": "3", "min.insync.replicas": "2"}
    with context.fresh(settings) as broker:
        from confluent_kafka import Producer

        errors = []
        producer = Producer({"bootstrap.servers": broker.bootstrap, "acks": "all", "message.timeout.ms": 30_000})
        producer.produce("settings.created", b"v", on_delivery=lambda error, _: errors.append(error))
        producer.flush(40)
        expect(errors == [None], f"producing to a new topic: {errors}")
        warnings = [line for line in broker.log.read_text().splitlines() if "WARN" in line and "one broker" in line]
        expect(len(warnings) == 1 and "default.replication.factor" in warnings[0], f"warnings: {warnings}")
