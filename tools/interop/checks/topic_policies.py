"""The settings `millrace.topic.policy.*`, in a cluster."""

from typing import Any

from check import FRESH, Context, check, expect
from cluster import CombinedCluster
from differential.probe import Probe, error_codes

from . import confluent
from .hand_over import SETTINGS
from .runbook import SMALL_TOPICS

POLICY = {"name.pattern": "(orders|billing)[.].+", "exempt.pattern": "connect-.*", "partitions": "1..2", "replicas": "2..",
          "settings": "retention.ms=..604800000,cleanup.policy=delete"}
POLICY_VIOLATION = 44


def error_of(futures: dict[Any, Any]) -> BaseException | None:
    [future] = futures.values()
    return future.exception(120)


def change_setting(client: Any, topic: str, name: str, value: str, operation: str = "SET") -> BaseException | None:
    from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
    entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType[operation])
    return error_of(client.incremental_alter_configs([ConfigResource("TOPIC", topic, incremental_configs=[entry])]))


@check("settings: a topic policy applies to each way of creating and changing a topic", needs=("venv", "jars"), stage=FRESH,
       targets=("millrace",), seconds=180)
def policy(context: Context) -> None:
    from confluent_kafka.admin import NewPartitions, NewTopic
    policy = {f"millrace.topic.policy.{name}": value for name, value in POLICY.items()}
    with CombinedCluster(context.work, SETTINGS | SMALL_TOPICS | policy) as cluster:
        context.broker = cluster
        client, probe = confluent.admin(context), Probe(cluster)
        confluent.create(context, "orders.new", 2, {"retention.ms": 86_400_000}, replicas=2)
        confluent.create(context, "connect-offsets", 5, {"cleanup.policy": "compact"})
        for error, rule in ((error_of(client.create_topics([NewTopic("other", 1, 2)], validate_only=True)), "its name must match"),
                            (error_of(client.create_topics([NewTopic("orders.a", 3, 2)])), "partitions must be 1..2, not 3"),
                            (error_of(client.create_topics([NewTopic("orders.a", 1, replica_assignment=[[1]])])), "replicas must be 2.."),
                            (error_of(client.create_topics([NewTopic("orders.a", 1, 2, config={"retention.ms": -1})])), "retention.ms"),
                            (error_of(client.create_partitions([NewPartitions("orders.new", 3)])), "partitions must be"),
                            (change_setting(client, "orders.new", "cleanup.policy", "compact", "APPEND"), "cleanup.policy must be delete")):
            expect("POLICY_VIOLATION" in str(error) and rule in str(error), f"expected `{rule}`: {error}")
        topics = [{"Name": "orders.new", "Partitions": [{"PartitionIndex": 0, "Replicas": [1]}]}]
        expect(POLICY_VIOLATION in error_codes(probe.call(1, "AlterPartitionReassignments", {"Topics": topics})), "a replica is removed")
        request = {"Topics": [{"Name": "automatic"}, {"Name": "orders.automatic"}], "AllowAutoTopicCreation": True}
        probe.wait("only one new topic", "Metadata", request, lambda it: sorted(len(each["Partitions"]) for each in it["Topics"]) == [0, 1])
        # The topic of the groups violates three rules.
        probe.wait("a coordinator", "FindCoordinator", {"CoordinatorKeys": ["a"]}, lambda it: not any(error_codes(it)))
