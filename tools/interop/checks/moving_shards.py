"""Clients notice nothing while partitions move between shards, and the operator sees each move."""

import json
import re
import signal
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import kafka_node
import provision
from check import FRESH, IS_LONG, Context, check, expect
from cluster import CombinedCluster, Node
from console_api import Console

from target import TEST_SETTINGS

from . import confluent
from .applications import JavaMember
from .bench import bench
from .cluster import NEEDS, SETTINGS, TOPIC, Load, compare_replicas, partitions, wait_in_sync
from .commands_json import expect_equal
from .console_groups import ONLY, SAMPLING, eventually
from .console_topics import commit
from .controllers import IDS, three_nodes, wait_for_brokers
from .expected_state import parse
from .idempotent_producers import Process

SHARDS = 15


class Waves(Process):
    """A producer of franz-go whose load rises and falls, and its consumer. The program checks the records itself."""

    def __init__(self, context: Context, replicas: int) -> None:
        confluent.create(context, "waves", SHARDS, replicas=replicas)
        super().__init__(context, "waves", [provision.GO_PROGRAMS / "waves", context.bootstrap, "waves", SHARDS])

    def wait_for_wave(self) -> None:
        before = self.lines().count("wave")
        confluent.until(lambda: self.lines().count("wave") > before or self.process.poll() is not None, self.output_tail, 120)
        expect(self.process.poll() is None, self.output_tail())

    def errors_so_far(self) -> list[str]:
        return [line for line in self.lines() if line.startswith("error")]

    def finish(self, context: Context) -> None:
        expect(self.stop(signal.SIGTERM) == 0, self.output_tail())
        context.note(f"franz-go: {self.lines()[-1]}")


def admin_page(node: Node, path: str) -> str:
    with urllib.request.urlopen(f"http://{node.overrides['millrace.admin.listener']}{path}", timeout=30) as response:
        return str(response.read().decode())


def moved_partitions(node: Node) -> int:
    return sum(json.loads(admin_page(node, "/v1/shards"))["moved_partitions"].values())


def expect_unnoticed_moves(context: Context, cluster: CombinedCluster, waves: Waves) -> None:
    """Watches a whole wave. Clients retry most errors silently, so it also counts those that brokers have sent."""
    def errors() -> set[str]:
        pages = {node.id: admin_page(node, "/metrics?only=own") for node in cluster.nodes}
        counters = {f"{node} {line}" for node, page in pages.items() for line in re.findall(r"(?m)^kafka_network_requestmetrics_errors_total.*", page)}
        # A follower with a new partition gives up its connection and its session, so no client gets the error of its last fetch.
        sent = {line for line in counters if not re.search('"(NONE|FETCH_SESSION_ID_NOT_FOUND)"', line)}
        return sent | {f"{at} {line}" for at, line in enumerate(waves.errors_so_far())}

    def leaders() -> set[tuple]:
        return {(topic, it.id, it.leader, *sorted(it.isrs)) for topic, it in partitions(context)}

    # On a busy machine, a broker can miss its heartbeats, which causes errors too.
    for _ in range(5):
        wait_in_sync(context, "before the moves")
        waves.wait_for_wave()
        earlier, before, moves = leaders(), errors(), list(map(moved_partitions, cluster.nodes))
        waves.wait_for_wave()
        confluent.until(lambda moves=moves: all(moved_partitions(node) > count + SHARDS for node, count in zip(cluster.nodes, moves, strict=True)),
                        "too few partitions move", 120)
        found = errors() - before
        if not found or leaders() == earlier:
            break
    expect(not found, f"errors during moves: {sorted(found)}")
    context.note(f"no error in {sum(map(moved_partitions, cluster.nodes)) - sum(moves)} moves of partitions")


def replay(context: Context, load: Load) -> int:
    """Reads librdkafka's topic from its start, and expects all that had been consumed before, in order. Returns the number of records."""
    known = [len(consumed) for consumed in load.expected.consumed]
    found = confluent.read_partitions(context, TOPIC, len(known))
    for partition, records in enumerate(found):
        numbers = [parse(value) for _, value in records]
        wanted = [(partition, number) for number in range(max(len(records), known[partition]))]
        expect(numbers == wanted, f"the replay of partition {partition} has {numbers}, expected {len(wanted)} records in order")
    return sum(map(len, found))


def expect_all_read(member: JavaMember, numbers: set[int]) -> None:
    def missing() -> set[int]:
        member.update()
        return numbers - member.seen

    confluent.until(lambda: not missing(), lambda: f"{member.name} has not read {sorted(missing())[:10]}", 120)
    member.close()


@check("many shards: three brokers with 15 shards and two log directories lose nothing of Java, librdkafka and franz-go across moves and a SIGKILL",
       needs=(*NEEDS, "go"), stage=FRESH, targets=("millrace",), seconds=500, quick=False)
