"""Wrong certificates, passwords, tokens and protocols, and handshakes that never end."""

import contextlib
import socket
import ssl
import struct

from check import FRESH, check, expect
from client import run
from credentials import Authority, Issuer

from . import confluent, wire
from .secured import BACKENDS, Site

ONLY = {"stage": FRESH, "targets": ("millrace",), "needs": ("venv", "openssl"), "seconds": 180}
SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
UNSUPPORTED_SASL_MECHANISM, SASL_AUTHENTICATION_FAILED = 33, 58
HALF_OPEN = 2000


def tls_context(site, identity=None, version=ssl.TLSVersion.TLSv1_3):
    settings = ssl.create_default_context(cafile=site.authority.certificate)
    settings.minimum_version = settings.maximum_version = version
    if identity:
        settings.load_cert_chain(identity.pem)
    return settings


def connect(port, tls=None):
    connection = wire.Connection(port, 60)
    if tls:
        connection.socket = tls.wrap_socket(connection.socket, server_hostname="localhost")
    return connection


def is_served(port, tls=None):
    """Whether the broker answers a request for metadata, or closes the connection."""
    try:
        with connect(port, tls) as connection:
            return bool(connection.call(wire.METADATA, 1, wire.array([])))
    except (ssl.SSLError, ConnectionError):
        return False


@contextlib.contextmanager
def logs(broker, cause):
    """Expects that the broker logs the cause of what happens in the block."""
    start = broker.log.stat().st_size
    yield
    confluent.until(lambda: cause.encode() in broker.log.read_bytes()[start:], lambda: f"`{cause}` is not logged:\n{broker.log_tail(5)}")


def authenticate(site, broker, mechanism, *messages):
    """Returns the first error code. The broker must close the connection after it."""
    with connect(broker.ports["SASL_SSL"], tls_context(site)) as connection:
        code = wire.Reader(connection.call(SASL_HANDSHAKE, 1, wire.string(mechanism))).take("h")
        for message in messages:
            code = code or wire.Reader(connection.call(SASL_AUTHENTICATE, 1, struct.pack(">i", len(message)) + message.encode())).take("h")
        expect(code == 0 or connection.outcome(60) == "closed", f"{mechanism}: the connection stays open after error {code}")
        return code


def bad_transport(site, broker, stranger, expired):
    ports = broker.ports
    for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
        expect(is_served(ports["SSL"], tls_context(site, site.client, version)), f"{version.name}: a valid certificate is refused")
    for cause, port, tls in (("expired on", ports["SSL"], tls_context(site, expired)),
                             ("not from a trusted issuer", ports["SSL"], tls_context(site, stranger)),
                             ("has sent no certificate", ports["SSL"], tls_context(site)),
                             ("does not use TLS", ports["SSL"], None),
                             ("TLS handshake on a PLAINTEXT listener", ports["PLAINTEXT"], tls_context(site))):
        with logs(broker, cause):
            expect(not is_served(port, tls), f"served in spite of: {cause}")
    expect(not is_served(ports["SASL_SSL"], tls_context(site)), "served without a login")


@check("security: bad certificates and the wrong protocol are refused, and logged with the cause", **ONLY)
def certificates(context):
    site = Site(context)
    stranger, expired = Authority(context.work / "other").issue("carl"), site.authority.issue("old", is_expired=True)
    for backend in BACKENDS:
        with site.running(backend) as broker:
            bad_transport(site, broker, stranger, expired)
    broker = site.broker("epoll", overrides={"listener.name.ssl.ssl.keystore.password": "wrong-secret"})
    settings, _ = run([*broker.command(), "--print-config"])
    _, log = run(broker.command(), code=1)
    expect("ssl.keystore.password" in log and "password is wrong" in log, f"with a wrong store password: {log}")
    expect("-secret" not in settings + log, "--print-config or the log shows a password")


