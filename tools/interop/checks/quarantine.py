"""Brokers keep the records of a topic that a recovery of the quorum has lost, and an operator brings them back."""

import json
import shutil

import kafka_node
from check import Context, check, expect
from client import run
from cluster import Cluster, Node, storage_tool

from . import confluent, controllers
from .controllers import OPTIONS, PARTITIONS, SHORT_SESSIONS, TOPIC
from .tiered_operations import metric

SUSPENDED = "millrace.retention.suspended"


def tool(*arguments: object, code: int = 0) -> str:
    return "".join(run([storage_tool(), *arguments], seconds=90, code=code))


def quarantined(node: Node) -> list[dict]:
    return json.loads(tool("storage", "quarantine", "--config", node.file, "--output", "json"))["directories"]


def write_aborted(context: Context) -> None:
    from confluent_kafka import Producer
    producer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": "aborted", **confluent.QUIET})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(TOPIC, "-1", partition=0)
    producer.flush(30)
    producer.abort_transaction(60)


@check("quarantine: a running broker keeps a topic that recover-quorum has lost, and adopts it again", **OPTIONS)
def lost_topic(context: Context) -> None:
    settings = SHORT_SESSIONS | {"transaction.state.log.num.partitions": 1, "transaction.state.log.replication.factor": 1,
                                 "transaction.state.log.min.isr": 1}
    context.broker = cluster = Cluster(context.work / "cluster", controllers=1, brokers=1, overrides=settings, controller_kind="millrace")
    [admin_port] = kafka_node.free_ports(1)
    cluster.brokers[1].overrides["millrace.admin.listener"] = f"127.0.0.1:{admin_port}"
    with cluster:
        [controller], broker, copy = cluster.controllers.values(), cluster.brokers[1], context.work / "copy"
        connection = ("--bootstrap-server", broker.bootstrap)
        controller.freeze()
        shutil.copytree(controller.data, copy)
        controller.resume()
        controllers.create_topic(context, TOPIC, 1)
        controllers.write(context, range(300))
        write_aborted(context)
        controller.kill()
        shutil.rmtree(controller.data)
        copy.rename(controller.data)
        controllers.recover_quorum(controller, "--execute")
        controller.start()

        def ends() -> list[int]:
            return [it["end_offset"] for it in quarantined(broker) if it["topic"] == TOPIC and it["reason"]]
        confluent.until(lambda: len(ends()) == PARTITIONS and min(ends()) >= 100, lambda: f"quarantined: {quarantined(broker)}", 60)
        count = metric(admin_port, "millrace_log_dir_quarantined")
        expect(count >= PARTITIONS, f"the metric counts {count} directories")
        controllers.create_topic(context, TOPIC, 1)
        confluent.read_partitions(context, TOPIC, PARTITIONS)
        health = tool("health", *connection)
        expect("quarantined directories" in health and SUSPENDED in health, health)

        adopt = ("storage", "adopt", "--config", broker.file, "--topic", TOPIC, "--execute")
        expect("stop it first" in tool(*adopt, code=1), "a running broker has adopted records")
        broker.stop()
        tool(*adopt)
        broker.start()
        controllers.write(context, range(300, 600))
        controllers.expect_records(context, 600)
        for it in quarantined(broker):
            shutil.rmtree(it["directory"])
        tool("configs", *connection, "--alter", "--broker-defaults", "--delete-config", SUSPENDED)
        confluent.until(lambda: "is healthy" in tool("health", *connection), lambda: tool("health", *connection), 60)
