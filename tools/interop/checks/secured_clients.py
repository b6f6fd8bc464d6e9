"""Unmodified clients with TLS, each SASL mechanism and ACLs, and the set-up of docs/operate/security.md."""

import json
import os
import shlex
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict

import kafka_node
import provision
from check import FRESH, check, expect
from client import SMALL_JVM, run, tools

from target import Broker

from . import confluent
from .documentation import BLOCK
from .kafka_tools import CONSUME, PRODUCE, TOPICS
from .secured import BACKENDS, Login, Site, jaas

ONLY = {"stage": FRESH, "targets": ("millrace",), "seconds": 240}
SCRIPTS = {"kafka-configs": "kafka.admin.ConfigCommand", "kafka-acls": "org.apache.kafka.tools.AclCommand",
           "kafka-console-producer": PRODUCE, "kafka-console-consumer": CONSUME}


def java_settings(site, login, store):
    """Writes the settings of a Java client, and returns the path of the file."""
    settings = {"security.protocol": login.protocol, **site.authority.trust}
    if login.key:
        settings |= site.client.settings(store)
    elif login.mechanism == "OAUTHBEARER":
        token = site.context.work / "token"
        token.write_text(login.secret)
        os.environ["JAVA_TOOL_OPTIONS"] = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={token.as_uri()}"
        settings |= {"sasl.mechanism": login.mechanism, "sasl.jaas.config": jaas(login.mechanism),
                     "sasl.oauthbearer.token.endpoint.url": token.as_uri(), "sasl.login.callback.handler.class":
                     "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"}
    else:
        settings |= {"sasl.mechanism": login.mechanism, "sasl.jaas.config": jaas(login.mechanism, username=login.user, password=login.secret)}
    file = site.context.work / f"{login.topic}.{len(login.secret)}.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return file


def java(site, logins, refused):
    def command(main, login, *arguments):
        return main, "--bootstrap-server", login.address, "--command-config", java_settings(site, login, "PKCS12"), *arguments

    commands = []
    for login in logins:
        record = site.context.work / f"{login.topic}.txt"
        record.write_text(f"{login.topic}\n")
        commands += [command(PRODUCE, login, "--topic", login.topic, "--sync", f"<{record}"),
                     command(CONSUME, login, "--topic", login.topic, "--group", login.topic, "--from-beginning", "--max-messages", 1,
                             "--command-property", "fetch.max.wait.ms=10")]
    *results, (_, refusal) = tools([*commands, command(TOPICS, refused, "--list")], seconds=220)
    return [*(login.topic if login.topic in received.splitlines() else sent + received
              for login, (_, sent), (_, received) in zip(logins, results[::2], results[1::2], strict=True)), refusal]


def librdkafka(site, logins, refused):
    from confluent_kafka import Producer

    def exchange(login):
        confluent.produce(site.context, login.topic, [(0, login.topic)], **login.librdkafka())
        consumer = confluent.consumer(site.context, login.topic, **login.librdkafka())
        consumer.subscribe([login.topic])
        [message] = confluent.read(consumer, 1, 120)
        consumer.close()
        return message.value().decode()

    errors = []
    producer = Producer({**refused.librdkafka(), "log_level": 0, "error_cb": errors.append})
    confluent.until(lambda: producer.poll(0) and any(error.name() == "_AUTHENTICATION" for error in errors), lambda: f"errors: {errors}")
    with ThreadPoolExecutor(len(logins)) as pool:
        return [*pool.map(exchange, logins), str(errors)]


def program(*command):
    """A client in `logins/`."""

    def exchange(_, logins, refused):
        out, _ = run(command, stdin=json.dumps([asdict(login) for login in (*logins, refused)]), seconds=220,
                     env=dict(os.environ, NODE_PATH=str(provision.NODE_MODULES / "node_modules")))
        return json.loads(out)

    return exchange


def declare(name, exchange, needs=(), store="PKCS12", long=False):
    """`exchange` returns the record that each login has sent and received, and the error of one with a wrong password."""

    @check(f"security: {name} with each mechanism and mutual TLS, on both I/O backends", needs=("venv", "openssl", *needs),
           long=long, quick=False, **ONLY)
    def each_login(context):
        site = Site(context)
        with site.running(BACKENDS[0], store) as first:
            logins = site.logins(first)
            with site.running(BACKENDS[1], store) as second:
                logins += site.logins(second)
                *received, refusal = exchange(site, logins, site.wrong_password(second))
        # Only the right principal has an ACL for the topic.
        wrong = [f"{login.topic}: {text}" for login, text in zip(logins, received, strict=True) if text != login.topic]
        expect(not wrong, "\n".join(wrong))
        expect("invalid credentials with SASL mechanism SCRAM-SHA-512" in refusal, f"with a wrong password: {refusal}")


declare("Java", java, ("jars",), "JKS")
declare("librdkafka", librdkafka)
declare("kafkajs", program("node", provision.HERE / "logins" / "kafkajs.js"), ("kafkajs",))
declare("franz-go", program(provision.GO_LOGINS), ("go",), long=True)


class Documented(Broker):
    """A broker that a line of the manual starts."""

    name, script = "millrace", None

    def command(self):
        return ["env", "-C", str(self.work), "bash", "-c", f"exec {self.script}"]


@check("security: the set-up of docs/operate/security.md works as it is written", needs=("venv", "jars", "openssl"), quick=False, **ONLY)
def documented_set_up(context):
    from confluent_kafka import Producer
    broker = Documented(context.work, "data")
    os.environ["PATH"] = f"{context.target.binary.parent}:{os.environ['PATH']}"
    functions = "".join(f'{name}() {{ {shlex.join(kafka_node.java(main, options=SMALL_JVM))} "$@"; }}\n' for name, main in SCRIPTS.items())

    def shell(script):
        return run(["bash", "-euo", "pipefail", "-c", functions + script], cwd=context.work, seconds=220)

    section = (provision.ROOT / "docs/operate/security.md").read_text().split("\n## ")[1]
    certificates, settings, broker.script, *steps, exchange = BLOCK.findall(section.replace(":9093", f":{broker.port}"))
    shell(certificates + settings)
    with broker:
        out, errors = shell("".join([*steps, exchange]))
        expect(out.splitlines()[-1] == "first order", f"the output is {out}{errors}")
        alice = Login(f"localhost:{broker.port}", "SASL_SSL", "SCRAM-SHA-512", "alice", "alice-secret", str(context.work / "ca.pem"))
        error = Producer(alice.librdkafka()).list_topics("salaries", timeout=60).topics["salaries"].error
        expect("TOPIC_AUTHORIZATION_FAILED" in str(error), f"another topic: {error}")
    expect('denied principal="User:alice"' in broker.log.read_text(), f"no denial in the audit log:\n{broker.log_tail()}")
