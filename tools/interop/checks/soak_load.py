"""All workloads of the soak test, and their progress."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from check import Context

from . import confluent
from .cluster import REPLICAS
from .soak_checkers import Queue, Transactions
from .soak_cluster import LOG_USER, SoakCluster
from .soak_console import Visitor
from .soak_logs import COMPACTED, RETAINED, Log


class Load:
    def __init__(self, context: Context, cluster: SoakCluster, deadline: float) -> None:
        self.context, self.cluster = context, cluster
        self.threads, self.is_over = ThreadPoolExecutor(max_workers=16), threading.Event()
        self.loops: list[Future] = []
        self.logs: list[Log] = []
        self.checkers, self.visitor = (Transactions(cluster, deadline), Queue(cluster, deadline)), Visitor(cluster)
        self.moved = Log(cluster, cluster, "moved", RETAINED | {"min.insync.replicas": 1}, REPLICAS - 1)
        self.compacted = Log(cluster, cluster, "compacted", COMPACTED, REPLICAS)
        self.start_logs(self.moved, self.compacted, Log(cluster, cluster, "tiered", RETAINED, REPLICAS))
        self.repeat(1, self.visitor.visit)

    def repeat(self, pause_seconds: float, *steps: Callable[[], None]) -> None:
        """Runs the steps in a thread until the load ends. Their failure fails the next wait for progress."""
        def loop() -> None:
            while not self.is_over.wait(pause_seconds):
                for step in steps:
                    step()
        self.loops.append(self.threads.submit(loop))

    def start_logs(self, *logs: Log) -> None:
        for log in logs:
            if not log.is_compacted:
                self.cluster.tier(log.topic)
            log.subscribe()
            self.repeat(1, log.write, log.read)
        self.logs += logs

    def start_mirror(self) -> None:
        """Copies a compacted topic, and another one that only this cluster tiers."""
        cluster = self.cluster
        tiered = Log(cluster, cluster.source, "mirrored", RETAINED, 1)
        compacted = Log(cluster, cluster.source, "mirrored-compacted", COMPACTED, 1)
        file = cluster.client_file(LOG_USER, {"bootstrap.servers": cluster.source.bootstrap, "mirror.replication.factor": REPLICAS})
        cluster.tool("cluster-mirrors", "--mirror", "source", "--create", "--mirror-config", file)
        cluster.tool("cluster-mirrors", "--mirror", "source", "--start", "--topics", ".*")
        self.start_logs(tiered, compacted)

    def expect_progress(self, what: str, seconds: int) -> float:
        """Waits until transactions commit, the queue advances, and each partition delivers a new record. Returns how long that takes."""
        def stalled() -> dict[str, list[int]]:
            for loop in filter(Future.done, self.loops):
                loop.result()
            return {log.topic: log.positions for log, end in ends.items() if min(log.positions) <= end}
        began, ends = time.monotonic(), {log: len(log.timestamps) for log in self.logs}
        confluent.until(lambda: not stalled(), lambda: f"{what}: consumers are stalled at {stalled()}", seconds)
        for checker in self.checkers:
            checker.expect_progress(what, 2 * seconds)
        return time.monotonic() - began

    def audit(self) -> None:
        for log in self.logs:
            log.audit()
        self.visitor.audit(self.logs)

    def finish(self) -> None:
        self.is_over.set()
        for loop in self.loops:
            loop.result()
        self.context.note(f"{self.visitor.pages} pages of the console")
        for workload in (*self.logs, *self.checkers):
            self.context.note(workload.finish())
