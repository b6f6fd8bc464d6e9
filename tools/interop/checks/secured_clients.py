"""Unmodified clients with TLS, each SASL mechanism and ACLs."""

import json
import os
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict

import provision
from check import FRESH, check, expect
from client import run, tools

from . import confluent
from .kafka_tools import CONSUME, PRODUCE, TOPICS
from .secured import BACKENDS, Site, jaas

ONLY = {"stage": FRESH, "targets": ("millrace",), "seconds": 240}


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
    """A client in `logins/` or `franz-go/`."""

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
declare("franz-go", program(provision.GO_PROGRAMS / "logins"), ("go",), long=True)
