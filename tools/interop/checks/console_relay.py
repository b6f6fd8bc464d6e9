"""The console's requests run as their user on every broker, and its logins are those of a listener."""

import base64
import functools
import socket
import struct
import time
from typing import Any
from unittest import mock

import kafka_node
from check import FRESH, Context, check, expect
from cluster import BrokerNode
from console_api import ApiError, Console, refused

from . import confluent, wire
from .console_cluster import NEEDS, SCRAM, SecuredCluster
from .secured import USERS, Site, password, set_password

OURS: dict[str, Any] = {"stage": FRESH, "targets": ("millrace",)}
SASL_HANDSHAKE, CREATE_ACLS, SASL_AUTHENTICATE, ALTER_CLIENT_QUOTAS, CONSOLE, MIRROR = 17, 30, 36, 49, 19001, 19002
CLUSTER_DENIED, UNSUPPORTED_VERSION, INVALID_REQUEST = 31, 35, 42
RELAY = wire.string("millrace-console-relay")
TOPIC = "alice-orders"


def create_topic(cluster: SecuredCluster) -> None:
    """Partition 0 is on broker 1, and so on. Each gets a record."""
    from confluent_kafka.admin import NewTopic
    replicas = [[node] for node in cluster.admin.list_topics(timeout=60).brokers]
    confluent.wait_for_all(cluster.admin.create_topics([NewTopic(TOPIC, len(replicas), replica_assignment=sorted(replicas))]))
    confluent.produce(cluster.context, TOPIC, [(partition, b"first") for partition in range(len(replicas))])


def send(console: Console, partition: int, value: str = "sent") -> ApiError | None:
    try:
        console.post("records/send", topic=TOPIC, partition=partition, value=value)
    except ApiError as error:
        return error
    return None


def internal(cluster: SecuredCluster, user: str, port: int | None = None) -> wire.Connection:
    connection = wire.Connection(port or cluster.internal_ports[2], seconds=60)
    token = f"\0{user}\0{password(user)}".encode()
    connection.call(SASL_HANDSHAKE, 1, wire.string("PLAIN"))
    expect(connection.call(SASL_AUTHENTICATE, 0, struct.pack(">i", len(token)) + token)[:2] == b"\0\0", f"{user} cannot log in")
    return connection


def is_offered(connection: wire.Connection, client: bytes) -> bool:
    reader = wire.Reader(connection.call(wire.API_VERSIONS, 0, client=client))
    return CONSOLE in [reader.take("hhh")[0] for _ in range(reader.take("hi")[1])]


def wrapped(frame: bytes, user: str | None = "alice", address: str = "127.0.0.1:1") -> bytes:
    fields = b"".join(wire.compact(field) for field in ("", "", address, frame[4:]))
    return wire.request(CONSOLE, 0, (wire.compact(user) if user else b"\0") + fields + b"\0", flexible=True, client=RELAY)


def expect_not_served(connection: wire.Connection) -> None:
    expect(not is_offered(connection, RELAY), "another listener offers the private API")
    connection.send(wrapped(b"", None))
    expect(connection.outcome(60) == "closed", "another listener serves the private API")


