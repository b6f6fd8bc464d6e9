"""The Helm chart: a real API server of Kubernetes accepts what it renders, and its pods serve clients."""

import json
import re
import shutil

import provision
from check import FRESH, Context, check, expect
from client import run
from control_plane import ControlPlane, helm
from pods import Kubelet, Pod

from .confluent import until

CHART = provision.ROOT / "tools" / "dist" / "chart"
IMAGE = "--set=broker.image.repository=millrace"
CLUSTER = "--set=broker.replicas=3,controller.replicas=3"
KAFKA = "--set=controller.kind=kafka"
NEEDS = ("helm", "kubernetes", "network", "kcat")
OPTIONS = {"stage": FRESH, "targets": ("millrace",)}
ROLE_OPTIONS = {
    "storage": {"className": "fast"}, "seccompProfile": {"type": "Localhost", "localhostProfile": "io-uring.json"},
    "securityProtocol": "SASL_SSL", "secrets": ["tls", "users"],
    "updateStrategy": "OnDelete", "podAnnotations": {"team": "data"}, "nodeSelector": {"disk": "nvme"},
    "tolerations": [{"key": "dedicated", "operator": "Exists"}],
    "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app.kubernetes.io/name": "millrace"}}}]}},
}
ALL_OPTIONS = {"broker": {**ROLE_OPTIONS, "walStorage": {"size": "4Gi"}}, "controller": ROLE_OPTIONS,
               "imagePullSecrets": [{"name": "registry"}],
               "networkPolicy": {"clients": [], "metrics": [{"namespaceSelector": {"matchLabels": {"team": "monitoring"}}}]}}
# Each flag, and what its error must say.
BAD_VALUES = {
    "--set=broker.image.repository=": "set broker.image.repository",
    "--set=broker.replica=3": "'replica' not allowed",
    "--set=broker.replicas=0": "/broker/replicas",
    "--set=broker.replicas=3": "several brokers need controllers",
    "--set=controller.replicas=2": "must be one of 0, 1, 3, 5",
    "--set=controller.kind=zookeeper": "/controller/kind",
    "--set=controller.clusterId=mine": "/controller/clusterId",
    "--set=broker.storage.size=20GB": "/broker/storage/size",
    "--set=broker.resources.limits.memory=1GB": "/broker/resources/limits/memory",
    "--set=broker.seccompProfile.type=Unconfined": "must be one of 'RuntimeDefault', 'Localhost'",
    "--set=broker.seccompProfile.type=Localhost": "missing property 'localhostProfile'",
    "--set=broker.settings.num.partitions=3": "/broker/settings/num",
    '--set-json=broker.settings={"log.dirs": "/data"}': "broker.settings cannot contain log.dirs",
    '--set-json=broker.settings={"broker.rack": "a\\nnode.id=7"}': "/broker/settings/broker.rack",
    '--set-json=broker.settings={"log.retention.ms": 9223372036854775807}': "put the value of log.retention.ms in quotes",
    "--set=broker.securityProtocol=TLS": "/broker/securityProtocol",
    "--set=controller.securityProtocol=SSL": "controller.securityProtocol needs controllers",
    '--set-json=broker.settings={"millrace.admin.tls": "${dir:/a:b}"}': "the probes depend on it",
    "--set=metrics.enabled=false,metrics.podMonitor.enabled=true": "needs metrics.enabled",
}


