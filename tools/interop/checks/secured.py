"""A broker with a listener for each security protocol, and the logins that it accepts."""

import contextlib
from dataclasses import dataclass, replace

import kafka_node
from check import expect
from credentials import AUDIENCE, ISSUER, Authority, Issuer

from target import TEST_SETTINGS

from . import confluent

BACKENDS = ("io_uring", "epoll")
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
MODULES = {"PLAIN": "org.apache.kafka.common.security.plain.PlainLoginModule",
           "SCRAM-SHA-256": "org.apache.kafka.common.security.scram.ScramLoginModule",
           "SCRAM-SHA-512": "org.apache.kafka.common.security.scram.ScramLoginModule",
           "OAUTHBEARER": "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"}
# The user of each mechanism. The last one has a certificate instead.
USERS = {"PLAIN": "paula", "SCRAM-SHA-256": "sam", "SCRAM-SHA-512": "sara", "OAUTHBEARER": "otto", "": "carl"}


def password(user):
    return f"{user}-secret"


def jaas(mechanism, **options):
    return " ".join([MODULES[mechanism], "required", *(f'{name}="{value}"' for name, value in options.items())]) + ";"


@dataclass(frozen=True)
class Login:
    """All that a client needs. `secret` is a password or a token, `key` a PEM file, and `topic` also the name of a group."""

    address: str
    protocol: str
    mechanism: str
    user: str
    secret: str
    authority: str
    key: str = ""
    topic: str = ""

    def librdkafka(self):
        settings = {"bootstrap.servers": self.address, "security.protocol": self.protocol, "ssl.ca.location": self.authority}
        if self.key:
            return {**settings, "ssl.key.location": self.key, "ssl.certificate.location": self.key}
        if self.mechanism == "OAUTHBEARER":
            return {**settings, "sasl.mechanism": self.mechanism, "oauth_cb": lambda _: (self.secret, 4e9)}
        return {**settings, "sasl.mechanism": self.mechanism, "sasl.username": self.user, "sasl.password": self.secret}


def set_password(client, mechanism, user):
    from confluent_kafka.admin import ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion
    info = ScramCredentialInfo(ScramMechanism[mechanism.replace("-", "_")], 4096)
    confluent.wait_for_all(client.alter_user_scram_credentials([UserScramCredentialUpsertion(user, info, password(user).encode())]))


def allow_own_names(client, users):
    """Allows each user the topics and groups that begin with the user's name."""
    from confluent_kafka.admin import AclBinding
    confluent.wait_for_all(client.create_acls([AclBinding(kind, user, "PREFIXED", f"User:{user}", "*", "ALL", "ALLOW")
                                               for user in users for kind in ("TOPIC", "GROUP")]))


class Site:
    """The certificates and tokens of a check. Its brokers are administered through their PLAINTEXT listeners."""

    def __init__(self, context):
        self.context = context
        self.authority, self.issuer = Authority(context.work / "authority"), Issuer(context.work / "issuer")
        self.server, self.client = self.authority.issue("broker"), self.authority.issue(USERS[""])

    def broker(self, backend, store="PKCS12", overrides=None):
        """Returns a broker whose SSL listener has a store of this type. The SASL_SSL listener has a PEM file."""
        broker = self.context.fresh(name=backend)
        broker.ports = {"PLAINTEXT": broker.port, **dict(zip(("SSL", "SASL_SSL", "SASL_PLAINTEXT"), kafka_node.free_ports(3), strict=True))}
        own, keys = "listener.name.sasl_ssl.", self.issuer.keys.as_uri()
        broker.overrides = {
            **TEST_SETTINGS, **AUTHORIZER, "super.users": "User:ANONYMOUS", "millrace.io.backend": backend,
            "millrace.wal.bytes": 16 << 20,
            "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in broker.ports.items()),
            **self.server.settings("PEM", own), **self.server.settings(store, "listener.name.ssl."), **self.authority.trust,
            "ssl.client.auth": "required", "ssl.principal.mapping.rules": "RULE:^CN=([^,]+),O=Tests$/$1/",
            "sasl.enabled.mechanisms": "SCRAM-SHA-256", f"{own}sasl.enabled.mechanisms": ",".join(MODULES),
            f"{own}plain.sasl.jaas.config": jaas("PLAIN", user_paula=password("paula")),
            f"{own}oauthbearer.sasl.jaas.config": jaas("OAUTHBEARER"),
            f"{own}oauthbearer.sasl.server.callback.handler.class":
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
            "sasl.oauthbearer.jwks.endpoint.url": keys, "sasl.oauthbearer.expected.audience": AUDIENCE,
            "sasl.oauthbearer.expected.issuer": ISSUER, **(overrides or {})}
        return broker

    @contextlib.contextmanager
    def running(self, *arguments, **options):
        """Runs a broker that has all users and their ACLs, and expects that it logs no secret."""
        with self.broker(*arguments, **options) as broker:
            self.context.broker = broker
            client = confluent.admin(self.context)
            for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
                set_password(client, mechanism, USERS[mechanism])
            allow_own_names(client, USERS.values())
            yield broker
        # The header of every token begins with these letters.
        leaks = [line for line in broker.log.read_text().splitlines() if "-secret" in line or "eyJ" in line]
        expect(not leaks, f"secrets in the log: {leaks[:3]}")

    def login(self, broker, mechanism, protocol="SASL_SSL"):
        user = USERS[mechanism]
        secret = self.issuer.token(user) if mechanism == "OAUTHBEARER" else password(user)
        return Login(f"localhost:{broker.ports[protocol]}", protocol, mechanism, user, secret, str(self.authority.certificate),
                     "" if mechanism else str(self.client.pem), f"{user}.{protocol}.{broker.data.name}")

    def logins(self, broker):
        """Returns a login for each mechanism and protocol. Their topics exist."""
        logins = [*(self.login(broker, mechanism) for mechanism in MODULES), self.login(broker, "", "SSL"),
                  self.login(broker, "SCRAM-SHA-256", "SASL_PLAINTEXT")]
        for login in logins:
            confluent.create(self.context, login.topic)
        return logins

    def wrong_password(self, broker):
        return replace(self.login(broker, "SCRAM-SHA-512"), secret="wrong-secret")
