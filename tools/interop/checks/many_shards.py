"""Clusters whose brokers have as many shards as on a large server."""

import random
import re
import signal
import struct
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import kafka_node
from check import SEED, Context, check, expect
from cluster import Cluster, CombinedCluster, Node
from credentials import Authority

from target import Broker

from . import confluent, wire
from .cluster import SETTINGS, TOPIC
from .controllers import OPTIONS, three_nodes
from .secured import Login, password
from .secured_cluster import secure_as_documented

INIT_PRODUCER_ID = 22
IDLE_SECONDS = 5


def metric(node: Node, name: str, label: str = "") -> list[int]:
    with urllib.request.urlopen(f"http://{node.overrides['millrace.admin.listener']}/metrics", timeout=30) as response:
        return [int(value) for value in re.findall(rf"(?m)^{name}{{.*{label}.*}} (\d+)$", response.read().decode())]


def calls_between_shards(node: Node) -> int:
    values = metric(node, "millrace_cross_shard_calls_sent_total")
    expect(len(values) == node.overrides["millrace.shards"], f"calls of the shards: {values}")
    return sum(values)


def wake_ups(node: Node) -> int:
    """Returns how often the shards other than the first have slept."""
    threads = []
    for task in Path(f"/proc/{node.pid}/task").iterdir():
        # Helper threads end when they are idle.
        with suppress(FileNotFoundError, ProcessLookupError):
            threads.append((task / "status").read_text())
    shards = [text for text in threads if re.match(r"Name:\s+shard-[1-9]", text)]
    expect(len(shards) >= node.overrides["millrace.shards"] - 1, f"only {len(shards)} threads of further shards")
    return sum(int(text.split("\nvoluntary_ctxt_switches:")[1].split()[0]) for text in shards)


def idle_work(node: Node) -> list[str]:
    """Watches a broker without partitions for a while. Returns what its shards did needlessly."""
    def written() -> set[tuple[str, int]]:
        return {(file.name, file.stat().st_mtime_ns) for file in node.data.glob("millrace-high-watermarks-*[0-9]")}

    began, files, calls, sleeps = time.monotonic(), written(), calls_between_shards(node), wake_ups(node)
    time.sleep(IDLE_SECONDS)
    rate = (wake_ups(node) - sleeps) / node.overrides["millrace.shards"] / (time.monotonic() - began)
    calls = calls_between_shards(node) - calls
    rewritten = [name for name, _ in written() - files]
    findings = {f"{calls} calls between shards": calls > 0, f"{rate:.1f} wake-ups of a shard per second": rate > 1.5,
                f"wrote {rewritten}": rewritten != ["millrace-high-watermarks-0"]}
    return [f"broker {node.id}: {text}" for text, applies in findings.items() if applies]


def controller_connections(cluster: CombinedCluster) -> int:
    ports = {f"{node.controller_port:04X}" for node in cluster.nodes}
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines()[1:])
    return sum(local[-4:] in ports and state == "01" for _, local, _, state, *_ in rows)


def new_producer_id(node: Node) -> int:
    with wire.Connection(node.port, seconds=60) as connection:
        _, error, producer_id, _ = struct.unpack(">ihqh", connection.call(INIT_PRODUCER_ID, 1, struct.pack(">hi", -1, 1000)))
    expect(error == 0, f"InitProducerId: error {error}")
    return producer_id


@check("many shards: idle shards sleep, and brokers with 1, 7 and 31 shards need the controllers equally little", **OPTIONS)
def counts(context: Context) -> None:
    # Kafka's controllers write no-op records by default.
    settings = {"millrace.wal.bytes": 16 << 20, "metadata.max.idle.interval.ms": 500}
    with three_nodes(context, settings) as cluster, ThreadPoolExecutor() as pool:
        for node, shards in zip(cluster.nodes, (1, 7, 31), strict=True):
            node.overrides = {"millrace.shards": shards, "millrace.admin.listener": f"127.0.0.1:{kafka_node.free_port()}"}
        cluster.start()
        for node in cluster.nodes:
            ids = [new_producer_id(node) for _ in range(30)]
            expect(ids == list(range(ids[0], ids[0] + 30)), f"broker {node.id} has used several blocks of producer ids: {ids}")
        # The work of the start ends at some time.
        for _ in range(12):
            if not (needless := [text for found in pool.map(idle_work, cluster.nodes) for text in found]):
                break
        expect(not needless, "; ".join(needless))
        connections = controller_connections(cluster)
        context.note(f"{connections} connections to controllers")
        expect(0 < connections < 31, f"the controllers have {connections} connections")