@check("chart: bad values are refused, and good ones reach server.properties", needs=("helm",), **OPTIONS)
def values(context):
    helm(context.work, "lint", "--strict", CHART, IMAGE, CLUSTER, "--set=metrics.podMonitor.enabled=true")
    for flag, wanted in BAD_VALUES.items():
        _, error = helm(context.work, "template", "demo", CHART, *([] if "image" in flag else [IMAGE]), flag, code=1)
        expect(wanted in error, f"{flag}: {error}")
    _, error = helm(context.work, "template", "demo.1", CHART, IMAGE, code=1)
    expect("choose another release name" in error, error)

    settings = {"log.retention.bytes": 10 << 30, "auto.create.topics.enable": False, "millrace.shards": 3, "broker.rack": "a\\b"}
    text, _ = helm(context.work, "template", "demo", CHART, IMAGE, f"--set-json=broker.settings={json.dumps(settings)}")
    wanted = {"log.retention.bytes=10737418240", "auto.create.topics.enable=false", "millrace.shards=3", "broker.rack=a\\\\b"}
    expect(wanted <= set(text.split()), f"missing settings: {wanted - set(text.split())}")
    text, _ = helm(context.work, "template", "demo", CHART, IMAGE, CLUSTER, "--set=broker.securityProtocol=SASL_SSL,broker.secrets={users}",
                   "--set=controller.securityProtocol=SSL")
    wanted = {"listeners=SASL_SSL://:9092", "inter.broker.listener.name=SASL_SSL", "config.providers=dir", '"users"}', "/etc/kafka/secrets,",
              "listener.security.protocol.map=SASL_SSL:SASL_SSL,LOCAL:SASL_SSL,CONTROLLER:SSL",
              "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"}
    expect(wanted <= set(text.split()), f"missing with security: {wanted - set(text.split())}")
    expect("HTTPS" not in text.upper().replace("HTTPS://", ""), "probes use TLS by default")
    options = {"broker": {"settings": {"millrace.admin.tls": True}},
               "metrics": {"podMonitor": {"enabled": True, "endpoint": {"tlsConfig": {"serverName": "brokers"}}}}}
    text, _ = helm(context.work, "template", "demo", CHART, IMAGE, *(f"--set-json={key}={json.dumps(it)}" for key, it in options.items()))
    for wanted, count in (("scheme: HTTPS}", 3), ("scheme: https", 2), ("serverName: brokers", 1)):
        expect(text.count(wanted) == count, f"an admin port with TLS needs {wanted} {count} times:\n{text}")
    for flags, is_kafka in (([], False), ([KAFKA], True), (["--set=controller.image.tag=4.3.1"], True)):
        cluster, _ = helm(context.work, "template", "demo", CHART, IMAGE, CLUSTER, "--set=metrics.podMonitor.enabled=true", *flags)
        found = ('"apache/kafka:4.3.1"' in cluster, "java" in cluster, cluster.count("kind: PodMonitor"), cluster.count("{port: 9644}"))
        expect(found == ((True, True, 1, 1) if is_kafka else (False, False, 2, 2)), f"{flags}: {found}")
    version = run([context.target.binary, "--version"])[0].split()[1]
    expect(f'image: "millrace:{version}"' in text, f"the appVersion of the chart is not {version}")


def install(plane, namespace, count, *flags):
    """Installs the chart in a namespace that enforces the "restricted" standard. Returns its pods by name, and Helm's notes."""
    labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
    plane.create("/api/v1/namespaces", {"metadata": {"name": namespace, "labels": labels}})
    notes, warnings = helm(plane.work, "install", "demo", CHART, f"--namespace={namespace}", IMAGE, *flags)
    expect(not warnings, f"the installation printed warnings:\n{warnings}")
    until(lambda: len(plane.objects(namespace, "pods")) == count,
          lambda: f"pods are missing: {[event['message'] for event in plane.objects(namespace, 'events').values()]}", 60)
    return plane.objects(namespace, "pods"), notes


def expect_stable_kinds(plane: ControlPlane) -> None:
    """An upgrade keeps controllers whose StatefulSet does not name their kind, which are Kafka's, and never returns to them."""
    def template() -> dict:
        return plane.objects("kinds", "statefulsets", "apis/apps/v1")["demo-millrace-controller"]["spec"]["template"]

    unnamed = shutil.copytree(CHART, plane.work / "unnamed")
    file = unnamed / "templates/statefulset.yaml"
    file.write_text(re.sub(r" +millrace/kind: .*\n", "", file.read_text()))
    plane.create("/api/v1/namespaces", {"metadata": {"name": "kinds"}})
    flags = ("--namespace=kinds", IMAGE, CLUSTER)
    helm(plane.work, "install", "demo", unnamed, *flags, KAFKA)
    installed = template()
    for _ in range(2):
        helm(plane.work, "upgrade", "demo", CHART, *flags)
        expect(template() == installed, f"an upgrade has changed Kafka's controllers: {template()}")
    helm(plane.work, "upgrade", "demo", CHART, *flags, "--set=controller.kind=millrace")
    expect("java" not in json.dumps(template()), f"the controllers still need Java: {template()}")
    _, error = helm(plane.work, "upgrade", "demo", CHART, *flags, KAFKA, code=1)
    expect("controller.kind must stay millrace" in error, error)


def wait_for_probe(pod, probe):
    until(lambda: pod.passes(probe), lambda: pod.failure(f"its {probe} fails"), 150)


def wait_until_ready(*pods):
    for pod in pods:
        for probe in ("startupProbe", "readinessProbe", "livenessProbe"):
            wait_for_probe(pod, probe)


def stop(*pods, code=0):
    for pod in pods:
        expect(pod.stop() == code, pod.failure(f"exit code {pod.process.returncode} after SIGTERM"))


def kcat(kubelet, notes, *arguments, stdin=None):
    """Runs kcat in the network of the pods, with the address from the notes of the chart."""
    bootstrap = re.search(r"bootstrap\.servers=(\S+)", notes)[1]
    return run([*kubelet.sandbox(), "kcat", "-b", bootstrap, "-t", "orders", *arguments], stdin=stdin, seconds=90)[0]


