"""A client of all brokers of a cluster that keeps their answers."""

import base64
import io
from collections.abc import Callable, Iterable, Iterator

from check import expect
from checks import wire
from checks.confluent import until
from cluster import Cluster

from .normalize import Normalizer
from .schemas import Codec, Message, schemas, stable_versions

# No request waits for anything, so only a broker that hangs reaches this limit.
RESPONSE_SECONDS = 120
WAIT_SECONDS = 120
CLOSED = {"connection": "closed"}
# The id of every topic that was never created.
UNKNOWN_ID = "0" * 30 + "ff"


def base64_id(topic_id: str) -> str:
    return base64.urlsafe_b64encode(bytes.fromhex(topic_id)).decode().rstrip("=")


def error_codes(value: object) -> list[int]:
    if isinstance(value, list):
        return [code for item in value for code in error_codes(item)]
    if isinstance(value, dict):
        return [value.get("ErrorCode", 0), *error_codes(list(value.values()))]
    return []


def is_success(response: Message) -> bool:
    return response is not CLOSED and not any(error_codes(response))


def exchange(connection: wire.Connection, api: str, request: Message, version: int | None = None) -> Message:
    """Sends a request, by default in the newest version, and decodes the response."""
    version = stable_versions(api)[-1] if version is None else version
    codec = Codec(f"{api}Request", version)
    data = io.BytesIO(connection.call(codec.schema["apiKey"], version, codec.encode(request), flexible=codec.is_flexible))
    if codec.is_flexible and api != "ApiVersions":
        expect(data.read(1) == b"\0", f"{api} v{version}: the response header has tagged fields")
    response = Codec(f"{api}Response", version).decode(data)
    expect(not data.read(), f"{api} v{version}: there are bytes after the response")
    return response


class Probe:
    """`answers` has the normalized responses by `API age (version) | case | state | broker`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.state, self.age = cluster, "", "newest"
        # The brokers that can answer.
        self.brokers = list(cluster.brokers)
        # Versions that replace those of the age.
        self.versions: dict[str, int] = {}
        self.topic_ids: dict[str, str] = {}
        self.answers: dict[str, Message] = {}
        self.connections: dict[int, wire.Connection] = {}
        self.normalizer = Normalizer()
        self.normalizer.aliases = {str(cluster.directory): "directory", cluster.id: "cluster id",
                                   **{f":{node.port}": f":port of {node.id}" for node in cluster.nodes}}

    def ages(self) -> Iterator[str]:
        """Makes the body of a loop use the oldest version of each API, and then the newest."""
        for age in ("oldest", "newest"):
            self.age = age
            yield age

    def clients(self, versions: dict[str, dict[str, int]]) -> Iterator[str]:
        """Makes the body of a loop use the versions of each named client, and the newest ones of other APIs."""
        for self.age, self.versions in versions.items():
            yield self.age
        self.age, self.versions = "newest", {}

    def name_topic(self, name: str, topic_id: str) -> None:
        self.topic_ids[name] = topic_id
        # Error messages have ids in Base64.
        for text in (topic_id, base64_id(topic_id)):
            self.normalizer.aliases[text] = f"id of {name}"

    def topic(self, name: str, field: str = "Name") -> Message:
        """The fields that identify a topic, in APIs that have changed from names to ids."""
        return {field: name, "TopicId": self.topic_ids.get(name, UNKNOWN_ID)}

    def call(self, broker: int, api: str, request: Message, version: int | None = None) -> Message:
        """Returns the response to a request, by default in the newest version."""
        if broker not in self.connections:
            self.connections[broker] = wire.Connection(self.cluster.brokers[broker].port, RESPONSE_SECONDS)
        try:
            return exchange(self.connections[broker], api, request, version)
        except ConnectionError:
            self.connections.pop(broker).close()
            return CLOSED

    def succeed(self, api: str, request: Message, broker: int = 1) -> Message:
        response = self.call(broker, api, request)
        expect(is_success(response), f"{self.state}: {api} failed: {response}")
        return response

    def wait(self, what: str, api: str, request: Message, holds: Callable[[Message], bool], at: list[int] | None = None) -> None:
        for broker in at or self.brokers:
            until(lambda broker=broker: holds(self.call(broker, api, request)), f"{self.state}: broker {broker} does not reach: {what}",
                  WAIT_SECONDS)

    def ask(self, api: str, case: str, request: Message, at: Iterable[int] | None = None, since: int = 0) -> Message:
        """Keeps the answers of the brokers `at`, by default of all, and returns the last. `since` is the first version that can
        express the request."""
        versions = stable_versions(api)
        version = self.versions.get(api, max(versions[0], since) if self.age == "oldest" else versions[-1])
        for broker in self.brokers if at is None else at:
            response = self.call(broker, api, request, version)
            name = f"{api} {self.age} (v{version}) | {case} | {self.state} | broker {broker}"
            expect(name not in self.answers, f"asked twice: {name}")
            self.answers[name] = response if response is CLOSED else self.normalizer.response(api, response)
        return response

    def repeat(self, what: str, attempt: Callable[[], bool]) -> None:
        """Repeats an attempt, which asks one question, until it succeeds. Keeps only the last answer."""
        def succeeds() -> bool:
            if not (has_succeeded := attempt()):
                discarded.append(self.answers.popitem())
            return has_succeeded

        discarded: list[tuple[str, Message]] = []
        until(succeeds, lambda: f"{self.state}: {what} is not reached: {discarded[-1]}", WAIT_SECONDS)

    def unasked(self) -> list[str]:
        """The oldest and newest versions that the brokers announce, but that no request has used."""
        names = {schema["apiKey"]: name.removesuffix("Request") for name, schema in schemas().items() if schema["type"] == "request"}
        asked = {(name.split()[0], name.split()[2]) for name in self.answers}
        missing = []
        for served in self.call(self.brokers[0], "ApiVersions", {"ClientSoftwareName": "a", "ClientSoftwareVersion": "1"})["ApiKeys"]:
            api = names[served["ApiKey"]]
            common = [version for version in stable_versions(api) if served["MinVersion"] <= version <= served["MaxVersion"]]
            missing += [f"{api} v{version}" for version in {common[0], common[-1]} if (api, f"(v{version})") not in asked]
        return missing
