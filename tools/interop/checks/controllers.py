"""Clusters whose nodes are both brokers and controllers of millrace: how they begin, and how they replace what is lost."""

import shutil
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from check import FRESH, IS_LONG, Context, check, expect
from client import run
from cluster import Cluster, CombinedCluster, Node, random_id, storage_tool
from credentials import Authority

from target import TEST_SETTINGS

from . import confluent, release_data, release_features, releases, wire
from .release_client import BROKER_RESOURCE, Client
from .secured import AUTHORIZER, jaas, password

OPTIONS = {"needs": ("venv",), "stage": FRESH, "targets": ("millrace",), "seconds": 180}
SETTINGS = {**TEST_SETTINGS, "millrace.shards": 1, "millrace.wal.bytes": 16 << 20}
# For checks that wait until a session expires.
SHORT_SESSIONS = {**SETTINGS, "broker.session.timeout.ms": 3000, "broker.heartbeat.interval.ms": 500}
IDS = (1, 2, 3)
TOPIC, PARTITIONS = "orders", 3
METADATA = "__cluster_metadata-0"


@contextmanager
def three_nodes(context: Context, settings: dict = SETTINGS, **options: object) -> Iterator[CombinedCluster]:
    """Directs the clients of a check to three nodes that have not started yet, and kills them at the end."""
    context.broker = cluster = CombinedCluster(context.work, settings, **options)
    try:
        yield cluster
    finally:
        cluster.kill()


def describe_quorum(cluster: CombinedCluster, *options: object, code: int = 0) -> tuple[str, str]:
    running = ",".join(node.controller_address for node in cluster.nodes if node.alive())
    return run([storage_tool(), "metadata-quorum", "--bootstrap-controller", running, *options, "describe", "--replication"],
               seconds=90, code=code)


def voters(cluster: CombinedCluster, *options: object) -> dict[int, str]:
    """Returns the directory id of each voter."""
    rows = map(str.split, describe_quorum(cluster, *options)[0].splitlines()[1:])
    return {int(row[0]): row[1] for row in rows if row[-1] != "Observer"}


def directory_id(log_dir: Path) -> str:
    return (log_dir / "meta.properties").read_text().split("directory.id=")[1].split()[0]


def wait_for_voters(cluster: CombinedCluster) -> dict[int, str]:
    """Waits until the voters are the running nodes with the directories that they have now. Returns the voters."""
    wanted = {node.id: directory_id(node.data) for node in cluster.nodes}
    confluent.until(lambda: voters(cluster) == wanted, lambda: f"the voters are {voters(cluster)}, expected {wanted}", 60)
    return wanted


def elections(cluster: Cluster) -> int:
    """Returns how often a controller has become the active one."""
    return sum(node.log.read_text().count("becoming the active controller") for node in cluster.controllers.values())


def output(node: Node) -> str:
    """Returns what the current process of a node has logged."""
    return node.log.read_bytes()[node.log_start:].decode()


def wait_for_line(node: Node, text: str) -> None:
    confluent.until(lambda: text in output(node), lambda: f"node {node.id} has not logged `{text}`:\n{node.log_tail()}", 60)


def expect_refusal(node: Node, *words: str) -> None:
    """Starts a node that has to stop with an error."""
    node.launch()
    confluent.until(lambda: not node.alive(), lambda: f"node {node.id} keeps running, expected {words}:\n{node.log_tail()}", 60)
    errors = "".join(line for line in output(node).splitlines() if "ERROR" in line)
    expect(node.process.returncode == 1 and all(word in errors for word in words),
           f"node {node.id} exited with {node.process.returncode}, expected an error with {words}:\n{node.log_tail()}")


def write(context: Context, numbers: range, **config: object) -> None:
    confluent.produce(context, TOPIC, [(number % PARTITIONS, str(number)) for number in numbers], acks="all", **config)


def expect_records(context: Context, count: int) -> None:
    """Expects the numbers below `count`, each once and in order."""
    for partition, records in enumerate(confluent.read_partitions(context, TOPIC, PARTITIONS)):
        found = [int(value) for _, value in records]
        expect(found == list(range(partition, count, PARTITIONS)), f"partition {partition} of {count} records has {found}")


def wait_for_replicas(context: Context, topic: str) -> None:
    """Waits until each partition of a topic has an in-sync replica on every node."""
    client = confluent.admin(context)

    def in_sync() -> list[list[int]]:
        found = client.list_topics(timeout=30).topics.get(topic)
        return [sorted(each.isrs) for each in found.partitions.values()] if found else []
    confluent.until(lambda: in_sync() == [list(IDS)] * PARTITIONS, lambda: f"in-sync replicas of {topic}: {in_sync()}", 60)


