"""Groups with `group.protocol=consumer`: unmodified consumers, conversion from and to the classic protocol, and Kafka's tools."""

import re

from check import FRESH, check, expect
from client import tools

from target import TEST_SETTINGS

from .applications import Group, JavaMember, Numbers, RdkafkaMember
from .kafka_tools import GROUPS

NEEDS = ("venv", "jars")
FAST_HEARTBEATS = {"group.consumer.heartbeat.interval.ms": "200", "group.consumer.min.heartbeat.interval.ms": "200"}
CONFIGS = "kafka.admin.ConfigCommand"
CLIENT_METRICS = "org.apache.kafka.tools.ClientMetricsCommand"
LIST_GROUPS = "org.apache.kafka.tools.GroupsCommand"


def expect_outputs(context, cases):
    """Runs tools in one JVM. A case is the command, the exit code, and a pattern for the output."""
    results = tools([(main, "--bootstrap-server", context.bootstrap, *arguments) for (main, *arguments), _, _ in cases])
    for (command, wanted, pattern), (code, out) in zip(cases, results):
        expect(code == wanted and re.search(pattern, out, re.DOTALL), f"{' '.join(map(str, command))}: exit code {code}, output: {out}")


@check("consumer protocol: Java and librdkafka members join a classic group, survive SIGKILL of the broker, and leave it classic again",
       needs=NEEDS, stage=FRESH, seconds=240, quick=False)
def conversion(context):
    with context.fresh({**TEST_SETTINGS, **FAST_HEARTBEATS}) as context.broker:
        group = Group(context, "mixed", Numbers(context, "numbers"))
        for kind in (RdkafkaMember, JavaMember):
            group.join(kind, "classic")
        group.wait_until_stable("classic")
        new = [group.join(kind, "consumer") for kind in (RdkafkaMember, JavaMember)]
        group.wait_until_stable("consumer")
        expect_outputs(context, [
            ((LIST_GROUPS, "--list"), 0, r"mixed\s+Consumer\s+consumer"),
            ((GROUPS, "--list", "--type", "consumer", "--state", "stable"), 0, r"mixed\s+Consumer\s+Stable"),
            ((GROUPS, "--describe", "--group", "mixed", "--state"), 0, r"uniform\s+Stable\s+4"),
            ((GROUPS, "--describe", "--group", "mixed", "--members", "--verbose"), 0, r"java-consumer\s+1\s+\d+\s+numbers:\d"),
            ((GROUPS, "--delete", "--group", "mixed"), 0, "GroupNotEmpty"),
        ])
        context.broker.kill()
        context.broker.start()
        group.wait_for_progress("after SIGKILL")
        group.wait_until_stable("consumer")
        for member in new:
            group.leave(member)
        group.wait_until_stable("classic")
        group.finish()


@check("kafka-configs and kafka-client-metrics: settings of groups and subscriptions are stored, described and deleted", needs=("jars",))
def settings(context):
    group = (CONFIGS, "--entity-type", "groups", "--entity-name", "configured")
    metrics = ("--name", "watched")
    expect_outputs(context, [
        ((*group, "--alter", "--add-config", "consumer.session.timeout.ms=50000"), 0, "Completed updating"),
        ((*group, "--alter", "--add-config", "consumer.session.timeout.ms=1"), 1, "InvalidConfiguration"),
        ((*group, "--alter", "--add-config", "unknown=1"), 1, "InvalidConfiguration"),
        ((CLIENT_METRICS, "--alter", *metrics, "--interval", 60000, "--metrics", "org.apache.kafka.", "--match", "client_id=a.*"),
         0, "Altered"),
        ((CLIENT_METRICS, "--alter", *metrics, "--interval", 1), 1, "Interval 1 must be|interval"),
        ((*group, "--describe"), 0, r"consumer.session.timeout.ms=50000 .*DYNAMIC_GROUP_CONFIG:.*DEFAULT_CONFIG:group.consumer.session"),
        ((*group, "--describe", "--all"), 0, "consumer.heartbeat.interval.ms=5000 "),
        ((CLIENT_METRICS, "--list"), 0, "watched"),
        ((CLIENT_METRICS, "--describe", *metrics), 0,
         r"(?=.*interval.ms=60000)(?=.*match=client_id=a\.\*)(?=.*metrics=org.apache.kafka.)"),
        ((*group, "--alter", "--delete-config", "consumer.session.timeout.ms"), 0, "Completed updating"),
        ((CLIENT_METRICS, "--delete", *metrics), 0, "Deleted"),
    ])