@check("many shards: connections of followers keep TLS, their user and their renewals when they move to another shard",
       **OPTIONS | {"needs": ("venv", "openssl")})
def secured_moves(context: Context) -> None:
    from confluent_kafka import Producer
    from confluent_kafka.admin import NewTopic
    shards, authority = 7, Authority(context.work / "authority")
    cluster = context.broker = Cluster(context.work, brokers=2, controllers=1, overrides={"min.insync.replicas": 2})
    secure_as_documented(cluster, authority)
    for node in cluster.brokers.values():
        node.overrides |= {"millrace.shards": shards, "millrace.admin.listener": f"127.0.0.1:{kafka_node.free_port()}",
                           "millrace.shards.active": shards, "connections.max.reauth.ms": 8000}
    leader = cluster.brokers[1]
    login = Login(cluster.bootstrap, "SASL_SSL", "SCRAM-SHA-512", "admin", password("admin"), str(authority.certificate)).librdkafka()
    confluent.QUIET.update(login)
    with cluster:
        client = confluent.admin(context)
        confluent.until(lambda: len(client.list_topics(timeout=120).brokers) == 2, "brokers are missing", 120)
        confluent.wait_for_all(client.create_topics([NewTopic(TOPIC, shards, replica_assignment=[[1, 2]] * shards)]))
        producer = Producer({**login, "log_level": 2, "linger.ms": 0})

        def calls_per_record() -> float:
            before, errors = calls_between_shards(leader), []
            for partition in [*range(shards)] * 5:
                producer.produce(TOPIC, b"record", partition=partition, callback=lambda error, _: errors.append(error))
                expect(producer.flush(60) == 0 and not any(errors), f"partition {partition}: {errors}")
            return (calls_between_shards(leader) - before) / len(errors)

        confluent.until(lambda: metric(leader, "millrace_authentications_total", '"reauthenticated"')[0] >= shards,
                        "the followers do not renew their sessions", 90)
        # The producer needs one call. A follower on another shard would add two.
        confluent.until(lambda: calls_per_record() <= 1, "the connections have not moved", 60)
        expect(metric(leader, "millrace_authentications_total", '"failed"') == [0], leader.log_tail())


def stop_during_starts(broker: Broker, starts: int) -> None:
    rng = random.Random(SEED)

    def begin() -> float:
        broker.launch()
        while broker.alive() and b" is starting" not in broker.log.read_bytes()[broker.log_start:]:
            time.sleep(0.001)
        return time.monotonic()

    try:
        for round_ in range(starts):
            # The duration depends on the load of the machine.
            if round_ % 20 == 0:
                began = begin()
                broker.wait()
                seconds = time.monotonic() - began
                expect(broker.stop() == 0, broker.log_tail())
            begin()
            time.sleep(seconds * rng.random())
            broker.process.terminate()
            # A start looks for signals every 100 ms. After this pause it looks at once, wherever it is.
            time.sleep(0.002)
            broker.process.send_signal(signal.SIGSTOP)
            time.sleep(0.1)
            broker.resume()
            status = broker.wait_for_exit()
            expect(status == 0, f"start {round_} ended with status {status}:\n{broker.log_tail()}")
    finally:
        broker.kill()


@check("many shards: SIGTERM at any moment of the start ends a node with status 0", long=True, **OPTIONS | {"seconds": 900})
def signal_during_start(context: Context) -> None:
    stop_during_starts(context.fresh({"millrace.shards": "31", "millrace.admin.listener": ""}), 200)
    with three_nodes(context, SETTINGS | {"millrace.shards": "31"}) as cluster:
        cluster.start()
        cluster.nodes[0].stop()
        stop_during_starts(cluster.nodes[0], 40)
