"""The Helm chart with three brokers and three controllers: rolling updates, and a cluster with all means of security."""

import base64
import contextlib
import json
import re
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator

import provision
from check import Context, check, expect
from client import run
from control_plane import ControlPlane
from credentials import NEW_KEY, Authority, Identity
from helm_release import CHART, CLUSTER, KAFKA, NAME, Release, expect_records
from kubelet import Kubelet
from load_balancers import expose
from pods import Pod, sandbox

from . import confluent
from .applications import Numbers, expect_numbers
from .chart import NEEDS, OPTIONS
from .manual import blocks_of
from .secured import jaas

# Without a pause between pods, only the probes and the hooks protect the replicas.
NO_PAUSE = "--set=broker.minReadySeconds=0,controller.minReadySeconds=0"
# A name and a password that a shell, a template or a list of settings would misread.
ODD_USER, ODD_PASSWORD = "o'neil \"$(id)\" `id` {{ x }} $HOME\\", "p,a]s's\"$(id) w=ord"


def restart(number: int) -> str:
    return f"--set-string=broker.podAnnotations.restart={number},controller.podAnnotations.restart={number}"


@contextlib.contextmanager
def load(release: Release, records: list[str]) -> Iterator[None]:
    """Sends records all the time, and appends them to `records`. The producer must not report a failure."""
    producer = subprocess.Popen([*sandbox(release.kubelet.hosts), "kcat", "-b", release.bootstrap, "-t", "orders", "-P", "-E", "-X",
                                 "enable.idempotence=true", "-X", "sticky.partitioning.linger.ms=0"],
                                stdin=subprocess.PIPE, stderr=(release.plane.work / "producer.log").open("w"), text=True)
    ended = threading.Event()

    def send() -> None:
        assert producer.stdin
        with producer.stdin as pipe:
            while not ended.wait(0.005):
                records.append(f"{len(records):0200}")
                print(records[-1], file=pipe, flush=True)

    threading.Thread(target=send, daemon=True).start()
    try:
        yield
    finally:
        ended.set()
    expect(producer.wait(120) == 0, f"the producer has failed:\n{(release.plane.work / 'producer.log').read_text()[-1500:]}")


def guard(release: Release, stopped: list[str]) -> None:
    """Expects that a pod gets SIGTERM only while the others of its role can do without it, and appends its name to `stopped`."""
    def before_stop(pod: Pod) -> None:
        stopped.append(pod.name)
        index = int(pod.name[-1])
        if pod.container["name"] == "broker":
            [topic] = json.loads(release.kcat("-L", "-J", "-m", "60"))["topics"]
            others = [len([it for it in partition["isrs"] if it["id"] != index]) for partition in topic["partitions"]]
            expect(set(others) == {2}, f"{pod.name} stops, but its partitions have {others} other in-sync replicas")
        else:
            running = [release.pod(f"controller-{other}").is_running() for other in range(3)]
            expect(all(running), f"{pod.name} stops, but these controllers run: {running}")

    release.kubelet.before_stop = before_stop


@check("chart: a rolling update under load waits for replicas and voters", needs=NEEDS, seconds=900, long=True, **OPTIONS)
def rolling_update(context: Context) -> None:
    settings = {"num.partitions": 6, "replica.lag.time.max.ms": 8000, "replica.socket.timeout.ms": 8000}
    flags = (CLUSTER, NO_PAUSE, f"--set-json=broker.settings={json.dumps(settings)}")
    with ControlPlane(context.work) as plane, Kubelet(plane, context.target.binary) as kubelet:
        release = Release(kubelet, "cluster")
        start_brokers_first(release, *flags)
        records, stopped = ["first"], list[str]()
        release.kcat("-P", stdin="first\n")
        guard(release, stopped)
        with load(release, records):
            expect_lagging_broker_is_not_ready(release)
            release.apply(*flags, restart(1))
            release.wait_until_ready()
            expect(len(stopped) == 6, f"these pods have restarted: {stopped}")

            # A StatefulSet begins with its last pod, whatever has happened to the first.
            failed, last = [release.pod(0), release.pod("controller-0")], [release.pod(2), release.pod("controller-2")]
            kubelet.held.update(pod.name for pod in failed)
            kubelet.until(lambda: not any(pod.is_running() for pod in failed), "the pods still run")
            kubelet.until(lambda: '{"id":0}]' not in re.sub(r'"replicas":.*?]', "", release.kcat("-L", "-J", "-m", "60")), "0 is in sync")
            release.apply(*flags, restart(2))
            kubelet.until(lambda: all(pod.hook for pod in last), "the update does not begin")
            time.sleep(10)
            expect(len(stopped) == 6, f"these pods have stopped although others are down: {stopped[6:]}")
            kubelet.held.clear()
            release.wait_until_ready()
        expect(len(stopped) == 12, f"these pods have restarted: {stopped}")
        expect_records(release.kcat("-C", "-e"), records)
        context.note(f"{len(records)} records during {len(stopped)} restarts")