def unfenced(node: Node) -> set[int]:
    """Returns the brokers that this one names to its clients."""
    with wire.Connection(node.port, 30, node.host) as connection:
        reader = wire.Reader(connection.call(wire.METADATA, 1, wire.array([])))
    return {(reader.take("i"), reader.string(), reader.take("i"), reader.string())[0] for _ in range(reader.take("i"))}


def wait_for_brokers(cluster: Cluster) -> None:
    brokers = cluster.brokers
    confluent.until(lambda: all(unfenced(it) == set(brokers) for it in brokers.values()), "some brokers stay fenced", 60)


def create_topic(context: Context, topic: str, replicas: int = len(IDS)) -> None:
    """Creates a topic of which each broker gets its share."""
    wait_for_brokers(context.broker)
    confluent.create(context, topic, PARTITIONS, replicas=replicas)


def start_with_records(context: Context, count: int) -> dict[int, str]:
    """Starts the cluster and writes to all replicas. Returns the voters."""
    context.broker.start()
    create_topic(context, TOPIC)
    write(context, range(count))
    return wait_for_voters(context.broker)


def recover_quorum(node: Node, *flags: str) -> str:
    return run([storage_tool(), "storage", "recover-quorum", "--config", node.file, *flags])[0]


@check("controllers: three nodes form a cluster, survive the loss of the active one, and accept only its rightful replacement", **OPTIONS)
def lost_node(context: Context) -> None:
    with three_nodes(context) as cluster:
        before = start_with_records(context, 300)
        lost = cluster.active_controller()
        lost.kill()
        shutil.rmtree(lost.data)
        write(context, range(300, 600))
        confluent.create(context, "later", replicas=2)
        expect_records(context, 600)

        lost.overrides["millrace.cluster.id"] = other_id = random_id()
        expect_refusal(lost, f"belongs to cluster {other_id}")
        expect(voters(cluster) == before, "a node of another cluster has changed the voters")

        del lost.overrides["millrace.cluster.id"]
        shutil.rmtree(lost.data, ignore_errors=True)
        lost.start()
        replaced = wait_for_voters(cluster)
        expect([number for number in IDS if replaced[number] != before[number]] == [lost.id], f"the voters {before} are {replaced} now")
        wait_for_replicas(context, TOPIC)
        expect_records(context, 600)


@check("controllers: recover-quorum continues a cluster from one survivor, and a controller with the old log stops", **OPTIONS)
def lost_majority(context: Context) -> None:
    with three_nodes(context, SHORT_SESSIONS) as cluster:
        start_with_records(context, 300)
        survivor = cluster.active_controller()
        cluster.kill()
        expect("Nothing was changed" in recover_quorum(survivor), "the command does not say that it has only read")
        recover_quorum(survivor, "--execute")
        survivor.launch()
        wait_for_line(survivor, "becoming the active controller")
        first, second = (node for node in cluster.nodes if node is not survivor)
        expect_refusal(first, "later history", METADATA)
        for node in (first, second):
            shutil.rmtree(node.data)
            node.launch()
        for node in cluster.nodes:
            node.wait()
        wait_for_voters(cluster)
        wait_for_brokers(cluster)
        # The survivor has left the in-sync replicas with its restart, while the others still had their sessions. One of them
        # may have begun again with empty replicas meanwhile, which a plain unclean election could choose.
        run([storage_tool(), "leader-election", "--bootstrap-server", survivor.bootstrap, "--election-type", "unclean", "--all-topic-partitions"])
        wait_for_replicas(context, TOPIC)
        write(context, range(300, 600))
        expect_records(context, 600)


@check("controllers: a single node grows into three voters, and keeps its records and committed offsets", **OPTIONS)
def growth(context: Context) -> None:
    from confluent_kafka import TopicPartition
    with three_nodes(context) as cluster:
        with context.fresh(SETTINGS, cluster.brokers[1].data.name) as context.broker:
            confluent.create(context, TOPIC, PARTITIONS)
            write(context, range(300))
            member = confluent.consumer(context, "billing")
            member.commit(offsets=[TopicPartition(TOPIC, number, 10 + number) for number in range(PARTITIONS)], asynchronous=False)
            member.close()
            expect(context.broker.stop() == 0, f"the single node did not stop cleanly:\n{context.broker.log_tail()}")

        context.broker = cluster
        for node in cluster.nodes:
            node.start()
        wait_for_voters(cluster)
        write(context, range(300, 600))
        expect_records(context, 600)
        member = confluent.consumer(context, "billing")
        offsets = [each.offset for each in member.committed([TopicPartition(TOPIC, partition) for partition in range(PARTITIONS)], 60)]
        member.close()
        expect(offsets == [10, 11, 12], f"committed offsets: {offsets}")
        create_topic(context, "replicated")
        wait_for_replicas(context, "replicated")


