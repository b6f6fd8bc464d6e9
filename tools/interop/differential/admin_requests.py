"""Requests about the cluster, its topics and its settings. Those that the controllers decide go to one broker only."""

from .probe import UNKNOWN_ID, Probe
from .schemas import Message

TOPIC, BROKER, LOGGER, CLIENT_METRICS, GROUP = 2, 4, 8, 16, 32
SET, DELETE, APPEND = 0, 1, 2
BROKER_SETTINGS = ["log.retention.ms", "message.max.bytes", "min.insync.replicas", "node.id", "num.partitions", "log.dirs", "listeners",
                   "ssl.key.password", "unknown"]


def new_topic(name: str, replicas: list[list[int]], settings: dict[str, str | None] | None = None) -> Message:
    return {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1,
            "Assignments": [{"PartitionIndex": index, "BrokerIds": brokers} for index, brokers in enumerate(replicas)],
            "Configs": [{"Name": key, "Value": value} for key, value in (settings or {}).items()]}


def reassign(topic: str, replicas: list[int] | None) -> Message:
    return {"Topics": [{"Name": topic, "Partitions": [{"Replicas": replicas}]}]}


def elect(topic: str, kind: int = 0) -> Message:
    return {"ElectionType": kind, "TopicPartitions": [{"Topic": topic, "Partitions": [0, 7]}]}


def delete_topic(name: str) -> Message:
    return {"Topics": [{"Name": name}], "TopicNames": [name], "TimeoutMs": 100_000}


def describe_settings(kind: int, name: str, keys: list[str] | None = None, **fields: bool) -> Message:
    return {"Resources": [{"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": keys}], **fields}


def alter_setting(kind: int, name: str, key: str, value: str | None, **fields: int) -> Message:
    return {"Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": [{"Name": key, "Value": value, **fields}]}]}


def ask_metadata(probe: Probe, topic: str) -> None:
    """Requests that change nothing."""
    operations = {"IncludeClusterAuthorizedOperations": True, "IncludeTopicAuthorizedOperations": True}
    probe.ask("Metadata", "empty list", {"Topics": []})
    probe.ask("Metadata", "all topics", {"Topics": None}, since=1)
    probe.ask("Metadata", "topic named twice", {"Topics": [{"Name": topic}] * 2})
    probe.ask("Metadata", "operations", {"Topics": [{"Name": topic}], **operations}, since=8)
    probe.ask("Metadata", "invalid name", {"Topics": [{"Name": "a b"}]})
    request = {"Topics": [{"Name": "unknown"}, {"Name": ""}], "AllowAutoTopicCreation": False, **operations}
    probe.ask("Metadata", "unknown topics", request, since=4)
    ids = [*probe.topic_ids.values(), UNKNOWN_ID]
    probe.ask("Metadata", "topic ids", {"Topics": [{"TopicId": each, "Name": None} for each in ids], **operations}, since=12)
    probe.ask("Metadata", "topic id and name", {"Topics": [{"TopicId": ids[0], "Name": None}, {"Name": topic}]}, since=10)
    names = [{"Name": name} for name in (topic, "unknown", "a b", "__consumer_offsets")]
    for case, request in {"all topics": {}, "topics": {"Topics": names}, "first page": {"ResponsePartitionLimit": 2},
                          "limit of 0": {"ResponsePartitionLimit": 0},
                          "next page": {"ResponsePartitionLimit": 2, "Cursor": {"TopicName": "__consumer_offsets", "PartitionIndex": 2}},
                          "cursor outside the topics": {"Topics": names, "Cursor": {"TopicName": "other"}},
                          "negative cursor": {"Cursor": {"TopicName": topic, "PartitionIndex": -1}}}.items():
        probe.ask("DescribeTopicPartitions", case, request)
    probe.ask("DescribeCluster", "operations", {"IncludeClusterAuthorizedOperations": True})
    probe.ask("DescribeCluster", "fenced brokers", {"IncludeFencedBrokers": True}, since=2)
    for kind in (2, 9):
        probe.ask("DescribeCluster", f"endpoint type {kind}", {"EndpointType": kind}, since=1)
    probe.ask("DescribeLogDirs", "no topics", {"Topics": []})
    probe.ask("ListPartitionReassignments", "all", {}, [1])
    probe.ask("ListPartitionReassignments", "topics", {"Topics": [{"Name": topic, "PartitionIndexes": [0, 7]}, {"Name": "unknown"}]}, [1])
    probe.ask("ListConfigResources", "all", {})
    for kinds in ([TOPIC], [BROKER, LOGGER], [99]):
        probe.ask("ListConfigResources", f"types {kinds}", {"ResourceTypes": kinds}, since=1)
    probe.ask("DescribeConfigs", "topic", describe_settings(TOPIC, topic, IncludeSynonyms=True), [1])
    probe.ask("InitProducerId", "idempotent producer", {"TransactionalId": None})


