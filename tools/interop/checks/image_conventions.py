"""The container image in place of others: Bitnami's, those of Kafka with ZooKeeper, and the ones that Testcontainers for .NET starts."""

import contextlib
import json
import shutil

from check import Context, check, expect
from client import run
from container import HOST_NAME, Container, Host
from credentials import Authority

from .confluent import QUIET, until
from .image import (
    CLUSTER_ID,
    DATA,
    MAPPED,
    OPTIONS,
    RUNNING,
    advertise,
    consume,
    expect_record,
    expect_refusal,
    files,
    module_variables,
    script,
    settings,
    waiting_for,
)

CONFIG = "/opt/bitnami/kafka/config"
BITNAMI_USER = 1001


def cfg(**values: object) -> dict[str, object]:
    return {f"KAFKA_CFG_{name.upper()}": value for name, value in values.items()}


SINGLE = cfg(node_id=0, process_roles="controller,broker", controller_quorum_voters="0@broker:9093", controller_listener_names="CONTROLLER",
             listeners="PLAINTEXT://:9092,CONTROLLER://:9093", advertised_listeners="PLAINTEXT://localhost:9092",
             listener_security_protocol_map="CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT")


def as_bitnami_user(container: Container) -> Container:
    path = container.bundle / "config.json"
    spec = json.loads(path.read_text())
    spec["process"]["user"] = {"uid": BITNAMI_USER, "gid": 0}
    path.write_text(json.dumps(spec))
    return container


def can_write(port: int, options: dict[str, object]) -> bool:
    """Whether a producer gets an acknowledgement before one of its connections fails."""
    from confluent_kafka import Producer
    results: list[bool] = []
    producer = Producer({"bootstrap.servers": f"localhost:{port}", "broker.address.family": "v4", **QUIET, **options,
                         "error_cb": lambda _: results.append(False)})
    producer.produce("orders", "first", on_delivery=lambda error, _: results.append(error is None))
    until(lambda: producer.poll(0.05) is not None and results, "the producer has no result")
    return results[0]


@check("image: Bitnami's volume, user and scripts", **OPTIONS)
def bitnami_volume(context: Context) -> None:
    host = Host(context)
    host.publish(9092, 9092)
    # Docker fills a new volume with the directory of the image.
    volume = host.volume("volume")
    run(["cp", "--archive", "--no-target-directory", host.image / "bundle/rootfs/bitnami", volume])
    variables, volumes = SINGLE | settings(kraft_cluster_id=CLUSTER_ID), {"/bitnami": volume}
    with Container(host, variables, volumes=volumes, read_only=True) as container:
        expect_record(container, 9092)
        topics = container.execute("/opt/bitnami/kafka/bin/kafka-topics.sh", "--bootstrap-server", "localhost:9092", "--list")
        expect(topics == "orders\n" and not files(container.root / DATA[1:]), f"topics: {topics}")
    expect(f"cluster.id={CLUSTER_ID}" in (volume / "kafka/data/meta.properties").read_text(), "the volume has another cluster id")

    run(["chown", "-R", f"{BITNAMI_USER}:0", volume])
    before = files(volume)
    expect_refusal(Container(host, variables, volumes=volumes), "/bitnami", 'user: "1001:0"')
    expect(files(volume) == before, "a start that was refused has changed the data")
    command = ["sh", "-c", "/opt/bitnami/scripts/kafka/setup.sh && exec /entrypoint.sh /run.sh --override broker.rack=a"]
    with as_bitnami_user(Container(host, SINGLE, command, volumes={"/bitnami/kafka": volume / "kafka"})) as container:
        container.wait_for_line()
        consume(9092)


