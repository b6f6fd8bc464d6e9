"""A single node with an authorizer, and principals with different ACLs that all send the same requests."""

import itertools
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from check import expect
from checks import wire
from checks.confluent import until

from target import Broker

from . import acl_requests as requests
from .acl_requests import ANY_ACL, MEMBERS, OFFSETS, PREFIX, TOPICS, TRANSACTION, Request
from .admin_requests import delete_topic, new_topic
from .compare import Answers
from .normalize import Normalizer
from .probe import CLOSED, RESPONSE_SECONDS, WAIT_SECONDS, error_codes, exchange, is_success
from .schemas import NO_ID, Message, stable_versions

RECORDED = Path(__file__).with_name("kafka-4.3.1-acls.json.xz")
TYPES = {"topic": 2, "group": 3, "cluster": 4, "transaction": 5}
OPERATIONS = {"All": 2, "Read": 3, "Write": 4, "Create": 5, "Delete": 6, "Alter": 7, "Describe": 8, "ClusterAction": 9,
              "DescribeConfigs": 10, "AlterConfigs": 11, "IdempotentWrite": 12}
USED = {"topic": "All Read Write Create Delete Alter Describe DescribeConfigs AlterConfigs",
        "group": "All Read Delete Describe DescribeConfigs AlterConfigs", "transaction": "All Write Describe",
        "cluster": "All Create Delete Alter Describe ClusterAction DescribeConfigs AlterConfigs IdempotentWrite"}
ANY, MATCH, LITERAL, PREFIXED = 1, 2, 3, 4
DENY, ALLOW = 2, 3
TOPIC_AUTHORIZATION_FAILED = 29
# The fields that authorization can change. Error messages are left out, because Kafka quotes whole requests in them.
COMPARED = ("ErrorCode", "AuthorizedOperations", "Name", "Topic", "TopicId", "GroupId", "TransactionalId", "Key", "Index", "Partition",
            "CommittedOffset", "MemberId", "ResourceType", "PatternType", "Principal", "Host", "Operation", "PermissionType")
# These lists describe the broker, and are compared only by whether they are empty.
SUMMARIZED = {"Brokers", "Configs", "Nodes", "CurrentVoters", "Observers", "ActiveProducers"}


def acl(kind: str, operation: str, name: str = PREFIX, permission: int = ALLOW, host: str = "*") -> Message:
    """A name that ends with a dot is a prefix."""
    name = "kafka-cluster" if kind == "cluster" and name == PREFIX else name
    return {"ResourceType": TYPES[kind], "ResourceName": name, "ResourcePatternType": PREFIXED if name.endswith(".") else LITERAL,
            "Host": host, "Operation": OPERATIONS[operation], "PermissionType": permission}


def principals() -> dict[str, list[Message]]:
    everything = [acl(kind, "All", PREFIX if kind == "cluster" else "*") for kind in TYPES]
    pairs = [(kind, operation) for kind, operations in USED.items() for operation in operations.split()]
    return {
        **{f"only-{kind}-{operation}": [acl(kind, operation)] for kind, operation in pairs},
        **{f"without-{kind}-{operation}": [*everything, acl(kind, operation, permission=DENY)] for kind, operation in pairs},
        "admin": [acl("topic", "All", permission=DENY)], "unlisted": [], "everything": everything,
        "consumer": [acl("topic", "Read", TOPICS[0]), acl("group", "Read")],
        "producer": [acl("topic", "Write", TOPICS[0]), acl("transaction", "Write", TRANSACTION), acl("group", "Read", OFFSETS)],
        "literal-is-no-prefix": [acl("topic", "All", "app"), acl("group", "All", "app.*")],
        "implied-describe": [acl("topic", "Write"), acl("topic", "Write", permission=DENY)],
        "denied-by-prefix": [acl("topic", "Write", TOPICS[0]), acl("topic", "All", permission=DENY)],
        "denied-by-wildcard": [acl("topic", "Write"), acl("topic", "Write", "*", DENY)],
        "denied-by-literal": [acl("topic", "Write"), acl("topic", "Write", TOPICS[0], DENY)],
        "this-host": [acl("topic", "All", host="127.0.0.1"), acl("topic", "Read", permission=DENY, host="127.0.0.2")],
        "other-host": [acl("topic", "All", host="127.0.0.2"), acl("group", "All", host="localhost")],
    }


USERS = " ".join(f'user_{user}="secret"' for user in principals())
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:admin; User:ANONYMOUS",
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config":
        f'org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="secret" {USERS};',
    "offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1", "transaction.max.timeout.ms": "3600000",
    "group.consumer.max.session.timeout.ms": "3600000", "group.consumer.session.timeout.ms": "3600000",
    "group.share.max.session.timeout.ms": "3600000", "group.share.session.timeout.ms": "3600000",
    "share.coordinator.state.topic.num.partitions": "1",
}