def expect_guarded_api(cluster: SecuredCluster) -> None:
    offsets = wire.request(wire.LIST_OFFSETS, 7, wire.list_offsets_body(TOPIC, -1, 1), flexible=True)
    with internal(cluster, "node") as node, internal(cluster, "bob") as bob:
        expect(is_offered(node, RELAY) and not is_offered(node, wire.string("app")), "the wrong client sees the private API")
        for what, connection, frame, code in (
                ("a valid request", node, wrapped(offsets), 0),
                ("a request without ClusterAction", bob, wrapped(offsets), CLUSTER_DENIED),
                ("a report without ClusterAction", bob, wrapped(b"", None), CLUSTER_DENIED),
                ("nesting", node, wrapped(wrapped(offsets), "node"), UNSUPPORTED_VERSION),
                ("another API", node, wrapped(wire.request(CREATE_ACLS, 1, wire.array([]))), UNSUPPORTED_VERSION),
                ("a truncated request", node, wrapped(offsets[:-3]), INVALID_REQUEST),
                ("no address", node, wrapped(offsets, address=""), INVALID_REQUEST),
                ("an empty query", node, wrapped(b"", None), UNSUPPORTED_VERSION)):
            connection.send(frame)
            found = wire.Reader(connection.receive()[1]).take("bh")[1]
            expect(found == code, f"{what}: error {found} instead of {code}")
        for action, code in ((b"\0", 0), (b"\4", CLUSTER_DENIED)):  # Describe and delete.
            node.send(wrapped(wire.request(MIRROR, 0, action + b"\1\0\1\0\1\0", flexible=True), "admin"))
            found = wire.Reader(node.receive()[1]).take("bhbibibh")[-1]
            expect(found == code, f"a relayed request about mirrors: error {found} instead of {code}")
    with internal(cluster, "node", cluster.brokers[2].controller_port) as controller:
        expect_not_served(controller)


def expect_host_acls(cluster: SecuredCluster, alice: Console) -> None:
    from confluent_kafka.admin import AclBinding
    confluent.wait_for_all(cluster.admin.create_acls([AclBinding("TOPIC", TOPIC, "LITERAL", "User:alice", "127.0.0.2", "WRITE", "DENY")]))
    with mock.patch("http.client.HTTPConnection.connect", functools.partialmethod(connect_from, "127.0.0.2")):
        elsewhere = cluster.console("alice")
        error = confluent.until(lambda: send(elsewhere, 1), "the host of an ACL does not apply")
    expect(error.status == 403 and not send(alice, 1), f"a denial for one host: {error}")
    confluent.until(lambda: any("User:alice" in line and "127.0.0.2" in line for line in cluster.brokers[2].log.read_text().splitlines()),
                    "the leader's audit log lacks the user and the browser")


def connect_from(connection: Any, source: str) -> None:
    connection.sock = socket.create_connection((connection.host, connection.port), 60, (source, 0))


def expect_quota(cluster: SecuredCluster, alice: Console) -> None:
    entry = wire.array([wire.string("user") + wire.string("alice")])
    entry += wire.array([wire.string("producer_byte_rate") + struct.pack(">d?", 100, 0)])
    with internal(cluster, "node") as node:
        node.call(ALTER_CLIENT_QUOTAS, 0, wire.array([entry]) + b"\0")
    for partition in (0, 1):
        error = confluent.until(functools.partial(send, alice, partition, "x" * 50_000), "the quota does not apply")
        expect(error.status == 429, f"over the quota: {error}")
    expect(send(cluster.console("alice"), 1), "a new session escapes the quota")
    expect(not send(cluster.console("admin"), 1), "the quota of one user slows another")


def states(console: Console) -> list[str]:
    return [broker["state"] for broker in console.get("overview")["brokers"]]


@check("console: requests reach other brokers with the user's ACLs, host and quota", needs=NEEDS, seconds=240, **OURS)
def relayed_requests(context: Context) -> None:
    cluster = SecuredCluster(context)
    cluster.brokers[3].overrides["millrace.console.enable"] = "false"
    with cluster:
        create_topic(cluster)
        alice, admin = cluster.console("alice"), cluster.console("admin")
        confluent.until(lambda: states(admin) == ["up"] * 3, lambda: f"not all brokers report: {admin.get('overview')}")
        errors = [send(alice, partition) for partition in range(3)]
        expect(confluent.read_partitions(context, TOPIC, 3) == [[(0, b"first"), (1, b"sent")]] * 3, f"records are missing: {errors}")
        expect(len(alice.post("records", topic=TOPIC)["items"]) == 6, "the console does not read from all brokers")
        expect(refused(alice.post, "topics/create", name="forbidden").status == 403, "the controller does not see the user")
        alice.post("topics/create", name="alice-new")
        expect_guarded_api(cluster)
        expect_host_acls(cluster, alice)
        expect_quota(cluster, alice)
        set_password(cluster.admin, SCRAM, "alice")
        confluent.until(lambda: not alice.get("session")["principal"], "a session outlives its credential")
        cluster.brokers[3].kill()
        confluent.until(lambda: states(admin)[2] != "up", "a broker that is down still reports")
        expect(send(admin, 2) and not send(admin, 1), "a broker that is down affects the wrong partitions")


