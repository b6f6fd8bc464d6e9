"""What an operator sees of tiered storage: settings, refusals, metrics, `health` and the console."""

import json
import re
from typing import Any

import kafka_node
import object_store
from check import Context, check, expect
from client import run
from cluster import Cluster
from console_api import Console, refused
from console_tab import ConsoleTab

from target import TEST_SETTINGS, Broker

from . import commands, confluent, health_command
from .console_groups import ONLY, SAMPLING, eventually
from .controllers import SETTINGS
from .monitoring import probe
from .share_workers import call

TOPIC = "orders"
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": "0"}
REMOTE = "kafka_server_brokertopicmetrics_remote"
QUICK = {"remote.log.manager.task.interval.ms": 100, "millrace.tiering.roll.ms": 100, "millrace.tiering.checkpoint.interval.ms": 500,
         "rlmm.config.remote.log.metadata.topic.num.partitions": 1, "log.retention.check.interval.ms": 500}


def new_broker(context: Context, store: dict[str, Any]) -> tuple[Broker, int]:
    """Returns a broker that has not started, and its admin port."""
    port = kafka_node.free_port()
    context.broker = context.fresh({**TEST_SETTINGS, **SAMPLING, **store, **QUICK, "millrace.admin.listener": f"127.0.0.1:{port}"})
    return context.broker, port


def metric(port: int, name: str) -> float:
    return sum(map(float, re.findall(rf"^{name}(?:{{.*}})? (.+)$", probe(port, "/metrics")[1], re.MULTILINE)))


def local_start(console: Console) -> int:
    return console.get("topics/partitions", name=TOPIC)["items"][0]["local_start_offset"] or 0


def files(broker: Broker) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in (broker.data / f"{TOPIC}-0").iterdir()}


def fill(context: Context) -> None:
    confluent.produce(context, TOPIC, [(0, "x" * 1000)] * 100)


def alter(context: Context, *flags: str, **how: Any) -> str:
    return "".join(commands.command(context, "configs", "--alter", "--broker-defaults", *flags, **how))


@check("tiered storage: a store and a topic setting are enough, and a broker without the store refuses the topic", needs=("venv",), **ONLY)
def both_tiers(context: Context) -> None:
    root, quota = "rsm.config.storage.root", "remote.log.manager.copy.max.bytes.per.second"
    broker, port = new_broker(context, {root: object_store.directory(context.work / "store")[root]})
    console = Console(f"127.0.0.1:{port}")
    with broker:
        confluent.create(context, TOPIC, config=TIERED)
        fill(context)
        eventually(lambda: local_start(console), 100)
        detail = console.get("topics/detail", name=TOPIC)
        expect(detail["topic"]["is_tiered"] and 100_000 < detail["remote_bytes"] == metric(port, f"{REMOTE}logsizebytes"), str(detail))
        expect("tiered-storage" in health_command.report("health", "--bootstrap-server", broker.bootstrap)["passed"], "health finds a problem")
        off = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
        expect(refused(console.post, "topics/configure", name=TOPIC, settings=off).code == "unconfirmed", "the console does not warn")
        expect(console.get("topics")["total"] == 1, "the console offers __remote_log_metadata like any other topic")
        refusal = commands.command(context, "topics", "--alter", "--topic", "__remote_log_metadata", "--partitions", "2", code=1)
        expect("no longer find the remote segments" in "".join(refusal), str(refusal))

        alter(context, "--add-config", f"{quota}=1")
        confluent.until(lambda: fill(context) or metric(port, f"{REMOTE}copylagsegments") >= 4, "the quota holds no upload back")
        end = confluent.produce(context, TOPIC, [(0, "last")])[0].offset() + 1
        alter(context, "--delete-config", quota)
        eventually(lambda: local_start(console), end)
        confluent.until(lambda: metric(port, "millrace_tiering_checkpoints_total") >= 2, "checkpoints ignore their interval")

    before = files(broker)
    output = "".join(run([*broker.command(), "--override", "remote.log.storage.manager.class.name=example.Other",
                          "--override", "remote.log.storage.system.enable=true"], code=None))
    expect("plugin example.Other" in output and f"topic {TOPIC} uses tiered storage" in output, output)
    expect(files(broker) == before, "a refused start has changed the log")
    with broker:
        offsets = [offset for offset, _ in confluent.read_partitions(context, TOPIC, 1)[0]]
        expect(offsets == list(range(end)) and metric(port, f"{REMOTE}fetchbytes_total") > 100_000, "records are missing")


