"""The checkers of `millrace-bench verify` for transactions and for a share group, which run as long as the soak test."""

import json
import time
from abc import ABC, abstractmethod
from typing import Any

from check import SEED, expect

from . import confluent
from .cluster import REPLICAS
from .combined_failures import COMMITS_MIN, commits_of
from .idempotent_producers import Process
from .soak_cluster import QUEUE_USER, TRANSACTION_USER, SoakCluster
from .soak_logs import PARTITIONS


class TimedChecker(ABC):
    """Ends by itself, because an interrupted checker neither waits for slow responses nor looks for skipped records. It sends requests
    as fast as its quota allows. Its topics have no retention, so they are tiered, and it finally reads them back from the bucket."""

    name: str
    user: str
    quota: str
    options: tuple[object, ...]

    def __init__(self, cluster: SoakCluster, deadline: float) -> None:
        self.cluster, self.deadline, self.report = cluster, deadline, cluster.directory / f"{self.name}.json"
        cluster.tool("configs", "--alter", "--user", self.user, "--add-config", self.quota)
        self.client = Process(cluster.context, self.name, [
            cluster.context.target.binary.with_name("millrace-bench"), "verify", *self.options, "--bootstrap", cluster.bootstrap,
            "--command-config", cluster.client_file(self.user), "--partitions", PARTITIONS, "--replication-factor", REPLICAS,
            "--duration", f"{deadline - time.monotonic():.0f}s", "--retry-timeout", "180s", "--seed", SEED, "--json", self.report])
        confluent.until(self.client.lines, lambda: f"{self.name}: the checker does not start; {self.client.output_tail()}", 120)
        for topic in cluster.admin.list_topics(timeout=60).topics:
            if topic.startswith(self.user):
                cluster.tier(topic)

    @abstractmethod
    def has_advanced(self, first: dict[object, int]) -> bool:
        """Compares counters with their `first` values, which it adds if they are missing."""

    def expect_progress(self, what: str, seconds: int) -> None:
        def is_advancing() -> bool:
            time.sleep(2)
            if time.monotonic() > self.deadline:
                return True
            expect(self.client.process.poll() is None, f"{what}: {self.name}: the checker has ended; {self.client.output_tail()}")
            return self.has_advanced(first)
        first: dict[object, int] = {}
        confluent.until(is_advancing, lambda: f"{what}: {self.name}: stalled since {first}; {self.client.output_tail()}", seconds)

    def verdict(self) -> dict[str, Any]:
        """Expects that the checker runs to its end without violations. Returns its report."""
        process = self.client.process
        confluent.until(lambda: process.poll() is not None, lambda: f"{self.name}: no verdict; {self.client.output_tail()}", 600)
        expect(process.returncode == 0, f"{self.name}: {self.client.lines()[-20:]}; {self.client.output_tail()}")
        return json.loads(self.report.read_text())


class Transactions(TimedChecker):
    name, user, quota = "transactions", TRANSACTION_USER, "producer_byte_rate=1500"
    options = ("--transactions",)

    def has_advanced(self, first: dict[object, int]) -> bool:
        commits = commits_of(self.client)[-1]
        return commits >= first.setdefault("commits", commits) + COMMITS_MIN

    def finish(self) -> str:
        return "transactions: {committed} committed, {aborted} aborted, {unknown} unknown, {zombies} of zombies".format(**self.verdict())


class Queue(TimedChecker):
    name, user, quota = "queue", QUEUE_USER, "request_percentage=0.3"
    options = ("--group-protocol", "share", "--topic", f"{QUEUE_USER}.jobs", "--rate", 20)

    def has_advanced(self, first: dict[object, int]) -> bool:
        """A single record that is never finished holds the start offset of its partition back."""
        # Warnings may follow the first line.
        described = json.loads(self.cluster.tool("share-groups", "--describe", "--all-groups", "--output", "json").splitlines()[0])
        starts = {each["partition"]: each["start_offset"] for group in described["groups"] for each in group["offsets"]}
        return sum(start > first.setdefault(partition, start) for partition, start in starts.items() if start is not None) == PARTITIONS

    def finish(self) -> str:
        report = self.verdict()
        expect(not report["deleted"], f"the queue has lost its oldest records: {report}")
        return f"queue: {report['records']} records, {report['share_group']['deliveries']} deliveries"