@check("console: each SASL mechanism logs in, for as long as a client would", needs=NEEDS, seconds=120, **OURS)
def logins(context: Context) -> None:
    site, address = Site(context), f"127.0.0.1:{kafka_node.free_port()}"
    settings = {"millrace.admin.listener": address, "millrace.console.listener.name": "SASL_SSL",
                "listener.name.sasl_ssl.plain.connections.max.reauth.ms": 500}
    with site.running("epoll", "PEM", settings) as broker:
        log_in = functools.partial(Console(address).post, "session/login", bearer=True)
        expiring = Console(address).log_in("paula", password("paula"))
        for user in (USERS[name] for name in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")):
            expect(log_in(username=user, password=password(user))["principal"].endswith(user), f"{user} is somebody else")
        expect(log_in(token=site.issuer.token("otto"))["principal"].endswith("otto"), "the token is somebody else's")
        known, unknown = (refused(log_in, username=user, password="wrong-secret") for user in ("sara", "stranger"))
        expect(known.status == 401 and known.message == unknown.message, f"{known} and {unknown}")
        expect(refused(log_in, token=site.issuer.token("otto", exp=int(time.time()) - 3600)).status == 401, "an expired token")
        metrics = Console(address).request("/metrics").body.decode().splitlines()
        failed = sum(float(line.split()[-1]) for line in metrics if line.startswith("millrace_authentications_total") and "failed" in line)
        expect(failed == 3 and "console login refused" in broker.log.read_text(), f"{failed} of 3 failures are counted, or none is logged")
        confluent.until(lambda: not expiring.get("session")["principal"], "a session outlives connections.max.reauth.ms")
        with wire.Connection(broker.port) as connection:
            expect_not_served(connection)


@check("console: a broker of Apache Kafka gets only plain requests that the user's ACLs allow", needs=(*NEEDS, "jars"), seconds=600,
       long=True, **OURS)
def apache_kafka(context: Context) -> None:
    from confluent_kafka.admin import AclBinding
    with SecuredCluster(context) as cluster:
        cluster.id = cluster.admin.list_topics(timeout=60).cluster_id
        kafka = BrokerNode(cluster, 4, kafka_node.free_port(), "kafka")
        kafka.overrides = {"listeners": f"CLIENT://{kafka.bootstrap},INTERNAL://{kafka.host}:{kafka_node.free_port()}"}
        confluent.wait_for_all(cluster.admin.create_acls([AclBinding("TOPIC", TOPIC, "LITERAL", "User:bob", "*", "DESCRIBE", "ALLOW")]))
        with kafka:
            confluent.until(lambda: len(cluster.admin.list_topics(timeout=60).brokers) == 4, "Kafka has not joined", 240)
            create_topic(cluster)
            alice, record = cluster.console("alice"), {"topic": TOPIC, "partition": 3, "offset": 0}
            confluent.until(lambda: "Apache Kafka" in str(alice.get("overview")["notices"]), "the page does not say what is missing")
            expect(base64.b64encode(b"first").decode() in str(alice.get("records/detail", **record)), "alice cannot read from Kafka")
            expect(refused(cluster.console("bob").get, "records/detail", **record).status == 403, "bob is not denied")
            expect("Apache Kafka" in str(send(alice, 3)), "a record was sent with the principal of the broker")
            expect("Unexpected api key" not in kafka.log.read_text(), "Kafka has received the private API")
