"""The transaction checker of `millrace-bench verify`, while combined nodes in network namespaces are killed, frozen and isolated."""

import json
import random
import re
import shutil
import signal
import time
from collections.abc import Callable

from check import FRESH, IS_LONG, SEED, Context, check, expect
from cluster import CombinedNode
from network import Network

from . import confluent
from .cluster import ROUNDS, SETTINGS, wait_in_sync
from .cluster_failures import RECOVERY_SECONDS, Failures
from .controllers import IDS, SHORT_SESSIONS, three_nodes, unfenced, wait_for_brokers, wait_for_voters
from .idempotent_producers import Process

# The checker keeps its history in memory, so each pass through all kinds of failures has one of its own.
PASSES = max(2, ROUNDS // 10) if IS_LONG or ROUNDS else 1
# Enough that most workers have had their turn.
COMMITS_MIN = 10
# How long a fenced node stays frozen or isolated. Requests and transactions time out after 30 s.
UNAWARE_SECONDS_MAX = 2 if PASSES == 1 else 40
NODE_SETTINGS = {**SETTINGS, **SHORT_SESSIONS, "millrace.shards": 2, "transaction.state.log.num.partitions": 4}


def commits_of(checker: Process) -> list[int]:
    """Returns the number of commits so far, for each second."""
    return list(map(int, re.findall(r" s +committed +(\d+)\n", checker.out.read_text())))


class Checker:
    """Runs random transactions until it is stopped, and then checks their history."""

    def __init__(self, context: Context, seed: int, bootstrap: str = "") -> None:
        self.report = context.work / f"checker-{seed}.json"
        self.client = Process(context, f"checker-{seed}", [
            context.target.binary.with_name("millrace-bench"), "verify", "--transactions", "--bootstrap", bootstrap or context.bootstrap,
            "--replication-factor", len(IDS), "--duration", "24h", "--retry-timeout", "180s", "--seed", seed, "--json", self.report])

    def commits(self) -> list[int]:
        expect(self.client.process.poll() is None, f"the checker has ended; {self.client.output_tail()}")
        return commits_of(self.client)

    def expect_progress(self, what: str, seconds: int = 60) -> float:
        """Waits for further commits. Returns how long that takes."""
        began, known = time.monotonic(), len(self.commits())
        confluent.until(lambda: (later := self.commits()[known:]) and later[-1] >= later[0] + COMMITS_MIN,
                        f"{what}: fewer than {COMMITS_MIN} commits in {2 * seconds} s", 2 * seconds)
        return time.monotonic() - began

    def finish(self) -> int:
        """Expects no anomaly. Returns the number of commits."""
        code, lines = self.client.stop(signal.SIGINT, 300), self.client.lines()
        # 4: interrupted, without violations.
        expect(code == 4 and "no violations" in lines and not any("writing ended early" in line for line in lines),
               f"the checker exited with {code}: {[line for line in lines if ' s  committed' not in line]}; {self.client.output_tail()}")
        return json.loads(self.report.read_text())["committed"]


class NodeFailures(Failures):
    """Each failure hits a broker and a voter at once."""

    def leader(self) -> CombinedNode:
        return self.rng.choice(self.cluster.nodes)

    def wait_until_fenced(self, node: CombinedNode, what: str) -> None:
        """That takes an active controller among the others."""
        others = [other for other in self.cluster.nodes if other is not node]
        self.log(f"node {node.id} {what}")
        confluent.until(lambda: all(node.id not in unfenced(other) for other in others), f"node {node.id} {what}, but is not fenced", 90)

    def continue_without(self, node: CombinedNode, what: str) -> None:
        """Waits until transactions commit without a node that has ended, and starts it again."""
        self.wait_until_fenced(node, what)
        self.expect_progress(f"node {node.id} is fenced")
        node.start()

    def outlast(self, node: CombinedNode, what: str, end: Callable[[], None]) -> None:
        """Lets others lead the partitions of a node that does not know it. Its clients may wait for it until the failure ends."""
        self.wait_until_fenced(node, what)
        time.sleep(self.rng.uniform(1, UNAWARE_SECONDS_MAX))
        end()
        self.expect_progress(f"node {node.id} is back")

    def kill(self, node: CombinedNode) -> None:
        node.kill()
        self.continue_without(node, "is killed")

    def freeze(self, node: CombinedNode) -> None:
        node.freeze()
        self.outlast(node, "hangs", node.resume)

    def isolate(self, node: CombinedNode) -> None:
        """Clients still reach the node, and must not be told that their transactions are committed."""
        how = self.cut(node.host, [other.host for other in self.cluster.nodes if other is not node])
        self.outlast(node, f"has no link to the others ({how})", self.cluster.network.mend)

    def replace(self, node: CombinedNode) -> None:
        node.kill()
        shutil.rmtree(node.data)
        self.continue_without(node, "has lost its disk")
        wait_for_voters(self.cluster)

    def restart(self, node: CombinedNode) -> None:
        expect(node.stop(120) == 0, f"SIGTERM:\n{node.log_tail()}")
        self.continue_without(node, "is stopped")

    def of_node(self, failure: Callable[[CombinedNode], None], is_active: bool) -> Callable[[], None]:
        """Returns a kind of failure that hits the active controller, or another node."""
        def happen() -> None:
            active = self.cluster.active_controller()
            failure(self.rng.choice([node for node in self.cluster.nodes if (node is active) == is_active]))
        happen.__name__ = f"{failure.__name__} {'the active controller' if is_active else 'a follower'}"
        return happen

    def kinds(self) -> list[Callable[[], None]]:
        failures = [self.kill, self.freeze, self.isolate]
        if PASSES == 1:
            return [self.of_node(failure, is_active=True) for failure in failures]
        of_nodes = [self.of_node(failure, is_active) for failure in (*failures, self.replace, self.restart) for is_active in (True, False)]
        return [*of_nodes, self.cut_between_brokers, self.cut_from_clients]


@check("controllers: the transaction checker finds no anomaly while combined nodes are killed, frozen and isolated",
       needs=("venv", "network"), stage=FRESH, targets=("millrace",), seconds=400 if PASSES == 1 else 900 * PASSES, quick=False)
def transactions(context: Context) -> None:
    with three_nodes(context, NODE_SETTINGS, network=Network()) as cluster:
        cluster.start()
        commits = 0
        for seed in range(SEED, SEED + PASSES):
            wait_for_brokers(cluster)
            checker = Checker(context, seed)
            checker.expect_progress("start")
            NodeFailures(context, cluster, checker, None, random.Random(seed)).run(0)
            commits += checker.finish()
        context.note(f"{commits} commits")
        codes = cluster.stop()
        expect(codes == dict.fromkeys(IDS, 0), f"exit codes: {codes}")


@check("controllers: the transaction checker leaves its first broker when that has lost its link to the active controller",
       needs=("venv", "network"), stage=FRESH, targets=("millrace",), seconds=600, long=True)
def deposed_first_broker(context: Context) -> None:
    """That broker still answers, and names itself as leader and coordinator."""
    with three_nodes(context, NODE_SETTINGS, network=Network()) as cluster:
        cluster.start()
        wait_for_brokers(cluster)
        active = cluster.active_controller()
        deposed, other = (node for node in cluster.nodes if node is not active)
        checker = Checker(context, SEED, ",".join(node.bootstrap for node in (deposed, other, active)))
        checker.expect_progress("start")
        cluster.network.cut(deposed.host, active.host)
        confluent.until(lambda: deposed.id not in unfenced(active), f"node {deposed.id} is not fenced", 90)
        context.note(f"progress after {checker.expect_progress('the first broker is fenced'):.0f} s")
        cluster.network.mend()
        wait_in_sync(context, "afterwards", RECOVERY_SECONDS, answers=10)
        checker.finish()
