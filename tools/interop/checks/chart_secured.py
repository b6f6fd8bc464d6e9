"""The Helm chart on Kubernetes: a cluster with all means of security, and the rotation of its credentials."""

import base64
import json
import re
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import provision
from check import Context, expect
from client import run
from control_plane import ControlPlane, Object
from credentials import NEW_KEY, Authority, Identity
from helm_release import CHART, NAME
from kubernetes import ZONE
from load_balancers import assign_address
from running_release import CONTROLLERS, RunningRelease

from . import confluent
from .applications import Numbers, expect_numbers
from .manual import blocks_of
from .on_kubernetes import NO_PAUSE, on_kubernetes, restart

# A name and a password that a shell, a template or a list of settings would misread.
ODD_USER, ODD_PASSWORD = "o'neil \"$(id)\" `id` {{ x }} $HOME\\", "p,a]s's\"$(id) w=ord"


def define_custom_resources(plane: ControlPlane) -> None:
    for kind in ("certificates", "issuers", "servicemonitors", "podmonitors", "prometheusrules"):
        [file] = provision.CUSTOM_RESOURCES.glob(f"*_{kind}.yaml")
        plane.send("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", file.read_text())


def issue_certificates(release: RunningRelease, authority: Authority) -> str:
    """Imitates cert-manager. Returns the brokers' certificate."""
    def wanted() -> list[dict]:
        status, text = release.plane.request(f"/apis/cert-manager.io/v1/namespaces/{release.namespace}/certificates")
        return [it["spec"] for it in json.loads(text)["items"] if not it["spec"].get("isCA")] if status == 200 else []

    release.until(lambda: len(wanted()) == 2, "the chart requests no certificates")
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


@on_kubernetes("chart: the manual's secured cluster has its certificates, users, ACLs and monitors, and rotates its credentials",
               needs=("custom-resources",))
def secured_cluster(context: Context, release: RunningRelease) -> None:
    from confluent_kafka import Consumer, TopicPartition
    manual = (provision.ROOT / "docs/reference/chart.md").read_text().split("## A secured cluster")[1]
    plane, authority, file = release.plane, Authority(context.work / "authority"), context.work / "secure.yaml"
    define_custom_resources(plane)
    release.add_volumes(0, 1, 2, *CONTROLLERS)
    file.write_text(re.findall(r"```yaml\n(.*?)```", manual, re.DOTALL)[0])
    release.set_secret("admin", {"password": "admin-secret"})
    release.set_secret("alice", {"password": "alice-secret"})
    release.set_secret("metrics", {"username": "prometheus", "password": "metrics-secret"})
    release.set_secret("odd", {"key": ODD_PASSWORD})
    addresses = [(f"10.9.0.{220 + index}", 9094) for index in range(3)]
    hosts = ",".join(host for host, _ in addresses)
    flags = (f"--values={file}", NO_PAUSE, f"--set=externalAccess.domain=,externalAccess.addresses={{{hosts}}}")
    release.until(lambda: plane.request("/apis/monitoring.coreos.com/v1/prometheusrules")[0] == 200, "the resources are not defined")
    # Helm waits for the Job, which needs the certificates.
    with ThreadPoolExecutor() as pool:
        issued = pool.submit(issue_certificates, release, authority)
        release.apply(*flags)
        issued.result()
    for index, (host, _) in enumerate(addresses):
        assign_address(plane, release.namespace, f"{NAME}-{index}-external", host)
    release.wait_until_ready()
    release.expect_racks(ZONE, ZONE, ZONE)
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
    expect("neil" in release.log("provisioning-*"), "the log of the Job is missing")
    visible = json.dumps([plane.objects(release.namespace, "configmaps"), list(release.pods.values()), release.log("*")])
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
    numbers = Numbers(context, "numbers", 3)
    rotate(release, successor)
    expect_numbers(context, numbers)
    expect_monitors(release)
    release.apply(*flags, restart(1), "--set=metrics.serviceMonitor.enabled=false,metrics.podMonitor.enabled=true")


def rotate(release: RunningRelease, successor: Authority) -> None:
    """Replaces the password and the authority as the manual says, while a broker and a controller are down."""
    down, running = (2, "controller-2"), (0, 1, "controller-0", "controller-1")

    def wait_for_files(pattern: str, text: str) -> None:
        for pod in running:
            release.until(lambda pod=pod: release.execute("sh", "-c", f"cat /etc/kafka/{pattern} || true", pod=pod) == text,
                          f"{pattern} is not updated in {pod}")

    def reloads() -> list[int]:
        return [release.log(pod).count("reloaded the TLS certificates") for pod in running]

    release.take_down(*down)
    release.set_secret("admin", {"password": "new-secret", "previous": "admin-secret"})
    wait_for_files("secrets/p*", "new-secretadmin-secret")
    release.execute("bash", "-ec", blocks_of("reference/chart", "Rotation")[0])
    release.set_secret("admin", {"password": "new-secret"})
    before = reloads()
    issue_certificates(release, successor)
    release.until(lambda: all(new > old for new, old in zip(reloads(), before, strict=True)), "the new certificates are not loaded")
    release.set_secret("trust", {"ca.crt": successor.certificate.read_text()})
    wait_for_files("tls/ca.crt", successor.certificate.read_text())
    release.bring_back(*down)
    release.wait_until_ready()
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


def expect_monitors(release: RunningRelease) -> None:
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
        pod, [endpoint] = f"{name}-0".removeprefix(f"{NAME}-"), monitor["spec"]["endpoints"]
        expect(release.get(pod, "/metrics")[0] == 401, f"the metrics of {name} need no login")
        release.until(lambda pod=pod, endpoint=endpoint: " 200 " in scrape(release, pod, endpoint), f"{name} is not scraped")


def scrape(release: RunningRelease, pod: str, endpoint: Object) -> str:
    """Connects as Prometheus would for the endpoint of a monitor. Returns the status line."""
    def secret(selector: Object) -> bytes:
        return base64.b64decode(release.plane.objects(release.namespace, "secrets")[selector["name"]]["data"][selector["key"]])

    tls, login = endpoint["tlsConfig"], base64.b64encode(b":".join(secret(endpoint["basicAuth"][key]) for key in ("username", "password")))
    trust = ssl.create_default_context(cadata=secret(tls["ca"]["secret"]).decode())
    with trust.wrap_socket(socket.create_connection((release.address(pod), 9644), 60), server_hostname=tls["serverName"]) as connection:
        connection.sendall(b"GET /metrics HTTP/1.1\r\nHost: pod\r\nAuthorization: Basic " + login + b"\r\n\r\n")
        return connection.makefile().readline()


def expect_renewal(release: RunningRelease, authority: Authority, address: tuple[str, int]) -> None:
    def served() -> bytes | None:
        with ssl.create_default_context(cafile=authority.certificate).wrap_socket(socket.create_connection(address),
                                                                                  server_hostname=address[0]) as connection:
            return connection.getpeercert(binary_form=True)

    process, before = release.process(0), served()
    renewed = ssl.PEM_cert_to_DER_cert(issue_certificates(release, authority))
    expect(before != renewed, "the certificate has not changed")
    release.until(lambda: served() == renewed, "the broker does not use its new certificate")
    expect(release.process(0) == process, "the broker has restarted")