def ask_settings(probe: Probe, topic: str) -> None:
    for case, request in {"broker": describe_settings(BROKER, "1", BROKER_SETTINGS, IncludeSynonyms=True),
                          "other broker": describe_settings(BROKER, "2"), "invalid broker": describe_settings(BROKER, "x"),
                          "all brokers": describe_settings(BROKER, ""), "unknown topic": describe_settings(TOPIC, "unknown"),
                          "invalid topic": describe_settings(TOPIC, "a b"), "undefined type": describe_settings(99, "x"),
                          "no keys": describe_settings(TOPIC, topic, []),
                          "documentation": describe_settings(TOPIC, topic, ["retention.ms"], IncludeDocumentation=True),
                          "logger": describe_settings(LOGGER, "1", ["kafka.request.logger"]), "logger of another broker": describe_settings(LOGGER, "2"),
                          "group": describe_settings(GROUP, "g", ["consumer.session.timeout.ms"]),
                          "group without a name": describe_settings(GROUP, ""),
                          "client metrics without a name": describe_settings(CLIENT_METRICS, ""),
                          "client metrics": describe_settings(CLIENT_METRICS, "m")}.items():
        probe.ask("DescribeConfigs", case, request, [1])
    valid = alter_setting(TOPIC, topic, "retention.bytes", "1000000")
    for api in ("AlterConfigs", "IncrementalAlterConfigs"):
        for case, request in {"topic": valid,
                              "invalid value": alter_setting(TOPIC, topic, "retention.ms", "x"),
                              "null value": alter_setting(TOPIC, topic, "retention.ms", None),
                              "unknown setting": alter_setting(TOPIC, topic, "unknown", "1"),
                              "unknown topic": alter_setting(TOPIC, "unknown", "retention.ms", "1"),
                              "broker": alter_setting(BROKER, "1", "message.max.bytes", "2000000"),
                              "all brokers": alter_setting(BROKER, "", "message.max.bytes", "2000000"),
                              "other broker": alter_setting(BROKER, "2", "message.max.bytes", "2000000"),
                              "invalid broker": alter_setting(BROKER, "x", "message.max.bytes", "2000000"),
                              "invalid value of a broker": alter_setting(BROKER, "1", "message.max.bytes", "x"),
                              "static setting": alter_setting(BROKER, "1", "node.id", "5"),
                              "logger": alter_setting(LOGGER, "1", "kafka.request.logger", "WARN"),
                              "unknown logger": alter_setting(LOGGER, "1", "unknown", "WARN"),
                              "invalid log level": alter_setting(LOGGER, "1", "root", "warn"),
                              "logger of another broker": alter_setting(LOGGER, "2", "root", "WARN"),
                              "group": alter_setting(GROUP, "g", "consumer.session.timeout.ms", "50000"),
                              "client metrics": alter_setting(CLIENT_METRICS, "m", "interval.ms", "50000"),
                              "undefined type": alter_setting(99, "x", "a", "b")}.items():
            probe.ask(api, case, {**request, "ValidateOnly": True}, [1])
        probe.ask(api, "change", valid, [1])
    for case, operation in {"append to a number": APPEND, "undefined operation": 9, "delete": DELETE}.items():
        probe.ask("IncrementalAlterConfigs", case, alter_setting(TOPIC, topic, "retention.bytes", "1", ConfigOperation=operation), [1])