def compared(value: Any) -> Any:
    if isinstance(value, list):
        return [compared(item) for item in value]
    if not isinstance(value, dict):
        return value
    if "Acls" in value:
        # They have no key, and Kafka lists them in hash order.
        value = {**value, "Acls": sorted(value["Acls"], key=repr)}
    return {field: bool(member) if field in SUMMARIZED else compared(member) for field, member in value.items()
            if isinstance(member, list) or field.endswith(COMPARED)}


def hide_denied_topic_ids(answers: Answers) -> None:
    """Applies the only difference of millrace: Kafka's AlterShareGroupOffsets reveals the id, and so the existence, of a denied topic."""
    for name, answer in answers.items():
        if name.startswith("AlterShareGroupOffsets"):
            for topic in (answer["Responses"] or {}).values():
                if TOPIC_AUTHORIZATION_FAILED in error_codes(topic):
                    topic["TopicId"] = NO_ID


class Matrix:
    """`answers` has the normalized responses by `API (version) | case | state | principal`."""

    def __init__(self, port: int) -> None:
        self.port, self.state = port, "deny by default"
        self.connections: dict[str, wire.Connection] = {}
        self.ids: dict[str, str] = {}
        self.answers: Answers = {}

    def call(self, user: str, api: str, request: Message, version: int | None = None) -> Message:
        if user not in self.connections:
            self.connections[user] = wire.Connection(self.port, RESPONSE_SECONDS)
            self.call(user, "SaslHandshake", {"Mechanism": "PLAIN"})
            response = self.call(user, "SaslAuthenticate", {"AuthBytes": f"\0{user}\0secret".encode()})
            expect(is_success(response), f"{user} cannot authenticate: {response}")
        return exchange(self.connections[user], api, request, version)

    def ask(self, user: str, api: str, case: str, request: Message, version: int | None = None) -> Message:
        try:
            response = self.call(user, api, request, version)
        except ConnectionError:
            self.connections.pop(user).close()
            response = CLOSED
        name = f"{api} ({'newest' if version is None else f'v{version}'}) | {case} | {self.state} | {user}"
        # Without the name of the API, no order counts. Kafka lists denied topics in hash order.
        self.answers[name] = response if response is CLOSED else Normalizer().value("", "", compared(response))
        return response

    def ask_everyone(self, asked: Iterable[Request]) -> None:
        for api, case, request, since in asked:
            versions = stable_versions(api)
            for user in principals():
                for version in {max(versions[0], since), versions[-1]}:
                    self.ask(user, api, case, request, version)

    def wait(self, api: str, request: Message, holds: Callable[[Message], bool] = is_success, version: int | None = None) -> None:
        until(lambda: holds(self.call("admin", api, request, version)), f"{api} does not reach the expected state", WAIT_SECONDS)

    def await_acls(self, count: int) -> None:
        self.wait("DescribeAcls", ANY_ACL, lambda response: sum(len(each["Acls"]) for each in response["Resources"]) == count)

    def await_topic(self, name: str, topic_id: str) -> None:
        self.wait("Metadata", {"Topics": [{"Name": None, "TopicId": topic_id}]})
        self.wait("ListOffsets", {"ReplicaId": -1, "Topics": [{"Name": name, "Partitions": [{"Timestamp": -1}]}]})

    def create_topic(self, name: str) -> str:
        topic_id: str = self.call("admin", "CreateTopics", {"Topics": [new_topic(name, [[1]])]})["Topics"][0]["TopicId"]
        self.await_topic(name, topic_id)
        return topic_id

    def create_resources(self) -> None:
        self.ids = {name: self.create_topic(name) for name in TOPICS}
        for key_type in (0, 1):
            self.wait("FindCoordinator", {"KeyType": key_type, "CoordinatorKeys": ["any"]})
        for group in (OFFSETS, "secret"):
            commit = requests.commit(self.ids, group)
            self.wait("OffsetCommit", {**commit, "Topics": commit["Topics"][:2]})
        for api, join in {"ConsumerGroupHeartbeat": requests.heartbeat(MEMBERS, TOPICS, 0),
                          "ShareGroupHeartbeat": requests.share_heartbeat(requests.WORKERS, TOPICS, 0)}.items():
            self.wait(api, join, lambda response: len((response["Assignment"] or {}).get("TopicPartitions", ())) == len(TOPICS))
        for epoch in (0, -1):
            self.wait("ShareGroupHeartbeat", requests.share_heartbeat(requests.IDLE, ["app.missing"], epoch))
        self.wait("InitProducerId", {"TransactionalId": "secret", "TransactionTimeoutMs": 3_600_000})
        producer = self.call("admin", "InitProducerId", {"TransactionalId": TRANSACTION, "TransactionTimeoutMs": 3_600_000})
        transaction = {"TransactionalId": TRANSACTION, "ProducerId": producer["ProducerId"], "ProducerEpoch": producer["ProducerEpoch"],
                       "Topics": requests.named(Partitions=[0])[:2]}
        self.wait("AddPartitionsToTxn", {"Transactions": [transaction]})

    def ask_share_sessions(self) -> None:
        """Responses have only the ids of topics, so each topic gets a session of its own."""
        for user, version, name in itertools.product(principals(), stable_versions("ShareFetch"), TOPICS):
            for api, case, request in requests.share_session(self.ids[name]):
                self.ask(user, api, f"{name}, {case}", request, version)

    def ask_deletions_and_creations(self) -> None:
        """These requests change something if they are allowed. A deleted topic is replaced by one with another name."""
        for by in ("name", "id"):
            name, topic_id = "", ""
            for user in (user for user in principals() if user.startswith(("only-", "without-topic"))):
                if not name:
                    name = f"app.deleted-by-{by}-{user}"
                    topic_id = self.create_topic(name)
                request = delete_topic(name) if by == "name" else {"Topics": [{"TopicId": topic_id}], "TimeoutMs": 100_000}
                if is_success(self.ask(user, "DeleteTopics", f"by {by}", request)):
                    name = ""
        for user in (user for user in principals() if "Create" in user or "Describe" in user):
            self.ask(user, "Metadata", "creation", {"Topics": [{"Name": f"app.created-{user}"}], **requests.OPERATIONS})

    def ask_filters(self) -> None:
        filters: dict[str, Message] = {
            "all": {}, "principal": {"PrincipalFilter": "User:producer"}, "host": {"HostFilter": "127.0.0.2"},
            "operation": {"Operation": OPERATIONS["Alter"]}, "denials": {"PermissionType": DENY, "ResourceTypeFilter": TYPES["group"]},
            **{f"undefined {field}": {field: 99} for field in ("ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType")},
            **{f"pattern type {pattern} of {name}": {"PatternTypeFilter": pattern, "ResourceNameFilter": name}
               for pattern in (ANY, MATCH, LITERAL, PREFIXED) for name in (TOPICS[0], PREFIX, "*", None)}}
        for case, fields in filters.items():
            self.ask("admin", "DescribeAcls", case, {**ANY_ACL, **fields})
            if case.startswith("undefined"):
                self.ask("admin", "DeleteAcls", case, {"Filters": [{**ANY_ACL, **fields}]})

    def ask_invalid_acls(self) -> None:
        existing = {**acl("topic", "Read"), "Principal": "User:only-topic-Read"}
        changes: list[tuple[str, object]] = [("ResourceType", TYPES["cluster"]), ("ResourceName", ""), ("Principal", "alice"),
                                             ("ResourcePatternType", MATCH)]
        changes += [(field, code) for field in ("ResourceType", "ResourcePatternType", "Operation", "PermissionType") for code in (ANY, 99)]
        for field, value in changes:
            self.ask("admin", "CreateAcls", f"{field} {value!r}", {"Creations": [existing, {**existing, field: value}, existing]})


