"""The requests of the ACL matrix. Those that are allowed fail later or change nothing, so that all principals find the same state."""

from collections.abc import Iterator

from checks import wire

from . import share_state_requests as share_state
from .admin_requests import BROKER, CLIENT_METRICS, GROUP, TOPIC, alter_setting, describe_settings, elect, new_topic, reassign
from .probe import UNKNOWN_ID, base64_id
from .schemas import Message

# Most ACLs cover the names that begin with this prefix.
PREFIX = "app."
TOPICS = ["app.orders", "secret"]
NAMES = [*TOPICS, "app.missing", "secret-missing"]
# The first group has offsets, and the second a member of the consumer protocol.
OFFSETS, MEMBERS, TRANSACTION = "app.offsets", "app.members", "app.transaction"
GROUPS = [OFFSETS, MEMBERS, "secret"]
# Share groups: one with a member, and one without members and offsets.
WORKERS, IDLE = "app.workers", "app.idle"
ANY_ACL = {"ResourceTypeFilter": 1, "ResourceNameFilter": None, "PatternTypeFilter": 1, "PrincipalFilter": None, "HostFilter": None,
           "Operation": 1, "PermissionType": 1}
OPERATIONS = {"IncludeClusterAuthorizedOperations": True, "IncludeTopicAuthorizedOperations": True}
WRONG_PRODUCER = {"TransactionalId": TRANSACTION, "ProducerId": 999_999}

# The API, the case, the request, and the first version that can express it.
Request = tuple[str, str, Message, int]


def topics(ids: dict[str, str], field: str, **fields: object) -> list[Message]:
    """All topics, for APIs that have changed from names to ids."""
    return [{field: name, "TopicId": ids.get(name, UNKNOWN_ID), **fields} for name in NAMES[:3]]


def named(field: str = "Name", **fields: object) -> list[Message]:
    return [{field: name, **fields} for name in NAMES]


def commit(ids: dict[str, str], group: str) -> Message:
    return {"GroupId": group, "Topics": topics(ids, "Name", Partitions=[{"CommittedOffset": 1}])}


def heartbeat(group: str, subscribed: list[str], epoch: int) -> Message:
    return {"GroupId": group, "MemberId": "member", "MemberEpoch": epoch, "RebalanceTimeoutMs": 3_600_000,
            "SubscribedTopicNames": subscribed, "TopicPartitions": []}


def share_heartbeat(group: str, subscribed: list[str], epoch: int) -> Message:
    return {"GroupId": group, "MemberId": "member", "MemberEpoch": epoch, "SubscribedTopicNames": subscribed}


def share_session(topic_id: str) -> Iterator[tuple[str, str, Message]]:
    """The requests of a session, in order. The topic must exist, or Kafka fails the whole request."""
    accepted = [{"AcknowledgeTypes": [1]}]
    for api, epoch, batches in (("ShareFetch", 0, []), ("ShareFetch", 1, accepted), ("ShareAcknowledge", -1, accepted)):
        asked = [{"TopicId": topic_id, "Partitions": [{"PartitionIndex": 7, "AcknowledgementBatches": batches}]}]
        yield api, f"epoch {epoch}", {"GroupId": WORKERS, "MemberId": "member", "ShareSessionEpoch": epoch, "Topics": asked}


def basic_requests(ids: dict[str, str]) -> Iterator[Request]:
    yield "Metadata", "names", {"Topics": named(), "AllowAutoTopicCreation": False, **OPERATIONS}, 8
    yield "DescribeCluster", "operations", {"IncludeClusterAuthorizedOperations": True}, 0
    yield "DescribeGroups", "groups", {"Groups": GROUPS, "IncludeAuthorizedOperations": True}, 3
    yield "InitProducerId", "idempotent", {"TransactionalId": None}, 0
    batch = [{"Records": wire.batch([b"value"])}]
    yield "Produce", "topics", {"Acks": 1, "TimeoutMs": 100_000, "TopicData": topics(ids, "Name", PartitionData=batch)}, 0