def expect_records(found, wanted):
    expect(found.split() == wanted, f"read {found.split()} instead of {wanted}")


@check("chart: Kubernetes admits its pods as restricted, and the single node keeps its records", needs=NEEDS, seconds=180, **OPTIONS)
def single_node(context):
    with ControlPlane(context.work) as plane:
        found, notes = install(plane, "single", 1)
        status, text = plane.request("/api/v1/namespaces/single/pods",
                                     {"metadata": {"name": "lax"}, "spec": {"containers": [{"name": "lax", "image": "millrace"}]}})
        expect(status == 403 and "violates PodSecurity" in text, f"the standard is not enforced: {text}")

        file = context.work / "values.json"
        file.write_text(json.dumps(ALL_OPTIONS))
        install(plane, "options", 6, CLUSTER, f"--values={file}")
        rules = plane.objects("options", "networkpolicies", "apis/networking.k8s.io/v1")["demo-millrace"]["spec"]["ingress"]
        expect([len(rule.get("from", [])) for rule in rules] == [2, 1], f"an empty list of clients admits some: {rules}")
        for namespace, installed in (("single", 0), ("options", 3)):
            _, error = helm(plane.work, "upgrade", "demo", CHART, f"--namespace={namespace}", IMAGE, "--set=controller.replicas=5", code=1)
            expect(f"controller.replicas must stay {installed}" in error, error)
        expect_stable_kinds(plane)
        kubelet = Kubelet(plane, "single", context.target.binary)

    pod = Pod(kubelet, found["demo-millrace-0"])
    kubelet.publish(pod)
    pod.start()
    wait_until_ready(pod)
    kcat(kubelet, notes, "-P", stdin="first\n")
    status, metrics = pod.get(int(pod.object["metadata"]["annotations"]["prometheus.io/port"]), "/metrics")
    expect(status == 200 and 'topic="orders"' in metrics, f"/metrics: {status} {metrics[:300]}")
    stop(pod)
    pod.start()
    wait_until_ready(pod)
    # `kubectl port-forward` connects to the loopback address of the pod.
    forwarded = re.search(r"localhost:\d+", notes)[0]
    run([*pod.inside, "kcat", "-b", forwarded, "-t", "orders", "-P"], stdin="second\n")
    expect_records(kcat(kubelet, notes, "-C", "-e"), ["first", "second"])
    stop(pod)
    expect(not re.search("ERROR|unknown setting|no effect", pod.log.read_text()), pod.failure("it has logged errors or useless settings"))


@check("chart: brokers and controllers form a cluster, and restart in turn", needs=NEEDS, seconds=600, long=True, **OPTIONS)
def cluster(context: Context) -> None:
    restart_in_turn(context, 0)


@check("chart: brokers and Kafka's controllers form a cluster, and restart in turn", needs=(*NEEDS, "jars"), seconds=600, long=True,
       **OPTIONS)
def cluster_with_kafka(context: Context) -> None:
    # A JVM exits with 143 after SIGTERM.
    restart_in_turn(context, 143, KAFKA)


def restart_in_turn(context: Context, controller_exit_code: int, *flags: str) -> None:
    with ControlPlane(context.work) as plane:
        found, notes = install(plane, "cluster", 6, CLUSTER, *flags)
        kubelet = Kubelet(plane, "cluster", context.target.binary)
    pods = [Pod(kubelet, pod) for pod in found.values()]
    brokers, controllers = ([pod for pod in pods if pod.container["name"] == role] for role in ("broker", "controller"))

    # Pods start in any order, so brokers have to wait until the names of the controllers exist.
    for pod in brokers:
        pod.start()
    until(lambda: all("waiting for the controllers" in pod.log.read_text() for pod in brokers), "the brokers do not wait", 90)
    for pod in brokers:
        expect(pod.passes("livenessProbe") and not pod.passes("readinessProbe"), pod.failure("it must be live, but not ready"))
    for pod in pods:
        kubelet.publish(pod)
    for pod in controllers:
        pod.start()
    wait_until_ready(*controllers, *brokers)

    def in_sync():
        [topic] = json.loads(kcat(kubelet, notes, "-L", "-J"))["topics"]
        return [len(partition["isrs"]) for partition in topic["partitions"]] == [3]

    kcat(kubelet, notes, "-P", stdin="first\n")
    for pod in pods:
        until(in_sync, "the topic does not have three replicas in sync", 90)
        stop(pod, code=0 if pod in brokers else controller_exit_code)
        kcat(kubelet, notes, "-P", "-X", "enable.idempotence=true", stdin=f"{pod.name}\n")
        pod.start()
        wait_until_ready(pod)
    expect_records(kcat(kubelet, notes, "-C", "-e"), ["first", *found])
    # `helm uninstall` stops pods in any order too.
    stop(*controllers, code=controller_exit_code)
    stop(*brokers)
