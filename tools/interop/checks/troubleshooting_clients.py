"""Causes the entries of the troubleshooting page about clients, resources, queues and the console."""

import base64
import resource
import socket
import struct
from contextlib import ExitStack, suppress

import kafka_node
from check import expect
from client import run
from cluster import storage_tool
from console_api import Console, refused
from credentials import Authority

from . import commands, confluent, share_workers, wire
from .health_views import ADMIN, expect_agreement, firing_alerts
from .release_client import Client
from .secured import jaas
from .supervision import FrozenThread, shard_threads
from .troubleshooting import TOPIC, Scene, stages

BROKER_HEARTBEAT = 63
LITTLE_MEMORY = {"millrace.memory.bytes": 16 << 20}
CLIENT_HELLO = bytes.fromhex("1603010200010001fc0303") + bytes(506)


@stages("TLS handshake on a PLAINTEXT listener", "HTTP request on a Kafka listener", "unsupported version", "unsupported API",
        "unknown API key", "exceeds socket.request.max.bytes")
def wrong_protocols(scene: Scene) -> None:
    with scene.broker() as broker:
        for data in (CLIENT_HELLO, b"GET / HTTP/1.1\r\n\r\n", wire.request(wire.FETCH, 99), wire.request(BROKER_HEARTBEAT, 0, flexible=True),
                     wire.request(999, 0), struct.pack(">iq", 200 << 20, 0)):
            with Client(broker) as client:
                client.send(data)
                scene.logs(broker)
        expect_agreement(broker, status="healthy")


@stages("TLS handshake failed", "keeping the current TLS certificates", needs=("openssl",))
def tls_failures(scene: Scene) -> None:
    identity, port = Authority(scene.work / "authority").issue("broker"), kafka_node.free_port()
    broker = scene.broker(identity.settings())
    broker.overrides["listeners"] = f"PLAINTEXT://{broker.bootstrap},SSL://{broker.host}:{port}"
    with broker, wire.Connection(port) as client:
        client.send(wire.request(wire.API_VERSIONS, 0))
        scene.logs(broker)
        identity.pem.write_text("garbage")
        scene.logs(broker)
        expect_agreement(broker, "cannot use their new certificates")


@stages("no memory for the request within", "the client stopped sending a request for", long=True)
def slow_senders(scene: Scene) -> None:
    def begin() -> Client:
        client = stack.enter_context(Client(broker))
        client.send(struct.pack(">i", 100 << 20) + wire.request(wire.PRODUCE, 3)[4:])
        client.socket.setblocking(False)
        return client

    def trickle(*clients: Client) -> None:
        for client in clients:
            with suppress(OSError):
                client.socket.send(bytes(1 << 16))
    with scene.broker(LITTLE_MEMORY) as broker, ExitStack() as stack:
        first, second = begin(), begin()
        scene.logs(broker, during=lambda: trickle(first, second))
        third = begin()
        scene.logs(broker, during=lambda: trickle(third))


@stages("the client stopped reading for", long=True)
def stalled_consumers(scene: Scene) -> None:
    batch = wire.batch([bytes(900_000)])
    with scene.broker(LITTLE_MEMORY) as broker, Client(broker) as client, ExitStack() as stack:
        client.create(TOPIC)
        client.produce(TOPIC, batch)
        for _ in range(10):
            reader = stack.enter_context(Client(broker))
            reader.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            reader.send(wire.request(wire.FETCH, 4, wire.fetch_body(TOPIC, 0)) * 20)
        scene.logs(broker, during=lambda: client.call(wire.FETCH, 4, wire.fetch_body(TOPIC, 0)))


@stages("connection limit reached", "connection_creation_rate exceeded", "connection refused")
def too_many_connections(scene: Scene) -> None:
    with scene.broker({"max.connections": 2}) as broker, ExitStack() as stack:
        scene.logs(broker, during=lambda: stack.enter_context(Client(broker)))
    with scene.broker() as broker:
        run([storage_tool(), "configs", "--bootstrap-server", broker.bootstrap, "--alter", "--ip", broker.host,
             "--add-config", "connection_creation_rate=1"])
        scene.logs(broker, during=lambda: [Client(broker).close() for _ in range(5)])
        scene.logs(broker)


@stages("storage waits and continues by itself")
def no_descriptors(scene: Scene) -> None:
    with scene.used_broker() as broker, Client(broker) as client:
        client.produce(TOPIC, wire.batch([b"record"]))
        limits = resource.prlimit(broker.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(broker.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        client.send(wire.request(wire.CREATE_TOPICS, 4, wire.create_topic("new")))
        scene.logs(broker)
        resource.prlimit(broker.pid, resource.RLIMIT_NOFILE, limits)
        client.receive()
        client.produce("new", wire.batch([b"record"]))


@stages("THE SHARD IS STUCK", needs=("freezer",), long=True)
def stuck_shard(scene: Scene) -> None:
    with scene.broker({"millrace.shards": 2, "millrace.watchdog.ms": 2000}) as broker:
        with FrozenThread(shard_threads(broker.pid)[1]):
            scene.logs(broker)
            # Depending on the shard that gets its first connection, the command fails or has a finding.
            run([storage_tool(), "health", "--bootstrap-server", broker.bootstrap], seconds=120, code=1)
            expect("MillraceDown" in firing_alerts([broker]), "no alert fires")
        expect_agreement(broker, status="healthy")


@stages("cannot write dead letters", "dead letters lack the key and the value", long=True)
def missing_and_small_dead_letter_topic(scene: Scene) -> None:
    context, topic = scene.context, share_workers.DEAD_LETTERS
    with scene.broker(share_workers.SETTINGS) as broker:
        confluent.create(context, TOPIC)
        confluent.produce(context, TOPIC, [(0, "x" * 10_000)])
        share_workers.enable_dead_letters(context)
        commands.command(context, "configs", "--group", "workers", "--alter", "--add-config",
                         f"share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name={topic},errors.deadletterqueue.copy.record.enable=true")
        commands.command(context, "topics", "--delete", "--topic", topic)
        with scene.running("console-share-consumer", "--topic", TOPIC, "--group", "workers", "--reject"):
            scene.logs(broker)
            confluent.create(context, topic, config={"errors.deadletterqueue.group.enable": "true", "max.message.bytes": "2000"})
            scene.logs(broker)


@stages("The console accepts only browsers on the broker's own machine", "The console does not answer under this host name",
        "These credentials give access to the metrics, but not to the console", "console login refused", long=True)
def refused_browsers(scene: Scene) -> None:
    def open_console(settings: dict, headers: dict) -> None:
        with scene.broker(settings) as broker:
            scene.shows(Console(broker.overrides[ADMIN]).request("/console/api/v1/overview", headers=headers).body.decode())

    open_console({}, {"X-Forwarded-For": "192.0.2.1"})
    open_console({}, {"Host": "console.test"})
    open_console({"millrace.admin.users": "prometheus:secret"}, {"Authorization": f"Basic {base64.b64encode(b'prometheus:secret').decode()}"})
    sasl = {"listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.plaintext.plain.sasl.jaas.config": jaas("PLAIN", user_alice="secret")}
    with scene.broker(sasl) as broker:
        scene.logs(broker, during=lambda: refused(Console(broker.overrides[ADMIN]).log_in, "alice", "mistyped"))