@check("tiered storage: wrong keys are reported with their cause, and never shown", needs=("venv", "seaweedfs"), long=True, **ONLY)
def wrong_keys(context: Context) -> None:
    key, secret = "rsm.config.storage.aws.secret.access.key", "hunter2hunter2"
    with object_store.S3(context.work) as s3:
        broker, port = new_broker(context, s3.settings() | {key: secret})
        broker.prefix = ["env", "RUST_LOG=trace"]
        console = Console(f"127.0.0.1:{port}")
        with broker:
            confluent.create(context, TOPIC, config={"remote.storage.enable": "true", "local.retention.ms": "1"})
            fill(context)
            confluent.until(lambda: metric(port, "millrace_tiering_failing_partitions") == 1, "no metric shows that uploads fail")
            expect(metric(port, "millrace_tiering_store_writable") == 0 == local_start(console), "the store counts as writable")
            health = health_command.findings(health_command.report("health", "--bootstrap-server", broker.bootstrap))
            expect("tiered-storage" in health and "SignatureDoesNotMatch" in health, health)
            confluent.until(lambda: "tiered-storage" in json.dumps(console.get("health")), "the console shows no problem")
            shown = [health, console.get("health"), console.get("overview"), probe(port, "/metrics"), probe(port, "/readyz"),
                     commands.command(context, "configs", "--describe", "--broker", "1", "--all"),
                     alter(context, "--add-config", f"{key}={secret}", code=1), run([*broker.command(), "--print-config"])]
        expect(secret not in f"{shown} {broker.log.read_text()}", "the secret key is shown")
        broker.prefix, broker.overrides[key] = [], s3.settings()[key]
        with broker:
            eventually(lambda: local_start(console), 100)


@check("tiered storage: a broker of a cluster refuses tiered topics until it has the store", needs=("venv",), long=True, **ONLY)
def cluster_in_transition(context: Context) -> None:
    store = object_store.directory(context.work / "store")
    context.broker = cluster = Cluster(context.work, brokers=2, controllers=1, overrides=SETTINGS | QUICK, controller_kind="millrace")
    controller, first, second = cluster.nodes
    first.overrides |= store
    with cluster:
        client = confluent.admin(context)
        confluent.until(lambda: "__remote_log_metadata" in client.list_topics(timeout=30).topics, "the controller cannot know of the store")
        confluent.create(context, TOPIC, replicas=2)
        fill(context)
        commands.command(context, "configs", "--alter", "--topic", TOPIC, "--add-config", ",".join(map("=".join, TIERED.items())))
        health_command.wait_for(first.bootstrap, "warnings", "some brokers have no store", "in sync [1]")
        fill(context)
        confluent.until(lambda: not (first.data / f"{TOPIC}-0/{0:020}.log").exists(), "the leader keeps its first segment")
        second.stop()
        expect(len(files(second)[f"{0:020}.log"]) > 100_000, "the broker without a store has deleted records")
        controller.stop()
        for node in (controller, second):
            node.overrides |= store
            node.start()
        status = {"ResourceType": 4, "ResourceName": str(controller.id), "ConfigurationKeys": ["millrace.tiering.status"]}
        expect(not call(controller.port, "DescribeConfigs", {"Resources": [status]})["Results"][0]["Configs"], "a controller uses no store")
        confluent.until(lambda: len(client.list_topics(timeout=30).topics[TOPIC].partitions[0].isrs) == 2, "the replica stays offline", 60)
        first.stop()
        expect(len(confluent.read_partitions(context, TOPIC, 1)[0]) == 200, "records are missing")


@check("tiered storage: the page of a topic shows both tiers", needs=("venv", "chromium"), long=True, **ONLY)
def page(context: Context) -> None:
    broker, port = new_broker(context, object_store.directory(context.work / "store"))
    with broker, ConsoleTab(f"127.0.0.1:{port}") as tab:
        confluent.create(context, TOPIC, config=TIERED)
        fill(context)
        tab.load("topics")
        tab.click(TOPIC)
        tab.sees("tiered", "Local size", "Remote size", "to upload")
        tab.click("Partitions")
        tab.sees("Local start", "Remote size")