def run(broker: Broker) -> Answers:
    """Returns the answers of a new broker with `SETTINGS`, before and after a restart with `allow.everyone.if.no.acl.found`."""
    matrix = Matrix(broker.port)
    acls = [{**each, "Principal": f"User:{user}"} for user, own in principals().items() for each in own]
    acls += [{**acl("group", "Describe", MEMBERS), "Principal": "User:*"}, {**acl("topic", "All"), "Principal": "Group:unlisted"}]
    with broker:
        matrix.create_resources()
        matrix.wait("CreateAcls", {"Creations": acls})
        matrix.await_acls(len(acls))
        matrix.ask_everyone(requests.all_requests(matrix.ids))
        matrix.ask_share_sessions()
        matrix.ask_invalid_acls()
        matrix.ask_filters()
        matrix.ask_deletions_and_creations()
        # While a wildcard exists, every resource of its type has an ACL.
        wildcards = {**ANY_ACL, "ResourceNameFilter": "*"}
        matrix.ask("admin", "DeleteAcls", "wildcards", {"Filters": [wildcards, {**wildcards, "PermissionType": DENY}]})
    broker.overrides["allow.everyone.if.no.acl.found"] = "true"
    matrix.state, matrix.connections = "allow by default", {}
    with broker:
        for name, topic_id in matrix.ids.items():
            matrix.await_topic(name, topic_id)
        matrix.wait("DescribeGroups", {"Groups": [OFFSETS]})
        matrix.wait("InitProducerId", {"TransactionalId": None})
        matrix.ask("admin", "DescribeAcls", "all", ANY_ACL)
        matrix.ask_everyone(requests.basic_requests(matrix.ids))
    return matrix.answers