def ask_controllers(probe: Probe, topic: str) -> None:
    """Creates and deletes a topic. The other requests fail or change nothing, if the preferred replica leads `topic`."""
    name = f"new-{probe.age}"

    def ask(api: str, case: str, request: Message) -> None:
        probe.ask(api, case, request, [1])

    for case, topics in {"existing topic": [new_topic(topic, [[1]])], "invalid name": [new_topic("a b", [[1]])],
                         "unknown broker": [new_topic(name, [[9]])], "topic named twice": [new_topic(name, [[1]])] * 2,
                         "invalid setting": [new_topic(name, [[1]], {"retention.ms": "x"})],
                         "metadata topic": [new_topic("__cluster_metadata", [[1]])],
                         "too many replicas": [{"Name": name, "NumPartitions": 1, "ReplicationFactor": 4}],
                         "no partitions": [{"Name": name, "ReplicationFactor": 1}],
                         "new topic": [new_topic(name, [[1, 2]], {"retention.ms": "5000"})]}.items():
        ask("CreateTopics", case, {"Topics": topics})
    for case, grown in {"fewer": {"Name": name, "Count": 1, "Assignments": None}, "unknown topic": {"Name": "unknown", "Count": 2},
                        "more": {"Name": name, "Count": 2, "Assignments": [{"BrokerIds": [2, 1]}]}}.items():
        ask("CreatePartitions", case, {"Topics": [grown], "TimeoutMs": 100_000})
    for case, request in {"topic": delete_topic(name), "unknown topic": delete_topic("unknown")}.items():
        ask("DeleteTopics", case, request)
    probe.ask("DeleteTopics", "unknown id", {"Topics": [{"TopicId": UNKNOWN_ID}], "TimeoutMs": 100_000}, [1], since=6)
    for case, request in {"not needed": elect(topic), "unknown topic": elect("unknown"), "unclean": elect(topic, 1)}.items():
        ask("ElectLeaders", case, request)
    for case, request in {"unknown broker": reassign(topic, [9]), "no replicas": reassign(topic, []),
                          "unknown topic": reassign("unknown", [1]), "nothing to cancel": reassign("__consumer_offsets", None)}.items():
        ask("AlterPartitionReassignments", case, request)
    for case, log in {"metadata log": "__cluster_metadata", "other topic": topic}.items():
        ask("DescribeQuorum", case, {"Topics": [{"TopicName": log, "Partitions": [{}]}]})
    for case, update in {"unknown feature": {"Feature": "unknown", "MaxVersionLevel": 1},
                         "downgrade": {"Feature": "metadata.version", "MaxVersionLevel": 7}}.items():
        ask("UpdateFeatures", case, {"FeatureUpdates": [update]})
    ask("UnregisterBroker", "unknown broker", {"BrokerId": 9})
    ask("AddRaftVoter", "no directory id", {"ClusterId": None, "TimeoutMs": 100_000, "VoterId": 9})
    ask("AddRaftVoter", "no listener", {"ClusterId": None, "TimeoutMs": 100_000, "VoterId": 9, "VoterDirectoryId": UNKNOWN_ID})
    ask("RemoveRaftVoter", "no directory id", {"ClusterId": None, "VoterId": 9})


def ask_optional_features(probe: Probe) -> None:
    """Requests about security, quotas and transactions, in a cluster that uses none of them."""
    user = [{"EntityType": "user", "EntityName": "alice"}]
    acl = {"ResourceType": TOPIC, "ResourceName": "a", "Principal": "User:alice", "Host": "*", "Operation": 3, "PermissionType": 3}
    acls = {"ResourceTypeFilter": 1, "PatternTypeFilter": 1, "Operation": 1, "PermissionType": 1}
    quota = {"Key": "producer_byte_rate", "Value": 1000}
    for api, case, request in [
        ("ApiVersions", "client", {"ClientSoftwareName": "probe", "ClientSoftwareVersion": "1"}),
        ("ApiVersions", "invalid name", {"ClientSoftwareName": "a b", "ClientSoftwareVersion": "1"}),
        ("DescribeAcls", "all", acls), ("CreateAcls", "one", {"Creations": [acl]}), ("DeleteAcls", "all", {"Filters": [acls]}),
        ("CreateDelegationToken", "own", {"OwnerPrincipalType": None, "OwnerPrincipalName": None}),
        ("RenewDelegationToken", "unknown", {"Hmac": b"a"}), ("ExpireDelegationToken", "unknown", {"Hmac": b"a"}),
        ("DescribeDelegationToken", "all", {"Owners": None}),
        ("DescribeClientQuotas", "all", {}),
        ("DescribeClientQuotas", "user", {"Components": [{"EntityType": "user", "Match": "alice"}]}),
        ("DescribeClientQuotas", "undefined entity", {"Components": [{"EntityType": "other", "Match": "a"}]}),
        ("AlterClientQuotas", "set", {"Entries": [{"Entity": user, "Ops": [quota]}], "ValidateOnly": True}),
        ("AlterClientQuotas", "remove", {"Entries": [{"Entity": user, "Ops": [{**quota, "Remove": True}]}]}),
        ("DescribeUserScramCredentials", "all", {"Users": None}),
        ("DescribeUserScramCredentials", "users", {"Users": [{"Name": "alice"}, {"Name": "bob"}, {"Name": "bob"}]}),
        ("AlterUserScramCredentials", "delete", {"Deletions": [{"Name": "alice", "Mechanism": 1}]}),
        ("AlterUserScramCredentials", "undefined mechanism", {"Upsertions": [{"Name": "alice", "Mechanism": 9}]}),
        ("SaslHandshake", "without SASL", {"Mechanism": "PLAIN"}), ("SaslAuthenticate", "without SASL", {}),
        ("ListTransactions", "all", {}), ("ListTransactions", "states", {"StateFilters": ["Ongoing", "other"]}),
        ("DescribeTransactions", "unknown id", {"TransactionalIds": ["unknown"]}),
        ("DescribeTransactions", "empty id", {"TransactionalIds": [""]}),
        ("InitProducerId", "empty transactional id", {"TransactionalId": ""}),
        ("InitProducerId", "producer id without epoch", {"TransactionalId": None, "ProducerId": 5}),
        ("InitProducerId", "new epoch", {"TransactionalId": None, "ProducerId": 5, "ProducerEpoch": 0}),
    ]:
        probe.ask(api, case, request, [1])
