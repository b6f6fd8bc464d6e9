"""Single nodes of either kind with SASL listeners, and logins without a client library."""

import base64
import hashlib
import hmac
from collections.abc import Iterable

import kafka_node
from check import Context
from differential.probe import exchange
from differential.schemas import Message

from target import TEST_SETTINGS, Broker

from . import wire


def sasl_broker(context: Context, names: Iterable[str], settings: dict[str, object]) -> tuple[Broker, dict[str, int]]:
    """A broker with a PLAINTEXT listener, and the ports of its SASL_PLAINTEXT listeners."""
    broker = context.broker = context.fresh()
    ports = {name: kafka_node.free_port() for name in names}
    listeners = ",".join([f"PLAINTEXT://{broker.bootstrap}", *(f"{name}://localhost:{port}" for name, port in ports.items())])
    controller = f",CONTROLLER://127.0.0.1:{broker.controller_port}" if broker.name == "kafka" else ""
    protocols = ",".join(["PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT", *(f"{name}:SASL_PLAINTEXT" for name in ports)])
    broker.overrides = {**TEST_SETTINGS, "millrace.wal.bytes": 16 << 20, "listener.security.protocol.map": protocols,
                        "listeners": listeners.replace("localhost", "127.0.0.1") + controller, "advertised.listeners": listeners,
                        "connection.failed.authentication.delay.ms": 1, **settings}
    return broker, ports


class Session:
    """A connection that has chosen a mechanism. `reply` is the broker's last message, or None after a refusal."""

    def __init__(self, port: int, mechanism: str, *messages: str | bytes) -> None:
        self.connection, self.reply, self.lifetime_ms = wire.Connection(port, 120), b"", 0
        self.call("SaslHandshake", Mechanism=mechanism)
        for message in messages:
            self.send(message)

    def call(self, api: str, **fields: object) -> Message:
        return exchange(self.connection, api, fields)

    def send(self, message: str | bytes) -> None:
        response = self.call("SaslAuthenticate", AuthBytes=message.encode() if isinstance(message, str) else message)
        self.reply, self.lifetime_ms = None if response["ErrorCode"] else response["AuthBytes"], response["SessionLifetimeMs"]

    def user(self) -> str | None:
        """The principal after a login, which even the refusal of a delegation token names."""
        if self.reply is None:
            return None
        renewers = [{"PrincipalType": "Invalid", "PrincipalName": ""}]
        return self.call("CreateDelegationToken", Renewers=renewers)["TokenRequesterPrincipalName"]


def with_password(port: int, user: str, password: str) -> Session:
    return Session(port, "PLAIN", f"\0{user}\0{password}")


def with_token(port: int, token: Message, extension: str = ",tokenauth=true") -> Session:
    """Logs in with the response to CreateDelegationToken."""
    first = f"n={token['TokenId']},r=nonce{extension}"
    session = Session(port, "SCRAM-SHA-256", f"n,,{first}")
    if session.reply:
        fields = dict(part.split("=", 1) for part in session.reply.decode().split(","))
        salted = hashlib.pbkdf2_hmac("sha256", base64.b64encode(token["Hmac"]), base64.b64decode(fields["s"]), int(fields["i"]))
        key, last = hmac.digest(salted, b"Client Key", "sha256"), f"c=biws,r={fields['r']}"
        signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{session.reply.decode()},{last}".encode(), "sha256")
        session.send(f"{last},p={base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True))).decode()}")
    return session