def topic_requests(ids: dict[str, str]) -> Iterator[Request]:
    yield "Metadata", "all", {"Topics": None}, 1
    yield "Metadata", "ids", {"Topics": [{"TopicId": each, "Name": None} for each in ids.values()], **OPERATIONS}, 12
    yield "Metadata", "invalid names", {"Topics": [{"Name": "app.a b"}, {"Name": "a b"}], **OPERATIONS}, 8
    yield "DescribeTopicPartitions", "all", {}, 0
    yield "DescribeTopicPartitions", "names", {"Topics": named()}, 0
    fetch = {"Topics": topics(ids, "Topic", Partitions=[{"PartitionMaxBytes": 1}]), "MaxBytes": 1}
    yield "Fetch", "consumer", fetch, 0
    follower = {"Topics": topics(ids, "Topic", Partitions=[{"Partition": 7}]), "ReplicaId": 2, "ReplicaState": {"ReplicaId": 2}}
    yield "Fetch", "follower", follower, 13
    yield "ListOffsets", "topics", {"ReplicaId": -1, "Topics": named(Partitions=[{"Timestamp": -2}])}, 0
    yield "OffsetForLeaderEpoch", "topics", {"Topics": named("Topic", Partitions=[{}])}, 0
    yield "DeleteRecords", "topics", {"Topics": named(Partitions=[{}]), "TimeoutMs": 100_000}, 0
    yield "DescribeProducers", "topics", {"Topics": [*named(PartitionIndexes=[0]), {"Name": "a b", "PartitionIndexes": [0]}]}, 0
    yield "CreateTopics", "topics", {"Topics": [new_topic(name, [[1]]) for name in NAMES], "validateOnly": True}, 0
    yield "CreatePartitions", "topics", {"Topics": named(Count=2, Assignments=None), "ValidateOnly": True, "TimeoutMs": 100_000}, 0
    yield "DeleteTopics", "missing", {"Topics": named()[2:], "TopicNames": NAMES[2:], "TimeoutMs": 100_000}, 0
    resources = {"topic": (TOPIC, TOPICS[0], "retention.ms"), "missing topic": (TOPIC, "app.missing", "retention.ms"),
                 "broker": (BROKER, "1", "message.max.bytes"), "group": (GROUP, OFFSETS, "consumer.session.timeout.ms"),
                 "client metrics": (CLIENT_METRICS, "m", "interval.ms")}
    for case, (kind, name, key) in resources.items():
        yield "DescribeConfigs", case, describe_settings(kind, name, [key]), 0
        for api in ("AlterConfigs", "IncrementalAlterConfigs"):
            yield api, case, {**alter_setting(kind, name, key, "50000"), "ValidateOnly": True}, 0


def group_requests(ids: dict[str, str]) -> Iterator[Request]:
    stranger = {"GroupId": OFFSETS, "MemberId": "stranger"}
    for case, key_type, key in (("group", 0, OFFSETS), ("transaction", 1, TRANSACTION)):
        yield "FindCoordinator", case, {"KeyType": key_type, "Key": key, "CoordinatorKeys": [key, "secret"]}, 1
    yield "JoinGroup", "invalid timeout", {"GroupId": OFFSETS, "SessionTimeoutMs": 1}, 0
    yield "SyncGroup", "stranger", {**stranger, "ProtocolType": "consumer", "ProtocolName": "range"}, 0
    yield "Heartbeat", "stranger", stranger, 0
    yield "LeaveGroup", "stranger", {**stranger, "Members": [{"MemberId": "stranger"}]}, 0
    yield "ListGroups", "all", {}, 0
    yield "DeleteGroups", "missing", {"GroupsNames": ["app.missing", "secret-missing"]}, 0
    yield "OffsetCommit", "topics", commit(ids, OFFSETS), 0
    yield "OffsetFetch", "topics", {"GroupId": OFFSETS, "Topics": named(PartitionIndexes=[0]),
                                    "Groups": [{"GroupId": OFFSETS, "Topics": topics(ids, "Name", PartitionIndexes=[0])}]}, 0
    yield "OffsetFetch", "all", {"GroupId": OFFSETS, "Topics": None, "Groups": [{"GroupId": each, "Topics": None} for each in GROUPS]}, 2
    yield "OffsetDelete", "topics", {"GroupId": OFFSETS, "Topics": named(Partitions=[{"PartitionIndex": 7}])}, 0
    yield "ConsumerGroupDescribe", "groups", {"GroupIds": GROUPS, "IncludeAuthorizedOperations": True}, 0
    for name in TOPICS:
        yield "ConsumerGroupHeartbeat", name, heartbeat("app.missing", [name], 5), 0