@check("image: Bitnami's users and certificates", **OPTIONS | {"needs": (*OPTIONS["needs"], "venv")})
def bitnami_security(context: Context) -> None:
    host, authority = Host(context), Authority(context.work / "authority")
    certs, identity = host.volume("certs"), authority.issue("kafka")
    for name, path in {"keystore.key": identity.key, "keystore.pem": identity.certificate, "truststore.pem": authority.certificate}.items():
        shutil.copyfile(path, certs / f"kafka.{name}")
    (certs / "passwords").write_text('first-secret,se"co\\nd\n')
    ports = {"CLIENT": 9092, "OPEN": 9094, "MUTUAL": 9095}
    for port in ports.values():
        host.publish(port, port)
    variables = cfg(listeners=",".join(f"{name}://:{port}" for name, port in ports.items()), inter_broker_listener_name="CLIENT",
                    advertised_listeners=",".join(f"{name}://localhost:{port}" for name, port in ports.items()),
                    listener_security_protocol_map="CLIENT:SASL_SSL,OPEN:SASL_PLAINTEXT,MUTUAL:SSL")
    variables |= settings(tls_type="PEM", client_users="alice,bob", client_passwords_file="/bitnami/kafka/config/certs/passwords")
    with Container(host, variables, volumes={"/bitnami/kafka/config/certs": certs}) as container:
        container.wait_for_line()
        container.execute("kafka-topics.sh", "--bootstrap-server", "localhost:9092", "--command-config", f"{CONFIG}/producer.properties",
                          "--create", "--topic", "orders")
        trust = {"ssl.ca.location": str(authority.certificate)}
        bob = {"security.protocol": "SASL_SSL", "sasl.username": "bob", "sasl.password": 'se"co\\nd', **trust}
        for mechanism in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"):
            expect(can_write(9092, bob | {"sasl.mechanism": mechanism}), f"bob cannot log in with {mechanism}")
        plain = bob | {"sasl.mechanism": "PLAIN", "security.protocol": "SASL_PLAINTEXT"}
        expect(can_write(9094, plain), "bob cannot log in without TLS")
        expect(not can_write(9094, plain | {"sasl.username": "user", "sasl.password": "bitnami"}), "Bitnami's default user exists")
        tls = {"security.protocol": "SSL", **trust}
        expect(can_write(9095, tls | {"ssl.key.location": str(identity.key), "ssl.certificate.location": str(identity.certificate)}),
               "a client with a certificate is refused")
        expect(not can_write(9095, tls), "a client without a certificate can write")
        container.wait_until(lambda: "the client has sent no certificate" in container.output("stderr"), "the cause of the refusal")
        expect("first-secret" not in container.output("stderr"), "the log has a password")


@check("image: Bitnami's variables for a cluster with passwords", **OPTIONS)
def bitnami_cluster(context: Context) -> None:
    host, names = Host(context), [f"kafka-{n}" for n in range(3)]
    host.add_names(*names)
    common = cfg(process_roles="controller,broker", controller_listener_names="CONTROLLER", inter_broker_listener_name="INTERNAL",
                 listeners="CLIENT://:9092,CONTROLLER://:9093,INTERNAL://:9094", advertised_listeners="CLIENT://:9092,INTERNAL://:9094",
                 listener_security_protocol_map="CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT",
                 sasl_mechanism_controller_protocol="PLAIN", sasl_mechanism_inter_broker_protocol="SCRAM-SHA-256")
    # The third node joins the quorum of the others.
    common |= settings(initial_controllers=",".join(f"{n}@kafka-{n}:9093:{CLUSTER_ID[:-2]}{n}w" for n in range(2)), cluster_id=CLUSTER_ID,
                       client_users="alice", client_passwords="a", inter_broker_password="b", controller_password="c")
    expect_refusal(Container(host, common | cfg(node_id=0)), "CLIENT and INTERNAL and CONTROLLER", "ALLOW_PLAINTEXT_NON_LOOPBACK=true")
    common["ALLOW_PLAINTEXT_LISTENER"] = "yes"
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(Container(host, common | cfg(node_id=n), host_name=name)) for n, name in enumerate(names)]
        for node in nodes:
            node.wait_for_line()
        server = f"--bootstrap-server localhost:9092 --command-config {CONFIG}/consumer.properties"
        until(lambda: nodes[2].execute("sh", "-c", f"kafka-broker-api-versions.sh {server}", code=None).count("(id: ") == 3,
              "the cluster does not have three brokers")
        out = nodes[2].execute("sh", "-c", f"kafka-topics.sh {server} --create --topic orders --replication-factor 3 "
                               f"--config min.insync.replicas=3 && echo first | kafka-console-producer.sh {server} --topic orders && "
                               f"kafka-console-consumer.sh {server} --topic orders --partition 0 --offset 0 --max-messages 1 && "
                               f"kafka-cluster.sh cluster-id {server}")
        expect("first\n" in out and CLUSTER_ID in out, out)


