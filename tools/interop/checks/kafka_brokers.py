"""Unmodified brokers and tools of Apache Kafka with controllers of millrace."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from check import FRESH, Context, check, expect
from client import tools
from cluster import Cluster, Node
from differential.probe import exchange, is_success

from . import confluent, wire
from .cluster import FEATURES, NEEDS, wait_in_sync
from .cluster_tools import CONFIGS, QUORUM
from .controllers import PARTITIONS, SETTINGS, TOPIC, expect_records, write

OPTIONS = {"needs": NEEDS, "stage": FRESH, "targets": ("millrace",), "seconds": 400, "quick": False}
CLUSTER = "org.apache.kafka.tools.ClusterTool"
# More than a controller keeps of the log before a snapshot, and than it sends of a snapshot at once.
FILLER_VALUES, FILLER_VALUE_BYTES = 100, 30_000


def snapshots(node: Node) -> dict[str, bytes]:
    """The snapshots of a node that have the filler, by name."""
    files = (node.data / "__cluster_metadata-0").glob("*.checkpoint")
    try:
        return {file.name: data for file in files if len(data := file.read_bytes()) > FILLER_VALUES * FILLER_VALUE_BYTES}
    except FileNotFoundError:
        return {}


def compact_log(cluster: Cluster) -> None:
    """Writes so much metadata that a new broker has to begin with a snapshot."""
    def set_filler(operation: int, value: str | None) -> bool:
        changes = [{"Name": f"filler.{number}", "ConfigOperation": operation, "Value": value} for number in range(FILLER_VALUES)]
        with wire.Connection(cluster.active_controller().port, 60) as connection:
            return is_success(exchange(connection, "IncrementalAlterConfigs", {"Resources": [{"ResourceType": 4, "Configs": changes}]}))
    confluent.until(lambda: set_filler(0, "x" * FILLER_VALUE_BYTES), "no controller accepts settings", 60)
    confluent.until(lambda: all(map(snapshots, cluster.controllers.values())), "the controllers take no snapshots", 60)
    confluent.until(lambda: set_filler(1, None), "no controller removes settings", 60)


@contextmanager
def started_from_snapshot(context: Context, kinds: list[str]) -> Iterator[Cluster]:
    cluster = context.broker = Cluster(context.work, brokers=len(kinds), overrides=SETTINGS, controller_kind="millrace")
    try:
        for node in cluster.controllers.values():
            node.overrides["metadata.log.max.record.bytes.between.snapshots"] = 1 << 20
            node.launch()
        for node in cluster.controllers.values():
            node.wait()
        compact_log(cluster)
        for broker, kind in zip(cluster.brokers.values(), kinds):
            broker.kind = kind
            broker.launch()
        for broker in cluster.brokers.values():
            broker.wait()
        client = confluent.admin(context)
        confluent.until(lambda: len(client.list_topics(timeout=240).brokers) == len(kinds), "brokers are missing", 240)
        served = [each for node in cluster.controllers.values() for each in snapshots(node).items()]
        fetched = snapshots(cluster.brokers[1])
        expect(fetched and all(each in served for each in fetched.items()), f"broker 1 has not begun with a snapshot: {list(fetched)}")
        confluent.create(context, TOPIC, PARTITIONS, replicas=len(kinds))
        write(context, range(300))
        yield cluster
    finally:
        cluster.kill()


def shut_down(broker: Node) -> None:
    expect(broker.stop(120) in (0, 143), f"SIGTERM: broker {broker.id} has failed:\n{broker.log_tail()}")
    problems = re.findall(r".*(?:Encountered .*fault|Timed out waiting for the controller).*", broker.log.read_text(errors="replace"))
    expect(not problems, f"broker {broker.id}: {problems[:3]}")


def fail_over(context: Context, cluster: Cluster) -> None:
    """Kills the active controller. With the next one, Kafka's brokers take over partitions, forward a request, get producer ids, and
    expand the ISR."""
    killed, restarted = cluster.active_controller(), cluster.brokers[2]
    killed.kill()
    shut_down(restarted)
    confluent.create(context, "later")
    write(context, range(300, 600))
    restarted.start()
    wait_in_sync(context, "after the failover", 240, answers=2)
    killed.start()


def run_tools(option: str, addresses: str, *commands: tuple) -> list[str]:
    """The option for the addresses follows the subcommand of kafka-cluster, and precedes that of the other tools."""
    lines = [(main, *rest, option, addresses) if main == CLUSTER else (main, option, addresses, *rest) for main, *rest in commands]
    results = tools(lines, seconds=240)
    expect(all(code == 0 for code, _ in results), f"output of the tools: {results}")
    return [text for _, text in results]


def replicas(output: str) -> dict[int, list[str]]:
    """The rows of `kafka-metadata-quorum describe --replication` by node id."""
    return {int(row[0]): row[1:] for row in map(str.split, output.splitlines()) if row[0].isdigit()}


def voters(output: str) -> set[int]:
    return {node for node, row in replicas(output).items() if row[-1] != "Observer"}


def administer_controllers(cluster: Cluster) -> None:
    defaults = ("--entity-type", "brokers", "--entity-default")
    status, replication, _, features, _, settings, cluster_id, endpoints = run_tools(
        "--bootstrap-controller", cluster.controller_addresses,
        (QUORUM, "describe", "--status"), (QUORUM, "describe", "--replication"),
        (FEATURES, "disable", "--feature", "share.version"), (FEATURES, "describe"),
        (CONFIGS, "--alter", *defaults, "--add-config", "log.retention.ms=7200000"), (CONFIGS, "--describe", *defaults),
        (CLUSTER, "cluster-id"), (CLUSTER, "list-endpoints"))
    expect(cluster.id in status and re.search(rf"LeaderId:\s+{cluster.active_controller().id}\n", status), f"describe --status: {status}")
    expect(voters(replication) == set(cluster.controllers) and set(replicas(replication)) == {node.id for node in cluster.nodes},
           f"describe --replication: {replication}")
    levels = dict(re.findall(r"Feature: (\S+) .*FinalizedVersionLevel: (\S+)", features))
    expect((levels.get("kraft.version"), levels.get("share.version")) == ("1", "0"), f"kafka-features: {features}")
    expect("log.retention.ms=7200000" in settings and "filler" not in settings, f"kafka-configs: {settings[:2000]}")
    expect(cluster.id in cluster_id, f"kafka-cluster cluster-id: {cluster_id}")
    listed = {node: ":".join(row[:2]) for node, row in replicas(endpoints).items()}
    expect(listed == {node.id: node.bootstrap for node in cluster.controllers.values()}, f"kafka-cluster list-endpoints: {endpoints}")


def change_voters(cluster: Cluster) -> None:
    """Removes the active controller through a broker, and adds it again through the controllers."""
    def describe() -> str:
        return run_tools("--bootstrap-server", cluster.bootstrap, (QUORUM, "describe", "--replication"))[0]
    node = cluster.active_controller()
    run_tools("--bootstrap-server", cluster.bootstrap,
              (QUORUM, "remove-controller", "--controller-id", node.id, "--controller-directory-id", replicas(describe())[node.id][0]))
    confluent.until(lambda: cluster.active_controller() is not node, "a controller that is no voter stays active", 60)
    expect(voters(found := describe()) == set(cluster.controllers) - {node.id}, f"after remove-controller: {found}")
    run_tools("--bootstrap-controller", cluster.controller_addresses, (QUORUM, "--command-config", node.file, "add-controller"))
    expect(voters(found := describe()) == set(cluster.controllers), f"after add-controller: {found}")


@check("controllers: a broker of Apache Kafka starts from a snapshot and survives a failover beside one of millrace; Kafka's tools "
       "work with --bootstrap-controller", **OPTIONS)
def mixed_brokers(context: Context) -> None:
    with started_from_snapshot(context, ["kafka", "millrace"]) as cluster:
        fail_over(context, cluster)
        administer_controllers(cluster)
        shut_down(cluster.brokers[1])
        expect_records(context, 600)


@check("controllers: brokers of Apache Kafka alone keep working while Kafka's tool removes and adds a voter", long=True, **OPTIONS)
def only_kafka_brokers(context: Context) -> None:
    with started_from_snapshot(context, ["kafka"] * 3) as cluster:
        change_voters(cluster)
        fail_over(context, cluster)
        shut_down(cluster.brokers[1])
        expect_records(context, 600)