def share_requests(ids: dict[str, str]) -> Iterator[Request]:
    for name in TOPICS:
        yield "ShareGroupHeartbeat", name, share_heartbeat("app.missing", [name], 5), 0
    yield "ShareGroupDescribe", "groups", {"GroupIds": [WORKERS, IDLE, "secret"], "IncludeAuthorizedOperations": True}, 0
    for case, asked in {"topics": named("TopicName", Partitions=[0]), "all": None}.items():
        yield "DescribeShareGroupOffsets", case, {"Groups": [{"GroupId": WORKERS, "Topics": asked}]}, 0
    yield "AlterShareGroupOffsets", "topics", {"GroupId": IDLE, "Topics": named("TopicName", Partitions=[{"PartitionIndex": 7}])}, 0
    yield "DeleteShareGroupOffsets", "topics", {"GroupId": IDLE, "Topics": named("TopicName")}, 0
    yield "FindCoordinator", "share partition", share_state.find_coordinator(f"{WORKERS}:{base64_id(UNKNOWN_ID)}:0"), 1
    for api in share_state.APIS:
        yield api, "cluster", share_state.request(WORKERS, ids[TOPICS[0]], Partition=7), 0


def transaction_requests(ids: dict[str, str]) -> Iterator[Request]:
    yield "InitProducerId", "transactional", {"TransactionalId": TRANSACTION, "TransactionTimeoutMs": -1}, 0
    partitions = named(Partitions=[0])
    request = {f"V3AndBelow{field}": value for field, value in {**WRONG_PRODUCER, "Topics": partitions}.items()}
    yield "AddPartitionsToTxn", "topics", {**request, "Transactions": [{**WRONG_PRODUCER, "Topics": partitions[:2]}]}, 0
    yield "AddOffsetsToTxn", "group", {**WRONG_PRODUCER, "GroupId": OFFSETS}, 0
    yield "EndTxn", "abort", WRONG_PRODUCER, 0
    yield "TxnOffsetCommit", "topics", {**WRONG_PRODUCER, "GroupId": OFFSETS, "Topics": named(Partitions=[{"PartitionIndex": 7}])}, 0
    yield "WriteTxnMarkers", "missing", {"Markers": [{"ProducerId": 999_999, "Topics": named(PartitionIndexes=[0])[2:]}]}, 0
    yield "DescribeTransactions", "ids", {"TransactionalIds": [TRANSACTION, "secret"]}, 0
    yield "ListTransactions", "all", {}, 0
    # CVE-2018-17196: the flag of the batch decides, whether or not the request has a transactional id.
    batch = [{"Index": 7, "Records": wire.batch([b"value"], producer=999_999, epoch=0, sequence=0, attributes=0x10)}]
    for case, name in (("transactional", TRANSACTION), ("transactional without id", None)):
        yield "Produce", case, {"TransactionalId": name, "Acks": -1, "TopicData": topics(ids, "Name", PartitionData=batch)}, 0


def cluster_requests() -> Iterator[Request]:
    no_match = {**ANY_ACL, "PrincipalFilter": "User:missing"}
    nameless = {"ResourceType": TOPIC, "Principal": "User:missing", "Host": "*", "Operation": 3, "PermissionType": 3}
    quota = {"Entity": [{"EntityType": "user", "EntityName": "missing"}], "Ops": [{"Key": "producer_byte_rate", "Remove": True}]}
    requests: dict[str, Message] = {
        "DescribeAcls": no_match, "DeleteAcls": {"Filters": [no_match]}, "CreateAcls": {"Creations": [nameless]},
        "DescribeLogDirs": {"Topics": []},
        "AlterReplicaLogDirs": {"Dirs": [{"Path": "/missing", "Topics": [{"Name": TOPICS[0], "Partitions": [0]}]}]},
        "ElectLeaders": elect(TOPICS[0]), "AlterPartitionReassignments": reassign(TOPICS[0], [9]), "ListPartitionReassignments": {},
        "DescribeClientQuotas": {}, "AlterClientQuotas": {"Entries": [quota], "ValidateOnly": True},
        "DescribeUserScramCredentials": {"Users": [{"Name": "missing"}]},
        "AlterUserScramCredentials": {"Deletions": [{"Name": "missing", "Mechanism": 1}]},
        "DescribeQuorum": {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]},
        "UpdateFeatures": {"FeatureUpdates": [{"Feature": "unknown", "MaxVersionLevel": 1}]},
        "UnregisterBroker": {"BrokerId": 9}, "ListConfigResources": {"ResourceTypes": [CLIENT_METRICS]},
        "DescribeDelegationToken": {"Owners": None},
    }
    return ((api, "cluster", request, 0) for api, request in requests.items())


def all_requests(ids: dict[str, str]) -> list[Request]:
    return [*basic_requests(ids), *topic_requests(ids), *group_requests(ids), *share_requests(ids), *transaction_requests(ids),
            *cluster_requests()]