@check("image: set-ups with ZooKeeper", **OPTIONS)
def zookeeper(context: Context) -> None:
    host = Host(context)
    host.publish(MAPPED, 9092)
    variables = settings(zookeeper_connect="zookeeper:2181", advertised_host_name="localhost", advertised_port=MAPPED, broker_id=1,
                         metric_reporters="io.confluent.metrics.reporter.ConfluentMetricsReporter", confluent_support_metrics_enable="false")
    volume = host.volume("kafka")
    with Container(host, variables, ["start-kafka.sh"], volumes={"/kafka": volume}) as container:
        expect_record(container, MAPPED)
    expect((volume / "kafka-logs/orders-0").is_dir(), "the data are not in the volume")
    expect_refusal(Container(host, variables | settings(broker_id=2)), "broker.id is 2", "remove zookeeper.connect")

    old = host.volume("old")
    (old / "meta.properties").write_text(f"version=0\nbroker.id=1\ncluster.id={CLUSTER_ID}\n")
    shutil.copytree(volume / "kafka-logs/orders-0", old / "orders-0")
    before = files(old)
    expect_refusal(Container(host, variables, volumes={DATA: old}), DATA, "migrate the cluster to KRaft")
    expect(files(old) == before, "a start that was refused has changed the data")


@check("image: Testcontainers for .NET, and a script that extends Confluent's", **OPTIONS)
def dotnet(context: Context) -> None:
    host, path = Host(context), "/testcontainers.sh"
    host.publish(MAPPED, 9092)
    with_kraft = module_variables(9092, 9093)
    with_kraft["KAFKA_LISTENERS"] = with_kraft["KAFKA_LISTENERS"].replace("0.0.0.0", "")
    # Without roles, the module still has the listener and the voter of the controller.
    with_zookeeper = with_kraft | settings(zookeeper_connect="localhost:2181")
    del with_zookeeper["KAFKA_PROCESS_ROLES"], with_zookeeper["KAFKA_CONTROLLER_LISTENER_NAMES"]
    ensure, other_id = "/etc/confluent/docker/ensure", "MkU3OEVBNTcwNTJENDM2Qg"
    formatting = f"echo 'kafka-storage format --ignore-formatted -t {other_id} -c /etc/kafka/kafka.properties' >> {ensure}"
    for variables, vendor, steps, line, cluster_id in [
        (with_kraft, "kafka", [], RUNNING, CLUSTER_ID),
        (with_zookeeper, "confluent", [f"echo '' > {ensure}", "zookeeper-server-start zookeeper.properties &"], "[KafkaServer id=1] started",
         CLUSTER_ID),
        (with_kraft, "confluent", [formatting], RUNNING, other_id),
    ]:
        with Container(host, variables, waiting_for(path, "", "/bin/sh")) as container:
            container.copy_in(path, script(*steps, advertise(f"{HOST_NAME}:9093,"), f"exec /etc/{vendor}/docker/run"), 0o755)
            expect_record(container, MAPPED, line)
            expect(cluster_id in container.execute("cat", f"{DATA}/meta.properties"), f"the cluster id is not {cluster_id}")
