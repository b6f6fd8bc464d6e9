"""`millrace-tools migrate check` agrees with the broker: what it calls refused, the real program refuses in the same words."""

from pathlib import Path

import kafka_node
from check import Context, check, expect
from client import run
from cluster import storage_tool
from credentials import Authority

from target import TEST_SETTINGS, Kafka, Millrace

from . import confluent
from .controllers import OPTIONS
from .features import TOPIC, share_consumer
from .health_command import TOPIC_RESOURCE, findings, report
from .release_client import BROKER_RESOURCE, Client
from .secured import AUTHORIZER, jaas

SECRET = "hunter2"
WITH_KAFKA = {**OPTIONS, "needs": ("venv", "jars"), "seconds": 400, "long": True}


def migrate(bootstrap: str, *files: Path) -> dict:
    arguments = ["migrate", "check", "--bootstrap-server", bootstrap, *(word for file in files for word in ("--config", file))]
    found = report(*arguments)
    text = "".join(run([storage_tool(), *arguments], code=int(found["status"] != "ready")))
    expect(SECRET not in text + str(found), f"a password is printed: {text}")
    return found


def write(file: Path, settings: dict) -> Path:
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return file


def expect_findings(found: dict, status: str, *texts: str) -> None:
    expect(found["status"] == status and all(text in findings(found) for text in texts),
           f"expected {status} with {texts}, got {found['status']}:\n{findings(found)}")


def expect_same_refusal(found: dict, file: Path, text: str) -> None:
    """Starts millrace, which has to stop with the message of the refusal that contains `text`."""
    refusals = [each["message"] for each in found["findings"] if each["severity"] == "refused" and text in each["message"]]
    expect(found["status"] == "refused" and refusals, f"`{text}` is not refused:\n{findings(found)}")
    _, log = run([Millrace.binary, file], code=1)
    expect(refusals[0] in log, f"the check says `{refusals[0]}`, but the broker: {log}")


@check("migrate check: refuses the files that the broker refuses, and does not guess about other machines", **OPTIONS)
def files(context: Context) -> None:
    port, file = kafka_node.free_port(), context.work / "server.properties"
    base = {"node.id": 1, "log.dirs": context.work / "other", "listeners": f"PLAINTEXT://127.0.0.1:{port}"}
    sasl, tls = {"listeners": f"SASL_PLAINTEXT://127.0.0.1:{port}"}, {"listeners": f"SSL://127.0.0.1:{port}"}
    plain = {**sasl, "sasl.enabled.mechanisms": "PLAIN"}
    users = {"listener.name.sasl_plaintext.plain.sasl.jaas.config": jaas("PLAIN", user_paula=SECRET)}
    store = Authority(context.work / "authority").issue("broker").settings("PKCS12")
    provider = {"config.providers": "file", "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider"}
    (context.work / "metadata" / "__cluster_metadata-0").mkdir(parents=True)
    of_cluster = {"process.roles": "broker", "controller.listener.names": "CONTROLLER", "controller.quorum.voters": "9@127.0.0.1:1",
                  "log.dirs": f"{context.work / 'other'},{context.work / 'metadata'}"}
    with context.fresh(TEST_SETTINGS) as broker:
        expect_findings(migrate(broker.bootstrap), "ready")
        for settings, text in (
                ({"authorizer.class.name": "com.example.Authorizer"}, "authorizer.class.name"),
                ({"create.topic.policy.class.name": "com.example.Policy"}, "policy"),
                ({"client.quota.callback.class": "com.example.Quotas"}, "client.quota.callback.class"),
                ({"metadata.log.dir": context.work / "metadata"}, "metadata.log.dir"),
                ({**of_cluster, "metadata.log.dir": context.work / "metadata"}, "the first entry of log.dirs"),
                ({**provider, "config.providers.file.class": "com.example.Vault", "broker.rack": "${file:/a:b}"}, "own providers"),
                ({**sasl, "gssapi.sasl.jaas.config": "com.sun.security.auth.module.Krb5LoginModule required;"}, "useKeyTab"),
                ({**plain, **users, "sasl.login.class": "com.example.Login"}, "Java classes"),
                ({**tls, **store, "ssl.keystore.password": SECRET}, "the password is wrong")):
            expect_same_refusal(migrate(broker.bootstrap, write(file, base | settings)), file, text)
        for settings, text in (
                ({}, f"{file}: log.dirs"),
                ({"num.io.threads": 4}, "no_effect settings: num.io.threads"),
                ({"metric.reporters": "com.example.Reporter"}, "differs settings: metric.reporters")):
            expect_findings(migrate(broker.bootstrap, write(file, base | settings)), "ready", text)
        for settings, text in (
                (plain, "not_checked settings: the JAAS file"),
                ({**tls, **store, "ssl.keystore.location": context.work / "absent"}, "not_checked settings: key stores"),
                ({**tls, **store, **provider, "ssl.keystore.password": "${file:/absent:key}"}, "not_checked settings: ssl.keystore.password")):
            expect_findings(migrate(broker.bootstrap, write(file, base | settings)), "unknown", text)
        expect_findings(migrate(broker.bootstrap, write(file, base | {"node.id": 9})), "unknown", "a node of this cluster")
        _, error = run([storage_tool(), "migrate", "check", "--bootstrap-server", broker.bootstrap, "--config", context.work], code=1)
        expect(error.count("\n") == 1 and "cannot read" in error, f"a directory instead of a file: {error}")


