"""Restarts the nodes of a running cluster under a producer, also as another kind."""

from collections.abc import Sequence
from typing import Self

from check import Context
from cluster import Cluster, Node

from . import confluent
from .applications import Numbers, expect_numbers
from .cluster import wait_in_sync
from .hand_over import WAIT_SECONDS, stop


class Replacement:
    """Expects at the end of a `with` statement that each record is stored exactly once."""

    def __init__(self, context: Context, cluster: Cluster) -> None:
        self.context, self.cluster, self.topics = context, cluster, 0
        context.broker = cluster

    def expect_changes(self, what: str) -> None:
        """Expects that all brokers replicate a new topic, and the old ones."""
        from confluent_kafka.admin import NewTopic
        client = confluent.admin(self.context)

        def is_created() -> bool:
            self.topics += 1
            [future] = client.create_topics([NewTopic(f"topic-{self.topics}", 1, len(self.cluster.brokers))]).values()
            return not future.exception()

        confluent.until(is_created, f"{what}: no topic can be created", WAIT_SECONDS)
        confluent.produce(self.context, f"topic-{self.topics}", [(0, "first")])
        wait_in_sync(self.context, what, WAIT_SECONDS, answers=3)

    def restart(self, nodes: Sequence[Node], kind: str | None = None) -> None:
        for node in nodes:
            stop([node])
            node.kind = kind or node.kind
            node.start()
            self.expect_changes(f"node {node.id} as {node.kind}")

    def __enter__(self) -> Self:
        self.expect_changes("start")
        self.numbers = Numbers(self.context, "numbers", self.cluster.replicas)
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        if failure is None:
            expect_numbers(self.context, self.numbers)