@check("security: bad passwords, SCRAM messages and tokens are refused", **ONLY)
def logins(context):
    site = Site(context)
    token, first, last = site.issuer.token, "n,,n=sara,r=nonce", "c=biws,r=nonce,p=AAAA"

    def bearer(text):
        # The client acknowledges the broker's description of an error.
        return "OAUTHBEARER", f"n,,\1auth=Bearer {text}\1\1", "\1"

    refused = {"a wrong password": ("PLAIN", "\0paula\0wrong-secret"), "an unknown user": ("PLAIN", "\0nobody\0paula-secret"),
               "the last SCRAM message first": ("SCRAM-SHA-512", last), "the first one twice": ("SCRAM-SHA-512", first, first),
               "a wrong nonce": ("SCRAM-SHA-512", first, last), "an unsigned token": bearer(token("otto", "none")),
               "a forged token": bearer(Issuer(context.work / "forger").token("otto")), "an expired token": bearer(token("otto", exp=1_600_000_000)),
               "another audience": bearer(token("otto", aud="others")), "another issuer": bearer(token("otto", iss="others"))}
    with site.running("io_uring", overrides={"sasl.server.max.receive.size": 4096}) as broker:
        for accepted in (("PLAIN", "\0paula\0paula-secret"), bearer(token("otto"))[:2]):
            expect(authenticate(site, broker, *accepted) == 0, f"{accepted[0]}: a valid login is refused:\n{broker.log_tail(3)}")
        with logs(broker, "authentication failed: PLAIN"):
            for name, messages in refused.items():
                code = authenticate(site, broker, *messages)
                expect(code == SASL_AUTHENTICATION_FAILED, f"{name}: error {code}")
        expect(authenticate(site, broker, "GSSAPI") == UNSUPPORTED_SASL_MECHANISM, "GSSAPI is not refused")
        with contextlib.suppress(ssl.SSLError, ConnectionError):
            expect(authenticate(site, broker, *bearer(token("otto", padding="x" * 5000))[:2]), "an oversized token is accepted")
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        with site.running("epoll", overrides={"sasl.oauthbearer.jwks.endpoint.url": f"http://127.0.0.1:{refusing.getsockname()[1]}/"}) as broker:
            expect(authenticate(site, broker, *bearer(token("otto"))) == SASL_AUTHENTICATION_FAILED, "a token is accepted without keys")
            confluent.until(lambda: "cannot fetch the keys" in broker.log.read_text(), broker.log_tail)


@check("security: a user who is deleted while connected fails to authenticate again", **ONLY)
def deleted_user(context):
    from confluent_kafka import Producer
    from confluent_kafka.admin import ScramMechanism, UserScramCredentialDeletion
    site, errors = Site(context), []
    with site.running("io_uring", overrides={"connections.max.reauth.ms": 2000}) as broker:
        login = site.login(broker, "SCRAM-SHA-512")
        producer = Producer({**login.librdkafka(), "log_level": 0, "error_cb": errors.append})
        producer.produce(login.topic, "before", callback=lambda error, _: errors.append(error) if error else None)

        def is_refused():
            producer.poll(0)
            return any(error.name() == "_AUTHENTICATION" for error in errors)

        expect(producer.flush(60) == 0 and not is_refused(), f"before the deletion: {errors}")
        client = confluent.admin(context)
        confluent.wait_for_all(client.alter_user_scram_credentials([UserScramCredentialDeletion(login.user, ScramMechanism.SCRAM_SHA_512)]))
        with logs(broker, "authentication failed: SCRAM-SHA-512"):
            confluent.until(lambda: producer.produce(login.topic, "after") or is_refused(), lambda: f"still served: {errors}", 60)


def client_hello(site):
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        tls_context(site).wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost").do_handshake()
    return outgoing.read()


@check("security: 2,000 half-open handshakes do not disturb authenticated clients", quick=False, **ONLY)
def half_open(context):
    site = Site(context)
    hello = client_hello(site)
    beginnings = [("SASL_SSL", b""), ("SASL_SSL", hello[:50]), ("SASL_SSL", hello),
                  ("SASL_PLAINTEXT", wire.request(SASL_HANDSHAKE, 1, wire.string("SCRAM-SHA-256"))),
                  ("SASL_PLAINTEXT", struct.pack(">i", 500_000))]
    for backend in BACKENDS:
        # No handshake reaches its deadline, so the clients are served beside all of them.
        with site.running(backend, overrides={"millrace.handshake.timeout.ms": 600_000}) as broker, contextlib.ExitStack() as stack:
            login = site.login(broker, "SCRAM-SHA-512")
            confluent.create(context, login.topic)
            established = stack.enter_context(connect(broker.ports["SSL"], tls_context(site, site.client)))
            expect(wire.created(established.call(wire.CREATE_TOPICS, 4, wire.create_topic("carl"))) == 0, "no topic was created")
            memory = broker.rss_mib("RssAnon")
            for number in range(HALF_OPEN):
                protocol, data = beginnings[number % len(beginnings)]
                stack.enter_context(socket.create_connection(("127.0.0.1", broker.ports[protocol]), 60)).sendall(data)
                if number % 100 == 0:
                    code, _ = wire.produced(established.call(wire.PRODUCE, 3, wire.produce_body("carl", wire.batch([b"record"]))))
                    expect(code == 0, f"{backend}: error {code} beside {number} handshakes")
            confluent.until(lambda: broker.descriptors() > HALF_OPEN, f"{backend}: the broker does not hold the connections", 60)
            confluent.produce(context, login.topic, [(0, "from a new client")], **login.librdkafka())
            grown = broker.rss_mib("RssAnon") - memory
            expect(grown < 100, f"{backend}: the handshakes take {grown} MiB")
            context.note(f"{backend}: {grown} MiB")