@check("migrate check: a default Kafka with a share group is ready, and millrace starts in its place", **WITH_KAFKA)
def default_kafka(context: Context) -> None:
    file = context.work / "kafka.properties"
    with Kafka(context.work, "kafka") as kafka:
        with Client(kafka) as client:
            client.create("orders", configs=[("flush.ms", "5")])
            client.create(TOPIC)
        share_consumer(kafka)
        for found in migrate(kafka.bootstrap), migrate(kafka.bootstrap, file):
            expect_findings(found, "ready", "flush.ms")
        expect("their files lack" not in findings(found), f"the file of the broker differs from its settings:\n{findings(found)}")
        context.note(f"{len(found['findings'])} remarks")
    successor = Millrace(context.work, "successor")
    successor.port, successor.command = kafka.port, lambda: [str(Millrace.binary), str(file)]
    with successor, Client(successor) as client:
        expect(client.alter(TOPIC_RESOURCE, "orders", "flush.ms", "6") == 0, "millrace lacks Kafka's topic")


@check("migrate check: lists the metadata of Kafka with which millrace does not start", **WITH_KAFKA)
def refused_metadata(context: Context) -> None:
    from confluent_kafka.admin import AclBinding
    file = context.work / "kafka.properties"
    settings = {**TEST_SETTINGS, **AUTHORIZER, "super.users": "User:ANONYMOUS"}
    protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,EXTRA:PLAINTEXT"
    with Kafka(context.work, "kafka", settings) as kafka:
        context.broker = kafka
        admin = confluent.admin(context)
        confluent.wait_for_all(admin.create_acls([AclBinding("TOPIC", "a", "LITERAL", "User:a", "*", "ALL", "ALLOW")]))
        run([storage_tool(), "configs", "--bootstrap-server", kafka.bootstrap, "--alter", "--user", "a", "--add-config", "producer_byte_rate=9"])
        open_file = context.work / "open.properties"
        open_file.write_text("".join(line for line in file.read_text().splitlines(keepends=True) if "authorizer" not in line))
        with_acls = migrate(kafka.bootstrap, open_file)
        expect_findings(with_acls, "refused", "quotas allow shorter bursts: user a")
    expect_same_refusal(with_acls, open_file, "no authorizer")
    with kafka, Client(kafka) as client:
        expect_findings(migrate(kafka.bootstrap, file), "ready")
        expect(client.alter(BROKER_RESOURCE, "1", "listener.security.protocol.map", protocols) == 0, "Kafka refuses the dynamic setting")
        found = confluent.until(lambda: "dynamic configuration" in findings(found := migrate(kafka.bootstrap)) and found, "no refusal")
    expect_same_refusal(found, file, "dynamic configuration")


@check("migrate check: sees the SASL settings of Kafka without its file and its secrets", **WITH_KAFKA)
def described_sasl(context: Context) -> None:
    kafka, port = Kafka(context.work, "kafka"), kafka_node.free_port()
    listeners = f"PLAINTEXT://{kafka.bootstrap},SASL_PLAINTEXT://127.0.0.1:{port}"
    kafka.overrides = {"listeners": f"{listeners},CONTROLLER://127.0.0.1:{kafka.controller_port}", "advertised.listeners": listeners,
                       "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
                       "sasl.enabled.mechanisms": "PLAIN", "delegation.token.secret.key": SECRET,
                       "listener.name.sasl_plaintext.plain.sasl.jaas.config": jaas("PLAIN", user_paula=SECRET)}
    with kafka:
        found = migrate(kafka.bootstrap)
        with Client(kafka) as client:
            name = "listener.name.sasl_plaintext.plain.sasl.jaas.config"
            expect(client.alter(BROKER_RESOURCE, "1", name, jaas("PLAIN", user_peter=SECRET)) == 0, "Kafka refuses the dynamic setting")
        remedy = f"--delete-config {name}"
        confluent.until(lambda: remedy in str(migrate(kafka.bootstrap)), "a hidden dynamic login has no remedy")
    expect_findings(found, "unknown", "broker 1: listener.name.sasl_plaintext.plain.sasl.jaas.config")