def group_partitions(node: object) -> list[str]:
    """A cluster records the number of partitions by which groups are assigned to their coordinators."""
    with Client(node) as client:
        defaults = client.stored_configs(BROKER_RESOURCE, "").items()
    return [f"default {name}={value}" for name, value in defaults if name.startswith("millrace.offsets.topic.partitions.")]


def grow_release(context: Context, release: Path, state: str) -> None:
    """The node gets the new program and the settings of the cluster at once, unless it was killed."""
    directory, served = releases.unpack(context, release, state)
    single = release_data.broker_on(context, directory, shards=2)
    shared = {name: value for name, value in single.overrides.items() if name not in ("log.dirs", "millrace.wal.dirs", "listeners")}
    with three_nodes(Context(context.target, directory), shared) as cluster:
        first = cluster.brokers[1]
        first.port, first.data = single.port, directory / release_data.LOG_DIRS[0]
        listeners = single.overrides.get("listeners", f"PLAINTEXT://{first.bootstrap}")
        first.overrides = single.overrides | {"listeners": f"CONTROLLER://{first.controller_address},{listeners}"}
        if state == "killed":
            expect_refusal(first, "was not shut down cleanly", "SIGTERM")
            expect(single.start().stop() == 0, f"{directory.name} did not stop cleanly:\n{single.log_tail()}")
        wait_for_voters(cluster.start())
        confluent.until(lambda: group_partitions(first), f"{directory.name}: the partitions of groups are not recorded", 60)
        releases.expect_served(first, sorted({*served, *group_partitions(first)}), directory.name)
        with Client(first) as client:
            client.append_idempotently("orders")
            if release_features.TOPIC in client.metadata()[1]:
                release_features.commit_open_transaction(client)


@check("controllers: the single node of each release grows into three voters, and serves all of its data", **OPTIONS)
def growth_of_releases(context: Context) -> None:
    for file in sorted(releases.RELEASES.glob("*/served.txt")):
        for state in ("clean", "killed") if IS_LONG or file.parent.name == releases.FIRST_RELEASE else ("clean",):
            grow_release(context, file.parent, state)


def login(context: Context, authority: Authority, user: str, secret: str) -> tuple[str, Path]:
    """Returns the options of a command that logs in to a controller."""
    file = context.work / "client.properties"
    settings = {**authority.trust, "security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512",
                "sasl.jaas.config": jaas("SCRAM-SHA-512", username=user, password=secret)}
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return "--command-config", file


@check("controllers: a formatted cluster begins with its voters, features and users, and its listener has TLS, SASL and ACLs",
       **OPTIONS | {"needs": ("venv", "openssl")})
def formatted(context: Context) -> None:
    authority = Authority(context.work / "authority")
    settings = {**SETTINGS, **AUTHORIZER, **authority.issue("node").settings(), **authority.trust,
                "super.users": "User:admin;User:ANONYMOUS", "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_SSL",
                "sasl.enabled.mechanisms": "SCRAM-SHA-512", "sasl.mechanism.controller.protocol": "SCRAM-SHA-512",
                "listener.name.controller.scram-sha-512.sasl.jaas.config":
                    jaas("SCRAM-SHA-512", username="admin", password=password("admin"))}
    with three_nodes(context, settings, features=["transaction.version=1"]) as cluster:
        users = (f"--add-scram=SCRAM-SHA-512=[name={user},password={password(user)}]" for user in ("admin", "eve"))
        cluster.format_options = ["--release-version=4.0", *users]
        cluster.format()
        initial = {node.id: directory_id(node.data) for node in cluster.nodes}
        cluster.start()
        create_topic(context, TOPIC)
        write(context, range(300))
        client = confluent.admin(context)
        expect(client.list_topics(timeout=30).cluster_id == cluster.id, "the cluster does not have the id that it was formatted with")
        with wire.Connection(cluster.brokers[1].port, 30) as connection:
            versions = connection.call(wire.API_VERSIONS, 3, wire.compact("check") + wire.compact("1") + b"\0", flexible=True)
        for name, level in (("metadata.version", 25), ("transaction.version", 1)):
            expect(wire.compact(name) + struct.pack(">hh", level, level) in versions, f"{name} does not have level {level}: {versions}")

        cluster.active_controller().kill()
        write(context, range(300, 600))
        found = voters(cluster, *login(context, authority, "admin", password("admin")))
        expect(found == initial, f"the voters are {found}, and were formatted as {initial}")
        for user, secret, error in (("eve", password("eve"), "AUTHORIZATION_FAILED"), ("admin", "wrong", "AUTHENTICATION_FAILED")):
            out = "".join(describe_quorum(cluster, *login(context, authority, user, secret), code=1))
            expect(error in out, f"{user} with the password {secret}: {out}")
        expect_records(context, 600)