@check("chart: an update spares the last in-sync replica, and ends after repairs and a change of protocol", needs=NEEDS, seconds=900,
       long=True, **OPTIONS)
def repairs(context: Context) -> None:
    flags = ("--set=broker.replicas=2,controller.replicas=1,broker.restartWaitSeconds=20", NO_PAUSE)
    with ControlPlane(context.work) as plane, Kubelet(plane, context.target.binary) as kubelet:
        release = Release(kubelet, "repairs")
        release.apply(*flags)
        release.wait_until_ready()
        release.kcat("-P", stdin="first\n")
        failed, last = release.pod(0), release.pod(1)
        kubelet.held.add(failed.name)
        kubelet.until(lambda: not failed.is_running(), "the pod still runs")
        release.apply(*flags, "--set=broker.podAnnotations.repair=yes")
        kubelet.until(lambda: last.hook, "the update does not begin")
        time.sleep(35)
        expect(last.is_running() and not kubelet.failures, "the last in-sync replica has stopped after restartWaitSeconds")
        # The update would come to the broken pod last.
        plane.send(failed.path, method="DELETE")
        kubelet.until(lambda: release.pod(0) is not failed, "the pod is not replaced")
        expect("repair" in release.pod(0).object["metadata"]["annotations"], "the deleted pod has returned with the old template")
        kubelet.held.clear()
        release.wait_until_ready()

        # The running pods have their hooks, and the first attempt has a mistake.
        def change_protocol(password: str) -> None:
            settings = {"sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.inter.broker.protocol": "PLAIN",
                        "listener.name.sasl_plaintext.plain.sasl.jaas.config": jaas("PLAIN", username="a", password=password, user_a="right")}
            release.apply(*flags, values={"broker": {"securityProtocol": "SASL_PLAINTEXT", "settings": settings}})

        last = release.pod(1)
        kubelet.before_stop = lambda pod: kubelet.held.add(pod.name) if pod is last else None
        change_protocol("wrong")
        kubelet.until(lambda: release.pod(1) is not last, "the update does not begin")
        last = release.pod(1)
        change_protocol("right")
        kubelet.until(lambda: release.pod(1) is not last, "the correction does not begin")
        kubelet.held.clear()
        release.wait_until_ready()
        change_protocol("right")
        expect("WARNING" not in release.notes, f"the protection does not return:\n{release.notes}")
        release.wait_until_ready()
        login = ("security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "sasl.username=a", "sasl.password=right")
        expect_records(release.kcat("-C", "-e", *(f"-X{setting}" for setting in login)), ["first"])


def start_brokers_first(release: Release, *flags: str) -> None:
    """Pods start in any order, so brokers have to wait until the names of the controllers exist."""
    kubelet = release.kubelet
    kubelet.held.update(f"{NAME}-controller-{index}" for index in range(3))
    release.apply(*flags)
    for pod in map(release.pod, range(3)):
        kubelet.until(lambda pod=pod: "waiting for the controllers" in pod.log.read_text(), "the brokers do not wait")
        expect(pod.passes("livenessProbe") and not pod.passes("readinessProbe"), pod.failure("it must be live, but not ready"))
    kubelet.held.clear()
    release.wait_until_ready()


def expect_lagging_broker_is_not_ready(release: Release) -> None:
    pod = release.pod(2)
    release.plane.network.cut(pod.address, release.pod(0).address)
    release.kubelet.until(lambda: "not in sync" in pod.get(9644, "/readyz?replicas=in-sync")[1], "a lagging broker is ready")
    expect(pod.get(9644, "/readyz")[0] == 200 and not pod.passes("readinessProbe"), "only the chart's probe must fail")
    release.plane.network.mend()
    release.kubelet.until(lambda: all(release.pod(index).passes("readinessProbe") for index in range(3)), "the broker stays behind")


@check("chart: brokers and Kafka's controllers restart in turn, and millrace replaces these", needs=(*NEEDS, "jars"), seconds=900,
       long=True, **OPTIONS)
def cluster_with_kafka(context: Context) -> None:
    with ControlPlane(context.work) as plane, Kubelet(plane, context.target.binary) as kubelet:
        release = Release(kubelet, "cluster")
        start_brokers_first(release, CLUSTER, NO_PAUSE, KAFKA)
        records = ["first"]
        release.kcat("-P", stdin="first\n")
        with load(release, records):
            for flags in ([restart(1)], [restart(1), "--set=controller.kind=millrace"], [restart(1)]):
                release.apply(CLUSTER, NO_PAUSE, *flags)
                release.wait_until_ready()
        expect("httpGet" in release.pod("controller-0").container["readinessProbe"], "the new controllers do not wait for each other")
        expect_records(release.kcat("-C", "-e"), records)


def define_custom_resources(plane: ControlPlane) -> None:
    for kind in ("certificates", "issuers", "servicemonitors", "podmonitors", "prometheusrules"):
        [file] = provision.CUSTOM_RESOURCES.glob(f"*_{kind}.yaml")
        plane.send("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", file.read_text())


def issue_certificates(release: Release, authority: Authority) -> str:
    """Stands for cert-manager. Returns the brokers' certificate."""
    def wanted() -> list[dict]:
        status, text = release.plane.request(f"/apis/cert-manager.io/v1/namespaces/{release.namespace}/certificates")
        return [it["spec"] for it in json.loads(text)["items"] if not it["spec"].get("isCA")] if status == 200 else []

    release.kubelet.until(lambda: len(wanted()) == 2, "the chart requests no certificates")
    for spec in wanted():
        identity = Identity(authority.key.parent, spec["commonName"])
        names = [*(f"DNS:{name}" for name in spec["dnsNames"]), *(f"IP:{address}" for address in spec.get("ipAddresses", []))]
        usages = [usage.replace(" auth", "Auth") for usage in spec["usages"] if usage.endswith(" auth")]
        run(["openssl", "req", "-x509", *NEW_KEY, "-subj", f"/CN={spec['commonName']}", "-CA", authority.certificate, "-CAkey", authority.key,
             "-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={','.join(names)}",
             "-addext", f"extendedKeyUsage={','.join(usages)}", "-keyout", identity.key, "-out", identity.certificate])
        expect(spec["additionalOutputFormats"] == [{"type": "CombinedPEM"}], f"there would be no tls-combined.pem: {spec}")
        release.set_secret(spec["secretName"], {"tls-combined.pem": f"{identity.key.read_text()}\n{identity.certificate.read_text()}",
                                                "tls.key": identity.key.read_text(), "tls.crt": identity.certificate.read_text(),
                                                "ca.crt": authority.certificate.read_text()})
    return Identity(authority.key.parent, NAME).certificate.read_text()


@check("chart: the manual's secured cluster has its certificates, users, ACLs and monitors, and rotates its credentials", needs=(*NEEDS, "custom-resources", "venv"),
       seconds=900, long=True, **OPTIONS)
def secured_cluster(context: Context) -> None:
    from confluent_kafka import Consumer, TopicPartition
    manual = (provision.ROOT / "docs/reference/chart.md").read_text().split("## A secured cluster")[1]
    with ControlPlane(context.work) as plane, Kubelet(plane, context.target.binary) as kubelet:
        define_custom_resources(plane)
        release, authority, file = Release(kubelet, "secure"), Authority(context.work / "authority"), context.work / "secure.yaml"
        file.write_text(re.findall(r"```yaml\n(.*?)```", manual, re.DOTALL)[0])
        release.set_secret("admin", {"password": "admin-secret"})
        release.set_secret("alice", {"password": "alice-secret"})
        release.set_secret("metrics", {"username": "prometheus", "password": "metrics-secret"})
        release.set_secret("odd", {"key": ODD_PASSWORD})
        hosts = ",".join(f"10.9.0.{220 + index}" for index in range(3))
        flags = (f"--values={file}", NO_PAUSE, f"--set=externalAccess.domain=,externalAccess.addresses={{{hosts}}}")
        kubelet.until(lambda: plane.request("/apis/monitoring.coreos.com/v1/prometheusrules")[0] == 200, "the resources are not defined")
        kubelet.spawn(lambda: issue_certificates(release, authority) and None)
        release.apply(*flags)
        addresses = expose(kubelet, release.namespace)
        expect_monitors(release)

        # kcat's librdkafka is older than 2.6.1, whose SCRAM nonce Kafka 4 refuses too.
        def login(user: str, password: str) -> dict[str, str]:
            return {"bootstrap.servers": "{}:{}".format(*addresses[0]), "security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512",
                    "sasl.username": user, "sasl.password": password, "ssl.ca.location": str(authority.certificate)}

        expect(produce(login("alice", "alice-secret"), addresses) == [None], "alice cannot write")
        odd = {"users": [{"name": ODD_USER, "passwordSecret": {"name": "odd", "key": "key"}}],
               "acls": [{"principal": f"User:{ODD_USER}", "operations": ["Read"], "resource": {"type": "topic", "name": "ord", "patternType": "prefixed"}},
                        {"principal": f"User:{ODD_USER}", "operations": ["Read"], "resource": {"type": "group", "name": "unused"}},
                        {"principal": "User:alice", "type": "deny", "operations": ["Alter"], "resource": {"type": "cluster"}}]}
        release.apply(*flags, *(f"--set-json=provisioning.{key}={json.dumps(it)}" for key, it in odd.items()))
        reader = Consumer({**login(ODD_USER, ODD_PASSWORD), "group.id": "unused", "enable.auto.commit": False, **confluent.QUIET})
        reader.assign([TopicPartition("orders", 0, 0)])
        confluent.read(reader, 1, 90)
        reader.close()
        expect("authorization failed" in str(produce(login(ODD_USER, ODD_PASSWORD), addresses)), "a user may write without an ACL")
        visible = json.dumps([plane.objects("secure", "configmaps"), plane.objects("secure", "pods"), release.job_log()])
        expect("w=ord" not in visible and "alice-secret" not in visible, "a password has left its Secret")
        expect_renewal(release, authority, addresses[0])
        successor, both = Authority(context.work / "successor"), context.work / "both.pem"
        both.write_text(authority.certificate.read_text() + successor.certificate.read_text())
        release.set_secret("trust", {"ca.crt": both.read_text()})
        flags = (*flags, "--set=tls.certManager.trustSecret=trust")
        # The hooks of the pods have to log in, and the Job finds everything in place.
        release.apply(*flags, restart(1))
        release.wait_until_ready()
        expect(produce(login("alice", "alice-secret"), addresses) == [None], "alice cannot write after the update")
        release.tool("acls", "--add", "--allow-principal=User:alice", "--operation=All", "--topic=numbers", "--group=numbers-verify")
        confluent.QUIET.update(login("alice", "alice-secret") | {"ssl.ca.location": str(both)})
        context.broker = release
        numbers = Numbers(context, "numbers", 3)
        rotate(release, successor)
        expect_numbers(context, numbers)
        expect_monitors(release)
        release.apply(*flags, restart(1), "--set=metrics.serviceMonitor.enabled=false,metrics.podMonitor.enabled=true")


def rotate(release: Release, successor: Authority) -> None:
    """Replaces the password and the authority as the manual says, while a broker and a controller are down."""
    kubelet, down = release.kubelet, [release.pod(2), release.pod("controller-2")]
    running = [release.pod(name) for name in (0, 1, "controller-0", "controller-1")]

    def update_volumes() -> None:
        for pod in running:
            pod.update_volumes()

    def reloads() -> list[int]:
        return [pod.log.read_text().count("reloaded the TLS certificates") for pod in running]

    kubelet.held.update(pod.name for pod in down)
    kubelet.until(lambda: not any(pod.is_running() for pod in down), "the pods still run")
    release.set_secret("admin", {"password": "new-secret", "previous": "admin-secret"})
    update_volumes()
    # The names of these pods have no search domain.
    script = blocks_of("reference/chart", "Rotation")[0].replace(f"{NAME}:9092", release.bootstrap)
    expect(running[0].launch(running[0].container, ["bash", "-ec", script]).wait() == 0, running[0].failure("the password is not changed"))
    before = reloads()
    issue_certificates(release, successor)
    update_volumes()
    kubelet.until(lambda: all(new > old for new, old in zip(reloads(), before, strict=True)), "the new certificates are not loaded")
    release.set_secret("trust", {"ca.crt": successor.certificate.read_text()})
    update_volumes()
    kubelet.held.clear()
    kubelet.until(lambda: all(pod.passes("readinessProbe") for pod in down), "the pods do not return")
    release.tool("health", "--restart=0", "--wait=200")


def produce(login: dict[str, str], addresses: list[tuple[str, int]]) -> list[object]:
    """Sends a record from outside Kubernetes. Returns its error, which is `None` after a success."""
    from confluent_kafka import Producer
    producer, errors = Producer({**login, **confluent.QUIET}), list[object]()
    found = sorted((broker.host, broker.port) for broker in producer.list_topics(timeout=60).brokers.values())
    expect(found == addresses, f"the brokers advertise {found} instead of {addresses}")
    producer.produce("orders", b"record", partition=0, callback=lambda error, _: errors.append(error))
    producer.flush(90)
    return errors


def expect_monitors(release: Release) -> None:
    group = "apis/monitoring.coreos.com/v1"
    [rule] = release.plane.objects(release.namespace, "prometheusrules", group).values()
    alerts = [it["alert"] for it in rule["spec"]["groups"][0]["rules"]]
    expect(alerts == re.findall(r"- alert: (\w+)", (CHART / "files/alerts.yml").read_text()), f"the PrometheusRule has {alerts}")
    services = release.plane.objects(release.namespace, "services").values()
    ports = [(service["metadata"]["name"], port["port"])
             for monitor in release.plane.objects(release.namespace, "servicemonitors", group).values()
             for service in services if monitor["spec"]["selector"]["matchLabels"].items() <= service["metadata"]["labels"].items()
             for port in service["spec"]["ports"] if port["name"] == monitor["spec"]["endpoints"][0]["port"]]
    expect(ports == [(NAME, 9644), (f"{NAME}-controller", 9644)], f"Prometheus would read {ports}")
    for name, monitor in release.plane.objects(release.namespace, "servicemonitors", group).items():
        pod = release.kubelet.pods[release.namespace, f"{name}-0"]
        expect(pod.get(9644, "/metrics")[0] == 401, f"the metrics of {pod.name} need no login")
        release.kubelet.until(lambda pod=pod, monitor=monitor: " 200 " in scrape(pod, *monitor["spec"]["endpoints"]), f"{name} is not scraped")


def scrape(pod: Pod, endpoint: dict) -> str:
    """Connects as Prometheus would for the endpoint of a monitor. Returns the status line."""
    def secret(selector: dict) -> bytes:
        return pod.files({"secret": selector})[selector["key"]]

    tls, login = endpoint["tlsConfig"], base64.b64encode(b":".join(secret(endpoint["basicAuth"][key]) for key in ("username", "password")))
    trust = ssl.create_default_context(cadata=secret(tls["ca"]["secret"]).decode())
    with trust.wrap_socket(socket.create_connection((pod.address, 9644), 60), server_hostname=tls["serverName"]) as connection:
        connection.sendall(b"GET /metrics HTTP/1.1\r\nHost: pod\r\nAuthorization: Basic " + login + b"\r\n\r\n")
        return connection.makefile().readline()


def expect_renewal(release: Release, authority: Authority, address: tuple[str, int]) -> None:
    def served() -> bytes | None:
        with ssl.create_default_context(cafile=authority.certificate).wrap_socket(socket.create_connection(address),
                                                                                  server_hostname=address[0]) as connection:
            return connection.getpeercert(binary_form=True)

    pod, renewed = release.pod(0), ssl.PEM_cert_to_DER_cert(issue_certificates(release, authority))
    expect(served() != renewed, "the certificate has not changed")
    pod.update_volumes()
    release.kubelet.until(lambda: served() == renewed, "the broker does not use its new certificate")
    expect(pod.is_running(), "the broker has restarted")
