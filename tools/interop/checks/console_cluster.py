"""A secured cluster of three for the checks of the console."""

from typing import Any

import kafka_node
from check import Context
from cluster import CombinedCluster
from console_api import Console
from credentials import Authority

from target import TEST_SETTINGS

from . import confluent
from .secured import AUTHORIZER, Login, allow_own_names, jaas, password

NEEDS = ("venv", "openssl")
SCRAM = "SCRAM-SHA-512"
# Each may use the topics and groups that begin with the user's name. `admin` is a super user.
USERS = ("alice", "bob")


class SecuredCluster(CombinedCluster):
    """Clients log in with SCRAM over TLS, and nodes with PLAIN. The helpers of `confluent` act as `admin`."""

    def __init__(self, context: Context, overrides: dict | None = None) -> None:
        self.context, self.authority = context, Authority(context.work / "authority")
        nodes = jaas("PLAIN", username="node", password=password("node"), user_node=password("node"), user_bob=password("bob"))
        super().__init__(context.work, {
            **TEST_SETTINGS, **AUTHORIZER, **self.authority.issue("node").settings(), **self.authority.trust,
            "super.users": "User:admin;User:node", "millrace.wal.bytes": 16 << 20,
            "listener.security.protocol.map": "CLIENT:SASL_SSL,INTERNAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            "inter.broker.listener.name": "INTERNAL", "sasl.enabled.mechanisms": "PLAIN",
            "sasl.mechanism.inter.broker.protocol": "PLAIN", "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.internal.plain.sasl.jaas.config": nodes, "listener.name.controller.plain.sasl.jaas.config": nodes,
            "listener.name.client.sasl.enabled.mechanisms": SCRAM, "listener.name.client.scram-sha-512.sasl.jaas.config": jaas(SCRAM),
            "millrace.initial.scram.credentials":
                ",".join(f"{SCRAM}=[name={user},password={password(user)}]" for user in ("admin", *USERS)),
            "millrace.console.sample.interval.ms": 500, **(overrides or {})})
        self.internal_ports = {node: kafka_node.free_port() for node in self.brokers}
        self.admin_addresses = {node: f"127.0.0.1:{kafka_node.free_port()}" for node in self.brokers}
        for node in self.nodes:
            internal = f"{node.host}:{self.internal_ports[node.id]}"
            node.overrides = {"listeners": f"CLIENT://{node.bootstrap},INTERNAL://{internal},CONTROLLER://{node.controller_address}",
                              "millrace.admin.listener": self.admin_addresses[node.id]}

    def start(self) -> "SecuredCluster":
        super().start()
        self.context.broker = self
        confluent.QUIET.update(self.client_settings("admin"))
        self.admin = confluent.admin(self.context)
        confluent.until(lambda: len(self.admin.list_topics(timeout=60).brokers) == len(self.nodes), "brokers are missing", 60)
        allow_own_names(self.admin, USERS)
        return self

    def client_settings(self, user: str) -> dict[str, Any]:
        """The settings of librdkafka for a user."""
        return Login(self.bootstrap, "SASL_SSL", SCRAM, user, password(user), str(self.authority.certificate)).librdkafka()

    def console(self, user: str, node: int = 1) -> Console:
        """Logs in to the console of a node."""
        return Console(self.admin_addresses[node]).log_in(user, password(user))
