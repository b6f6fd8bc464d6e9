"""A client of all brokers of a cluster that keeps their answers."""

import base64
import io
from collections.abc import Iterable, Iterator

from check import expect
from checks import wire
from cluster import Cluster

from .normalize import Normalizer
from .schemas import Codec, Message, schemas, stable_versions

# No request waits for anything, so only a broker that hangs reaches this limit.
RESPONSE_SECONDS = 120
CLOSED = {"connection": "closed"}
# The id of every topic that was never created.
UNKNOWN_ID = "0" * 30 + "ff"


class Probe:
    """`answers` has the normalized responses by `API age (version) | case | state | broker`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.state, self.age = cluster, "", "newest"
        # The brokers that can answer.
        self.brokers = list(cluster.brokers)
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

    def name_topic(self, name: str, topic_id: str) -> None:
        self.topic_ids[name] = topic_id
        # Error messages have ids in Base64.
        for text in (topic_id, base64.urlsafe_b64encode(bytes.fromhex(topic_id)).decode().rstrip("=")):
            self.normalizer.aliases[text] = f"id of {name}"

    def topic(self, name: str, field: str = "Name") -> Message:
        """The fields that identify a topic, in APIs that have changed from names to ids."""
        return {field: name, "TopicId": self.topic_ids.get(name, UNKNOWN_ID)}

    def call(self, broker: int, api: str, request: Message, version: int | None = None) -> Message:
        """Returns the response to a request, by default in the newest version."""
        version = stable_versions(api)[-1] if version is None else version
        codec = Codec(f"{api}Request", version)
        if broker not in self.connections:
            self.connections[broker] = wire.Connection(self.cluster.brokers[broker].port, RESPONSE_SECONDS)
        try:
            body = self.connections[broker].call(codec.schema["apiKey"], version, codec.encode(request), flexible=codec.is_flexible)
        except ConnectionError:
            self.connections.pop(broker).close()
            return CLOSED
        data = io.BytesIO(body)
        if codec.is_flexible and api != "ApiVersions":
            expect(data.read(1) == b"\0", f"{api} v{version}: the response header has tagged fields")
        response = Codec(f"{api}Response", version).decode(data)
        expect(not data.read(), f"{api} v{version}: there are bytes after the response")
        return response

    def ask(self, api: str, case: str, request: Message, at: Iterable[int] | None = None, since: int = 0) -> Message:
        """Keeps the answers of the brokers `at`, by default of all, and returns the last. `since` is the first version that can
        express the request."""
        versions = stable_versions(api)
        version = max(versions[0], since) if self.age == "oldest" else versions[-1]
        for broker in self.brokers if at is None else at:
            response = self.call(broker, api, request, version)
            name = f"{api} {self.age} (v{version}) | {case} | {self.state} | broker {broker}"
            expect(name not in self.answers, f"asked twice: {name}")
            self.answers[name] = response if response is CLOSED else self.normalizer.response(api, response)
        return response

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
