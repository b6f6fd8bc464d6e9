"""The nodes of the soak test, their users, and the source of their mirror."""

import re
from pathlib import Path

import object_store
from check import Context, expect
from cluster import Node

from target import Broker

from . import confluent, mirror, reassignments
from .cluster import SETTINGS as SHORT_TIMEOUTS
from .console_cluster import SCRAM, USERS, SecuredCluster
from .monitoring import probe
from .releases import FIRST_WITH_QUORUM, program_of
from .secured import allow_own_names, jaas, password, set_password
from .tiered_operations import metric

MIB = 1 << 20
LOG_USER, QUEUE_USER = USERS
# The transaction checker begins its topics, groups and transactional ids with this name.
TRANSACTION_USER = "millrace-verify"
# Caches fill and old state expires within minutes, so that any later growth is a leak.
BOUNDS = {
    "millrace.memory.bytes": 64 * MIB, "millrace.read.cache.bytes": 8 * MIB, "millrace.segment.recycle.ms": 30_000,
    "log.retention.check.interval.ms": 5000, "log.segment.delete.delay.ms": 5000, "log.cleaner.backoff.ms": 5000,
    "share.coordinator.state.topic.prune.interval.ms": 30_000, "max.incremental.fetch.session.cache.slots": 70,
    **{f"{topic}.{name}": value for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
       for name, value in (("num.partitions", 3), ("segment.bytes", MIB))},
}
SETTINGS = SHORT_TIMEOUTS | BOUNDS | {
    "millrace.shards": 7, "listener.security.protocol.map": "CLIENT:SASL_SSL,INTERNAL:SASL_SSL,CONTROLLER:SASL_SSL",
    "auto.create.topics.enable": "false", "auto.leader.rebalance.enable": "true", "leader.imbalance.check.interval.seconds": 15,
    "remote.log.manager.task.interval.ms": 2000, "rlmm.config.remote.log.metadata.topic.num.partitions": 3,
    "millrace.console.sample.interval.ms": 10_000,
}


class SoakCluster(SecuredCluster):
    """The `survivor` keeps its process after the upgrade. The `source` is a separate node that accepts the same logins."""

    def __init__(self, context: Context) -> None:
        self.bucket = context.work / "bucket"
        super().__init__(context, SETTINGS | object_store.directory(self.bucket))
        for node in self.nodes:
            node.add_log_dir()
        self.survivor = self.nodes[0]
        logins = {name: value for name, value in self.overrides.items() if re.search(r"^ssl\.|\.client\.|scram|protocol\.map", name)}
        self.source = mirror.node(context, "source", BOUNDS | logins | {"millrace.shards": 1, "millrace.admin.listener": ""})
        self.source.overrides |= {"listeners": f"CLIENT://{self.source.bootstrap}", "inter.broker.listener.name": "CLIENT"}

    def start(self) -> "SoakCluster":
        """Starts release 0.4. A node that starts again runs this release."""
        from confluent_kafka.admin import AclBinding
        with program_of(FIRST_WITH_QUORUM):
            super().start()
        # The helpers of `confluent` have to reach the source too.
        del confluent.QUIET["bootstrap.servers"]
        set_password(self.admin, SCRAM, TRANSACTION_USER)
        allow_own_names(self.admin, [TRANSACTION_USER])
        confluent.wait_for_all(self.admin.create_acls([
            AclBinding("TRANSACTIONAL_ID", TRANSACTION_USER, "PREFIXED", f"User:{TRANSACTION_USER}", "*", "ALL", "ALLOW")]))
        return self

    def client_file(self, user: str, more: dict[str, object] | None = None) -> Path:
        """Writes the settings with which a user logs in."""
        settings = {"security.protocol": "SASL_SSL", "sasl.mechanism": SCRAM,
                    "sasl.jaas.config": jaas(SCRAM, username=user, password=password(user)), **self.authority.trust, **(more or {})}
        file = self.directory / f"{user}.properties"
        file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        return file

    def tool(self, *arguments: object) -> str:
        return reassignments.tool(self.context, *arguments, "--command-config", self.client_file("admin"))

    def tier(self, topic: str) -> None:
        self.tool("configs", "--alter", "--topic", topic, "--add-config", "remote.storage.enable=true,local.retention.ms=10000")

    def metric(self, node: Node, name: str) -> float:
        port = int(self.admin_addresses[node.id].split(":")[1])
        expect(f"# TYPE {name} " in probe(port, "/metrics")[1], f"node {node.id} has no metric {name}")
        return metric(port, name)


def expect_no_errors(node: Broker) -> None:
    errors = [line for line in node.log.read_text(errors="replace").splitlines() if re.search(r"\bERROR\b|panicked", line)]
    expect(not errors, f"{node.log.name} has {len(errors)} errors: {errors[:3]}")
