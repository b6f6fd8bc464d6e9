"""Causes the entries of the troubleshooting page about clients and resources."""

import resource
import socket
import struct
from contextlib import ExitStack, suppress

import kafka_node
from check import expect
from client import run
from cluster import storage_tool
from credentials import Authority

from . import wire
from .health_views import expect_agreement, firing_alerts
from .release_client import Client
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