def main_job(context: Context) -> None:
    with three_nodes(context, {**SETTINGS, "millrace.shards": SHARDS, "millrace.shards.shuffle.ms": 20}) as cluster, ThreadPoolExecutor() as pool:
        for node in cluster.nodes:
            node.add_log_dir()
            node.overrides |= {"millrace.admin.listener": f"127.0.0.1:{kafka_node.free_port()}"}
        cluster.start()
        wait_for_brokers(cluster)
        load, waves = Load(context, 1, partitions=3 * SHARDS), Waves(context, replicas=3)
        members = [JavaMember(context, "tail", "java", "consumer")]
        confluent.until(lambda: members[0].update() or members[0].seen, "Java's consumer gets no records", 120)
        load.expect_progress("start", 60)
        expect_unnoticed_moves(context, cluster, waves)
        for node in cluster.nodes if IS_LONG else [cluster.active_controller()]:
            replayed = pool.submit(replay, context, load)
            node.kill()
            load.expect_progress(f"SIGKILL of broker {node.id}", 60)
            node.start()
            wait_in_sync(context, f"restart of broker {node.id}", 90)
            context.note(f"{replayed.result()} records replayed during the kill")
        members.append(JavaMember(context, "replay", "java", "classic"))
        load.expect_progress("end", 60)
        waves.finish(context)
        load.producer.finish()
        confluent.until(lambda: list(map(len, load.expected.consumed)) == load.expected.sent, "librdkafka does not reach the tail", 90)
        load.finish()
        for member in members:
            expect_all_read(member, set(load.java.acked))
        wait_in_sync(context, "end")
        codes = cluster.stop()
        expect(codes == dict.fromkeys(IDS, 0), f"exit codes: {codes}")
        expect(all(any(path.glob(f"{TOPIC}-*")) for node in cluster.nodes for path in node.log_dirs), "a log directory is not used")
        compare_replicas(context, cluster)


@check("many shards: a saturating load spreads and is packed again, without an error for franz-go", needs=(*confluent.NEEDS, "go"), long=True, **ONLY)
def follows_load(context: Context) -> None:
    console = Console(f"127.0.0.1:{kafka_node.free_port()}")
    # A shard with a core of its own counts the time that it waits for it, so a busy machine saturates it too.
    settings = {"millrace.admin.listener": console.address, "millrace.shards": 2}
    with context.fresh({key: value for key, value in TEST_SETTINGS.items() if "shuffle" not in key} | settings) as context.broker:
        def active() -> int:
            return sum(it["partitions"] > 0 for it in console.get("diagnostics/shards")["items"])

        waves = Waves(context, replicas=1)
        waves.wait_for_wave()
        waves.wait_for_wave()
        errors = waves.errors_so_far()
        expect_equal(active(), 1)
        bench("scenario", "two-shards", "--bootstrap", context.bootstrap, "--topic=heavy", "--duration=8s", "--out", context.work / "run")
        expect_equal((active(), json.loads((context.work / "run" / "result.json").read_text())["errors"]), (2, 0))
        confluent.until(lambda: active() == 1, "the partitions are not packed", 120)
        reasons = [it["reason"] for it in console.get("diagnostics/shard-moves", sort="time_ms")["items"]]
        expect_equal((reasons[0], reasons[-1], waves.errors_so_far()), ("saturated", "packed", errors))
        waves.finish(context)


@check("console: shards and their moves are shown, and each sample has every moving partition and group once", needs=confluent.NEEDS, **ONLY)
def in_console(context: Context) -> None:
    console = Console(f"127.0.0.1:{kafka_node.free_port()}")
    settings = {"millrace.admin.listener": console.address, "millrace.shards": 3, "millrace.shards.shuffle.ms": 1, "offsets.topic.num.partitions": 4}
    with context.fresh(TEST_SETTINGS | SAMPLING | settings) as context.broker:
        confluent.create(context, TOPIC, 8)
        confluent.produce(context, TOPIC, [(it % 8, "x") for it in range(80)])
        commit(context, "billing", [(TOPIC, it, 4) for it in range(8)])

        def lags() -> list[int]:
            return [it["lag"]["records"] for it in console.get("overview")["lagging_groups"]]

        eventually(lags, [48])
        # The topic, the offsets and the metadata log.
        for _ in range(150):
            shards = console.get("diagnostics/shards", sort="shard")["items"]
            expect_equal(([it["shard"] for it in shards], sum(it["partitions"] for it in shards), lags()), ([0, 1, 2], 13, [48]))
        expect(all(it["log_dir"] == str(context.broker.data) and 0 <= it["load"] < 2 for it in shards), f"{shards}")
        moves = console.get("diagnostics/shard-moves", sort="time_ms", descending=True)["items"]
        expect(bool(moves) and all(it["reason"] == "shuffled" and it["from"] != it["to"] and 0 < it["partitions"] <= 12 for it in moves), f"{moves}")
