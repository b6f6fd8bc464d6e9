"""Declares the checks of the chart that run on a whole Kubernetes, and watches their restarts."""

import contextlib
import threading
from collections.abc import Callable, Iterator

import containerd
import isolation
from check import Context, check, expect
from container import unpacked_image
from kubernetes import Kubernetes
from running_release import CONTROLLERS, RunningRelease

from . import confluent
from .chart import NEEDS, OPTIONS
from .released_packages import package_of
from .releases import BUILD_SECONDS

Trial = Callable[[Context, RunningRelease], None]
# Without a pause between pods, only the probes and the hooks protect the replicas.
NO_PAUSE = "--set=broker.minReadySeconds=0,controller.minReadySeconds=0"


def on_kubernetes(name: str, needs: tuple[str, ...] = (), releases: tuple[str, ...] = ()) -> Callable[[Trial], Trial]:
    """The node has the image of the programs under test, and those of `releases`. The release is not installed yet."""
    def declare(trial: Trial) -> Trial:
        @check(name, needs=(*NEEDS, *isolation.NEEDS, "containers", "kubernetes-node", "venv", *needs),
               seconds=1500 + BUILD_SECONDS * len(releases), long=True, **OPTIONS)
        def run(context: Context) -> None:
            images = [*(package_of(release, "*-image-*.tar") for release in releases), unpacked_image(context) / "image.tar"]

            def body() -> None:
                with Kubernetes(context.work) as plane:
                    for image in images:
                        containerd.load(image)
                    release = context.broker = RunningRelease(plane, "trial")
                    trial(context, release)
                    release.expect_no_failure()

            isolation.run_isolated(context, body)

        return trial

    return declare


def restart(number: int) -> str:
    return f"--set-string=broker.podAnnotations.restart={number},controller.podAnnotations.restart={number}"


@contextlib.contextmanager
def majorities(context: Context, release: RunningRelease, topic: str) -> Iterator[None]:
    """Expects that two controllers run all the time, and that each partition has two in-sync replicas."""
    from confluent_kafka import KafkaException
    client, ended, samples = confluent.admin(context), threading.Event(), list[int]()

    def watch_replicas() -> None:
        while not ended.wait(0.3):
            with contextlib.suppress(KafkaException):
                for partition in client.list_topics(topic, timeout=2).topics[topic].partitions.values():
                    samples.append(len(partition.isrs))
                    if samples[-1] < 2:
                        release.failures.append(f"{topic}-{partition.id} has the in-sync replicas {partition.isrs} after {release.stopped}")

    def watch_controllers() -> None:
        while not ended.wait(0.1):
            if len(running := list(filter(release.process, CONTROLLERS))) < 2:
                release.failures.append(f"only the controllers {running} run after {release.stopped}")

    threads = [threading.Thread(target=watch, daemon=True) for watch in (watch_replicas, watch_controllers)]
    for thread in threads:
        thread.start()
    yield
    expect(all(thread.is_alive() for thread in threads) and 2 in samples, "no restart of a broker was observed")
    ended.set()
    release.expect_no_failure()
