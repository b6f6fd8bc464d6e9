"""Sends each request to a controller of Apache Kafka and to one of millrace, and compares their responses and their metadata."""

import copy
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any

from check import expect
from checks import wire
from checks.confluent import until

from .compare import differing_fields
from .metadata_log import MetadataLog
from .normalize import Normalizer
from .probe import RESPONSE_SECONDS, UNKNOWN_ID, WAIT_SECONDS, error_codes, exchange
from .schemas import Message

REQUEST_TIMED_OUT = 7
# A value of a request that differs between the controllers.
Local = Callable[[MetadataLog], Any]
# The settings in a response to CreateTopics are compared elsewhere, and broker epochs in the metadata.
UNCOMPARED = ("ErrorMessage", "Configs", "BrokerEpoch")


def topic_id(name: str) -> Local:
    """The id of the latest topic with this name, which may have been deleted."""
    return lambda log: log.topic_ids.get(name, UNKNOWN_ID)


def broker_epoch(broker: int, age: int = 0) -> Local:
    """The epoch of the latest registration of a broker, or of an earlier one."""
    return lambda log: [0, 0, *log.broker_epochs[broker]][-1 - age]


def resolve(value: Any, log: MetadataLog) -> Any:
    if isinstance(value, dict):
        return {name: resolve(member, log) for name, member in value.items()}
    if isinstance(value, list):
        return [resolve(item, log) for item in value]
    return value(log) if callable(value) else value


def comparable(value: Any) -> Any:
    """Leaves out the order of an entity's parts, and the topics without results that Kafka lists after an election."""
    if isinstance(value, dict):
        return {name: comparable(member) for name, member in value.items() if name not in UNCOMPARED}
    if isinstance(value, list) and value and isinstance(value[0], dict):
        items = [comparable(item) for item in value if item.get("PartitionResult") != []]
        return sorted(items, key=repr) if "EntityType" in value[0] else items
    return value


def is_moving(partition: Message) -> bool:
    return bool(partition["AddingReplicas"] or partition["RemovingReplicas"])


def documented_difference(step: str, old: Message, kafka: Message, ours: Message) -> str | None:
    """Names the difference of a partition after a step, if docs/reference/controllers.md lists it."""
    eligible = [each for each in kafka["EligibleLeaderReplicas"] if each in kafka["Replicas"]]
    if ours == kafka | {"EligibleLeaderReplicas": eligible}:
        return "a removed replica is not eligible"
    if step == "assign_directory" and kafka == ours | {"PartitionEpoch": ours["PartitionEpoch"] + 1}:
        return "one change for a lost replica"
    if step == "replace_reassignment" and is_moving(old):
        return "a replaced reassignment is forgotten"
    is_tidied = is_moving(ours) and not is_moving(kafka) or ours["Leader"] >= 0 and ours["EligibleLeaderReplicas"] and not eligible
    has_failed = ours["Leader"] == kafka["Leader"] == old["Leader"] and (step == "elect" or old["Leader"] < 0)
    if is_tidied and has_failed and kafka["PartitionEpoch"] == ours["PartitionEpoch"] + 1:
        return "a failed election changes nothing"
    return None


class ControllerPair:
    """`state` is the metadata on which both controllers agreed after the last step."""

    def __init__(self, ports: Iterable[int]) -> None:
        self.kafka, self.ours = self.logs = [MetadataLog(wire.Connection(port, RESPONSE_SECONDS)) for port in ports]
        for log in self.logs:
            until(lambda log=log: log.catch_up() and log.state["features"], "a controller does not become active", WAIT_SECONDS)
        self.state = copy.deepcopy(self.kafka.state)
        # How often each API has returned each error code, and each documented difference has occurred.
        self.outcomes: Counter[tuple[str, int]] = Counter()
        self.documented: Counter[str] = Counter()
        self.requests: list[str] = []
        self.differences: list[tuple[str, Any, Any]] = []

    def send(self, api: str, request: Message, version: int | None = None) -> list[Message]:
        """Returns both responses without comparing them."""
        kafka, ours = (exchange(log.connection, api, resolve(request, log), version) for log in self.logs)
        # Kafka drops a heartbeat that has waited in its queue for half of the heartbeat interval.
        while api == "BrokerHeartbeat" and kafka["ErrorCode"] == REQUEST_TIMED_OUT:
            kafka = exchange(self.kafka.connection, api, resolve(request, self.kafka), version)
        return [kafka, ours]

    def call(self, api: str, request: Message, version: int | None = None) -> Message:
        """Returns Kafka's response. `compare` reports if the other one differs."""
        kafka, ours = self.send(api, request, version)
        self.outcomes[api, max(error_codes(kafka))] += 1
        if api != "BrokerHeartbeat" or kafka != ours:
            self.requests.append(f"{api} {resolve(request, self.kafka)}")
        if kafka != ours:
            self.differences += differing_fields(api, *(Normalizer().response(api, comparable(each)) for each in (kafka, ours)))
        return kafka

    def catch_up(self) -> None:
        expect(all(log.catch_up() for log in self.logs), "a controller has stopped leading")

    def delete_topics(self, names: Iterable[str]) -> None:
        self.send("DeleteTopics", {"Topics": [{"Name": name} for name in names], "TimeoutMs": 60_000})

    def forget_step(self) -> None:
        self.requests, self.differences = [], []

    def compare(self, step: str, place: str) -> None:
        """Expects equal responses during a step, and equal metadata as of `catch_up`. Deletes topics that differ as documented."""
        theirs, ours = self.kafka.state["topics"], self.ours.state["topics"]
        differing = [(name, index, old) for name, topic in self.state["topics"].items() for index, old in topic.items()
                     if name in theirs and name in ours and theirs[name][index] != ours[name][index]]
        reasons = [documented_difference(step, old, theirs[name][index], ours[name][index]) for name, index, old in differing]
        if reasons and all(reasons):
            self.documented.update(reasons)
            self.differences = [each for each in self.differences if not each[0].startswith(("ElectLeaders", "ListPartitionReassignments"))]
            self.delete_topics({name for name, _, _ in differing})
            self.catch_up()
        found = [*self.differences, *differing_fields("", self.kafka.state, self.ours.state)]
        expect(not found, "\n".join([f"{place}: {step}", *self.requests, *(f"{name}-{index} was {old}" for name, index, old in differing),
                                     *(f"{field} is {other!r}, with Kafka {kafka!r}" for field, kafka, other in found)]))
        self.state = copy.deepcopy(self.kafka.state)
        self.forget_step()
