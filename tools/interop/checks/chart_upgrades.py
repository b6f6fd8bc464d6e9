"""The Helm chart on Kubernetes: upgrades from earlier releases, and changes of the number of brokers."""

import re

from check import Context, expect
from helm_release import CLUSTER, NAME, Release, expect_records
from kubernetes import EXTERNAL_ADDRESS
from running_release import CONTROLLERS, RunningRelease

from . import confluent
from .applications import Numbers, expect_numbers
from .chart import expect_external_clients
from .manual import blocks_of
from .on_kubernetes import majorities, on_kubernetes
from .released_packages import chart_of
from .releases import FIRST_WITH_QUORUM

# The commits of the charts that have been released.
EARLIER_CHARTS = ("9c65348b", "cab35002", "f3ecabbc")


@on_kubernetes("chart upgrades: a cluster of 0.4 is upgraded, grows and shrinks under load, and is installed again",
               releases=(FIRST_WITH_QUORUM,))
def life_cycle(context: Context, release: RunningRelease) -> None:
    pods = (0, 1, 2, *CONTROLLERS)

    def versions() -> set[str]:
        return {re.findall(r'millrace_build_info{.*?version="(.*?)"', release.get(pod, "/metrics")[1])[0] for pod in pods}

    release.add_volumes(*pods)
    release.apply(CLUSTER, chart=chart_of(FIRST_WITH_QUORUM, context.work))
    release.wait_until_ready()
    expect(versions() == {"0.4.0"}, f"the pods have the versions {versions()}")
    numbers = Numbers(context, "numbers", 3)
    with majorities(context, release, numbers.topic):
        release.apply("--reuse-values")
        release.wait_until_ready()
        expect("0.4.0" not in versions(), f"the pods have the versions {versions()}")
        grow, shrink = blocks_of("reference/chart", "Scaling")
        for script, count in ((grow, 4), (shrink, 3), (grow, 4)):
            if script == grow:
                release.add_volumes(3)
            release.follow(script)
            expect_brokers(context, release, count)
    expect(len(release.stopped) == 7, f"these pods have stopped: {release.stopped}")
    numbers.finish()
    release.follow("helm uninstall demo")
    release.until(lambda: not release.plane.objects(release.namespace, "pods"), "the pods outlast their release")
    release.apply(CLUSTER, "--set=broker.replicas=4")
    release.wait_until_ready()
    expect_numbers(context, numbers)


def expect_brokers(context: Context, release: RunningRelease, count: int) -> None:
    partitions = confluent.admin(context).list_topics("numbers", timeout=60).topics["numbers"].partitions.values()
    used = {broker for partition in partitions for broker in partition.replicas}
    expect(used == set(range(count)), f"with {count} brokers, the replicas are on {used}")
    registered = release.tool("cluster list-endpoints", "--include-fenced-brokers")
    expect(len(re.findall(rf"{NAME}-\d", registered)) == count, f"with {count} brokers, these are registered:\n{registered}")


@on_kubernetes("chart upgrades: releases of earlier charts can be upgraded, and one broker with a controller has transactions",
               releases=(FIRST_WITH_QUORUM,))
def earlier_charts(context: Context, release: RunningRelease) -> None:
    for commit in EARLIER_CHARTS:
        archive = chart_of(commit, context.work)
        for index, flags in enumerate(([], [CLUSTER])):
            pending = Release(release.plane, f"from-{commit}-{index}")
            pending.apply(*flags, chart=archive)
            # Kubernetes refuses a change of an immutable field.
            pending.apply("--reuse-values")
            pending.apply("--reuse-values", "--set=rackAwareness.enabled=true,externalAccess.enabled=true,externalAccess.allowInsecure=true")
            pending.apply(*flags, "--set=commonLabels.owner=shop")
    release.add_volumes(0, "controller-0")
    release.apply("--set=controller.replicas=1", chart=archive)
    release.wait_until_ready()
    release.kcat("-P", stdin="first\n")
    external = {"enabled": True, "allowInsecure": True, "type": "NodePort", "nodePorts": [30100], "nodeAddressType": "ExternalIP"}
    release.apply("--set=controller.replicas=1", values={"externalAccess": external})
    release.wait_until_ready()
    release.kcat("-P", "-X", "transactional.id=one", stdin="second\n")
    expect_external_clients([(EXTERNAL_ADDRESS, 30100)], "third")
    expect_records(release.kcat("-C", "-e"), ["first", "second", "third"])
