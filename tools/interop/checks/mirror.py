"""`millrace-tools cluster-mirrors`, and what consumers see in both clusters."""

import json
import subprocess
from typing import Any

from check import FRESH, Context, expect
from client import run
from cluster import Cluster, storage_tool

from target import TEST_SETTINGS, Broker

from . import confluent

OPTIONS = {"needs": ("venv",), "stage": FRESH, "targets": ("millrace",), "seconds": 300}
SETTINGS = TEST_SETTINGS | {"millrace.wal.bytes": 16 << 20, "transaction.state.log.num.partitions": 1,
                            "share.coordinator.state.topic.num.partitions": 1, "auto.create.topics.enable": "false"}
WAIT_SECONDS = 120
Side = Broker | Cluster


def node(context: Context, name: str, overrides: dict[str, object] | None = None) -> Broker:
    return context.fresh(SETTINGS | (overrides or {}), name)


def records(side: Side, topic: str, isolation: str = "read_committed") -> list[tuple[Any, ...]]:
    """The partition, offset, timestamp, key and value of each record."""
    from confluent_kafka import OFFSET_BEGINNING, TopicPartition
    reader = confluent.consumer(side, "comparison", **{"enable.partition.eof": True, "isolation.level": isolation, "check.crcs": True,
                                                       "fetch.wait.max.ms": 10})
    left, found = set(reader.list_topics(topic, WAIT_SECONDS).topics[topic].partitions), []
    reader.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in left])
    while left:
        message = reader.poll(WAIT_SECONDS)
        expect(message is not None, f"the partitions {left} of {topic} do not end")
        if message.error():
            expect(message.error().name() == "_PARTITION_EOF", f"{topic}: {message.error()}")
            left.discard(message.partition())
        else:
            found.append((message.partition(), message.offset(), message.timestamp(), message.key(), message.value()))
    reader.close()
    return sorted(found)


def write(side: Side, topic: str, count: int, partitions: int = 1, text: str = "record", **config: object) -> None:
    confluent.produce(side, topic, [(number % partitions, f"{text} {number}") for number in range(count)], **config)


class Mirror:
    """A mirror with the name `old`."""

    def __init__(self, context: Context, source: Side, destination: Side, settings: dict[str, object] | None = None) -> None:
        self.source, self.destination, self.file = source, destination, context.work / "mirror.properties"
        self.settings = {"bootstrap.servers": source.bootstrap, "mirror.refresh.interval.ms": 200} | (settings or {})

    def command(self, *arguments: object, code: int | None = 0, seconds: int = WAIT_SECONDS + 30) -> str:
        line = [storage_tool(), "cluster-mirrors", "--bootstrap-server", self.destination.bootstrap, "--mirror", "old", *arguments]
        return "".join(run(line, seconds=seconds, code=code))

    def configuration(self, changes: dict[str, object] | None = None) -> list[object]:
        self.file.write_text("".join(f"{name}={value}\n" for name, value in (self.settings | (changes or {})).items()))
        return ["--mirror-config", self.file]

    def expect_refusal(self, text: str, *arguments: object) -> None:
        message = self.command(*arguments, code=1)
        expect(text in message and "-secret" not in message, f"expected `{text}`: {message}")

    def start(self, pattern: str = ".*") -> str:
        self.command("--create", *self.configuration())
        return self.command("--start", "--topics", pattern)

    def switch(self, *arguments: object, code: int = 0) -> str:
        return self.command("--stop", "--quiet-ms", 300, "--timeout", WAIT_SECONDS * 1000, *arguments, code=code)

    def switch_despite(self, *texts: str) -> None:
        """Each text has to be part of one difference, and no others may exist."""
        refusal = json.loads(self.switch("--output", "json", code=1).splitlines()[0])
        expect("differences" in refusal, f"the switch has not compared the clusters: {refusal}")
        found = [it["detail"] for it in refusal["differences"]]
        expect(len(found) == len(texts) and all(any(text in it for it in found) for text in texts), f"expected {texts}: {found}")
        expect("MIRRORING" in self.command("--describe"), "a refused switch has opened the topics")
        self.switch("--accept-differences", refusal["differences_id"])

    def await_comparison(self, code: int) -> list[str]:
        """Waits until `--compare` has this exit code, and returns its differences."""
        line = [storage_tool(), "cluster-mirrors", "--bootstrap-server", self.destination.bootstrap, "--mirror", "old", "--compare"]
        results = []

        def has_code() -> bool:
            results.append(subprocess.run([*line, "--output", "json"], capture_output=True, text=True, timeout=WAIT_SECONDS, check=False))
            return results[-1].returncode == code
        confluent.until(has_code, lambda: f"expected the exit code {code}: {results[-1]}", WAIT_SECONDS)
        return [it["detail"] for it in json.loads(results[-1].stdout)["differences"]]

    def describe(self) -> dict[str, Any]:
        [mirror] = json.loads(self.command("--describe", "--output", "json"))["mirrors"]
        return mirror

    def await_text(self, *texts: str) -> None:
        def has_all() -> bool:
            described = self.command("--describe")
            return all(text in described for text in texts)
        confluent.until(has_all, lambda: f"expected {texts}: {self.command('--describe')}", WAIT_SECONDS)

    def await_copy(self, topic: str, isolation: str = "read_committed") -> list[tuple[Any, ...]]:
        """Waits until consumers see the same in both clusters."""
        expected = records(self.source, topic, isolation)
        expect(expected, f"{topic} has no records in the source")
        confluent.until(lambda: records(self.destination, topic, isolation) == expected,
                        lambda: f"{topic} differs: {self.command('--describe')}", WAIT_SECONDS)
        return expected
