"""The Helm chart with Kafka's controllers, on the imitated kubelet, which needs no image of Kafka."""

import contextlib
import subprocess
import threading
from collections.abc import Iterator

from check import Context, check, expect
from control_plane import ControlPlane
from helm_release import CLUSTER, KAFKA, NAME, ImitatedRelease, expect_records
from kubelet import Kubelet

from .chart import NEEDS, OPTIONS
from .on_kubernetes import NO_PAUSE, restart


@contextlib.contextmanager
def load(release: ImitatedRelease, records: list[str]) -> Iterator[None]:
    """Sends records all the time, and appends them to `records`. The producer must not report a failure."""
    producer = subprocess.Popen([*release.resolver, "kcat", "-b", release.bootstrap, "-t", "orders", "-P", "-E", "-X",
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


def start_brokers_first(release: ImitatedRelease, *flags: str) -> None:
    """Pods start in any order, so brokers have to wait until the names of the controllers exist."""
    kubelet = release.kubelet
    kubelet.held.update(f"{NAME}-controller-{index}" for index in range(3))
    release.apply(*flags)
    for pod in map(release.pod, range(3)):
        kubelet.until(lambda pod=pod: "waiting for the controllers" in pod.log.read_text(), "the brokers do not wait")
        expect(pod.passes("livenessProbe") and not pod.passes("readinessProbe"), pod.failure("it must be live, but not ready"))
    kubelet.held.clear()
    release.wait_until_ready()


@check("chart: brokers and Kafka's controllers restart in turn, and millrace replaces these", needs=(*NEEDS, "jars"), seconds=900,
       long=True, **OPTIONS)
def cluster_with_kafka(context: Context) -> None:
    with ControlPlane(context.work) as plane, Kubelet(plane, context.target.binary) as kubelet:
        release = ImitatedRelease(kubelet, "cluster")
        start_brokers_first(release, CLUSTER, NO_PAUSE, KAFKA)
        records = ["first"]
        release.kcat("-P", stdin="first\n")
        with load(release, records):
            for flags in ([restart(1)], [restart(1), "--set=controller.kind=millrace"], [restart(1)]):
                release.apply(CLUSTER, NO_PAUSE, *flags)
                release.wait_until_ready()
        expect("httpGet" in release.pod("controller-0").container["readinessProbe"], "the new controllers do not wait for each other")
        expect_records(release.kcat("-C", "-e"), records)
