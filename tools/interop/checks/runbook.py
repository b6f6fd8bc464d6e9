"""The procedures of docs/operate/migration.md, from Apache Kafka to millrace alone and back, under Kafka Streams with exactly-once."""

from collections.abc import Sequence
from pathlib import Path

import kafka_node
from check import FRESH, Context, check, expect
from client import tools
from cluster import Cluster, CombinedCluster, Controller, Node
from credentials import Authority
from network import Network

from . import confluent
from .applications import Numbers, StreamsCounter
from .cluster import FEATURES, REPLICAS, elect_preferred, wait_in_sync
from .hand_over import (
    SETTINGS,
    WAIT_SECONDS,
    NewController,
    QuorumTool,
    addresses,
    dynamic_quorum,
    format_with_kafka,
    start,
    static_quorum,
    stop,
)
from .secured import Login, jaas, password, set_password
from .secured_cluster import expect_denial, secure

OPTIONS = {"needs": ("venv", "jars", "applications", "openssl", "network"), "stage": FRESH, "targets": ("millrace",), "seconds": 2400,
           "long": True}
SMALL_TOPICS = {"offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}
GROUPS = "org.apache.kafka.tools.GroupsCommand"
MECHANISM = "SCRAM-SHA-512"
# The user of the application, which is also its id.
APPLICATION = "counter"


class Migration:
    """The application on a cluster with three brokers, and the steps that both procedures have. `options` are those of Kafka's tools."""

    def __init__(self, context: Context, cluster: Cluster, *options: object) -> None:
        self.context, self.options, self.topics = context, options, 0
        context.broker = cluster
        self.counter: StreamsCounter | None = None

    def wait_for_brokers(self) -> None:
        client = confluent.admin(self.context)
        confluent.until(lambda: len(client.list_topics(timeout=WAIT_SECONDS).brokers) == REPLICAS, "brokers are missing", WAIT_SECONDS)

    def begin(self, *application_options: Path) -> None:
        self.counter = StreamsCounter(self.context, Numbers(self.context, "numbers", REPLICAS), REPLICAS, application_options)
        self.expect_health("start")
        for code, out in self.kafka_tools((GROUPS, "--list", "--share"), (GROUPS, "--list", "--streams")):
            expect(code == 0 and len(out.splitlines()) == 1, f"kafka-groups lists more than its heading: {out}")

    def kafka_tools(self, *commands: tuple[str, ...]) -> list[tuple[int, str]]:
        return tools([(main, "--bootstrap-server", self.context.bootstrap, *self.options, *rest) for main, *rest in commands], WAIT_SECONDS)

    def features(self) -> dict[str, str]:
        """The finalized levels, without `kraft.version`. A node lists the features that it supports and that are off with level 0."""
        [(code, out)] = self.kafka_tools((FEATURES, "describe"))
        expect(code == 0, f"kafka-features: {out}")
        rows = [line.split() for line in out.splitlines() if line.startswith("Feature: ")]
        return {row[1]: row[-3] for row in rows if row[1] != "kraft.version" and row[-3] != "0"}

    def expect_health(self, what: str) -> None:
        """Waits until all replicas are in sync, and the application has caught up."""
        self.wait_for_brokers()
        wait_in_sync(self.context, what, WAIT_SECONDS, answers=3)
        self.counter.wait_for_progress(what)

    def expect_changes(self, what: str) -> None:
        self.topics += 1
        confluent.create(self.context, f"topic-{self.topics}", replicas=REPLICAS)
        self.expect_health(what)

    def restart(self, nodes: Sequence[Node], kind: str, settings: dict[str, str] | None = None) -> None:
        """Restarts brokers one by one, as this kind."""
        for node in nodes:
            stop([node])
            node.kind = kind
            node.overrides |= settings or {}
            node.start()
            self.expect_health(f"node {node.id} as {kind}")

    def finish(self) -> None:
        self.context.note(f"{self.counter.finish()} records")


def secure_controllers(cluster: Cluster) -> None:
    """The controller listener needs a password besides the certificate. The operator is no super user."""
    users = {f"user_{user}": password(user) for user in ("admin", "operator")}
    cluster.overrides |= {
        "listener.security.protocol.map": "SASL_SSL:SASL_SSL,CONTROLLER:SASL_SSL", "sasl.mechanism.controller.protocol": "PLAIN",
        "listener.name.controller.sasl.enabled.mechanisms": "PLAIN",
        "listener.name.controller.plain.sasl.jaas.config": jaas("PLAIN", username="admin", password=password("admin"), **users)}


def client_settings(context: Context, authority: Authority, mechanism: str, user: str) -> Path:
    values = {"security.protocol": "SASL_SSL", **authority.trust, **authority.issue(user).settings(), "sasl.mechanism": mechanism,
              "sasl.jaas.config": jaas(mechanism, username=user, password=password(user))}
    file = context.work / f"{user}.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in values.items()))
    return file


def add_users(context: Context) -> None:
    """Allows the application its own resources, and the operator what docs/reference/quorum-commands.md names."""
    from confluent_kafka.admin import AclBinding
    client = confluent.admin(context)
    set_password(client, MECHANISM, APPLICATION)
    own = [*((kind, APPLICATION) for kind in ("TOPIC", "GROUP", "TRANSACTIONAL_ID")), ("TOPIC", "numbers"), ("TOPIC", "totals")]
    acls = [AclBinding(kind, name, "PREFIXED", f"User:{APPLICATION}", "*", "ALL", "ALLOW") for kind, name in own]
    # librdkafka has this name for the cluster.
    acls += [AclBinding("BROKER", "kafka-cluster", "LITERAL", "User:operator", "*", operation, "ALLOW")
             for operation in ("ALTER", "DESCRIBE", "CLUSTER_ACTION")]
    confluent.wait_for_all(client.create_acls(acls))


@check("runbook: a secured Kafka cluster with three controllers becomes millrace alone, and Kafka again, under Kafka Streams", **OPTIONS)
def separate_controllers(context: Context) -> None:
    cluster = Cluster(context.work, "kafka", overrides=SETTINGS | SMALL_TOPICS, network=Network())
    brokers, kafka = list(cluster.brokers.values()), list(cluster.controllers.values())
    ours = [NewController(cluster, number) for number in (201, 202, 203)]
    # On the way back, one controller of Kafka continues with its old directory, and the others are new.
    fresh = [Controller(cluster, number, kafka_node.free_port()) for number in (301, 302)]
    authority = Authority(context.work / "authority", [node.host for node in brokers + kafka + ours + fresh])
    secure(cluster, authority)
    secure_controllers(cluster)
    cluster.overrides |= static_quorum({node.id: node.bootstrap for node in kafka})
    administrator, application = (Login(cluster.bootstrap, "SASL_SSL", mechanism, user, password(user), str(authority.certificate)).librdkafka()
                                  for mechanism, user in (("PLAIN", "admin"), (MECHANISM, APPLICATION)))
    confluent.QUIET.update(administrator)
    migration = Migration(context, cluster, "--command-config", client_settings(context, authority, "PLAIN", "admin"))
    operator = client_settings(context, authority, "PLAIN", "operator")

    def move(old: list[Node], new: list[Node]) -> None:
        """The section on the controllers, which is the same in both directions."""
        for node in new:
            node.overrides = dynamic_quorum(old + new)
        start(new)
        tool = QuorumTool(addresses(old), operator)
        tool.wait_for(new)
        tool.move(new)
        migration.expect_changes(f"controllers of {new[0].kind}")
        migration.restart(brokers, new[0].kind, dynamic_quorum(new))
        stop(old)
        migration.expect_changes(f"{new[0].kind} alone")
        expect_denial(application, brokers[0])

    format_with_kafka(cluster, kafka + brokers)
    with cluster:
        cluster.controllers |= {node.id: node for node in ours + fresh}
        migration.wait_for_brokers()
        add_users(context)
        migration.begin(client_settings(context, authority, MECHANISM, APPLICATION))
        features = migration.features()
        migration.restart(brokers, "millrace")
        elect_preferred(context, *migration.options)
        move(kafka, ours)

        stop(brokers)
        stop(ours)
        for node in ours:
            node.overrides = dynamic_quorum(ours)
        start(ours + brokers)
        migration.expect_health("restart of millrace alone")
        migration.expect_changes("restart of millrace alone")

        for node in fresh:
            node.overrides = dynamic_quorum(ours)
        format_with_kafka(cluster, fresh, "--no-initial-controllers")
        move(ours, [fresh[0], kafka[0], fresh[1]])
        expect(migration.features() == features, f"the features were {features}, and are {migration.features()}")
        migration.finish()


@check("runbook: three combined nodes of Kafka are replaced in place by millrace, and back, under Kafka Streams", **OPTIONS)
def combined_nodes(context: Context) -> None:
    cluster = CombinedCluster(context.work, SETTINGS | SMALL_TOPICS, network=Network())
    nodes, controllers = cluster.nodes, {node.id: node.controller_address for node in cluster.nodes}
    for node in nodes:
        node.kind = "kafka"
    cluster.overrides |= static_quorum(controllers)
    migration, tool = Migration(context, cluster), QuorumTool(cluster.controller_addresses)
    format_with_kafka(cluster, nodes)
    with cluster:
        migration.wait_for_brokers()
        migration.begin()
        features = migration.features()
        for kind in ("millrace", "kafka"):
            leader = tool.ids("Leader")
            for node in sorted(nodes, key=lambda node: node.id in leader):
                if [other.kind for other in nodes].count("kafka") == 1 and node.kind == "kafka":
                    # It needs the vote of a node of millrace to lead again.
                    migration.restart([node], "kafka")
                migration.restart([node], kind)
                migration.expect_changes(f"node {node.id} as {kind}")
            confluent.until(lambda: tool.voters() == list(controllers), lambda: f"the quorum is {tool.replicas()}", WAIT_SECONDS)
            tool.wait_for(nodes)
            elect_preferred(context)
            expect(migration.features() == features, f"the features were {features}, and are {migration.features()}")
        migration.finish()
