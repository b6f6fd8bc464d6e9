"""What all examples share: a topic of JSON events, and services that consume it. The client is confluent-kafka."""

import json
import os
import re
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

Event = dict[str, Any]

BROKERS = os.environ.get("KAFKA_BROKERS", "localhost:9092")
SPEED = os.environ.get("SPEED", "1")
# Errors are raised as exceptions, so the client need not log them.
CLIENT: dict[str, Any] = {"bootstrap.servers": BROKERS, "log_level": 2}
TIMEOUT = 10
stopping = threading.Event()


class Topic:
    """Creates a topic unless it exists, and publishes to it."""

    def __init__(self, name: str, partitions: int) -> None:
        self.name = name
        admin = AdminClient(CLIENT)
        if name not in admin.list_topics(timeout=TIMEOUT).topics:
            admin.create_topics([NewTopic(name, partitions)])[name].result()
        # Idempotence keeps the order of events, and stores each one once, also when the producer has to retry.
        self.producer = Producer({**CLIENT, "enable.idempotence": True, "delivery.timeout.ms": TIMEOUT * 1000})

    def publish(self, key: str, event: Event) -> None:
        """Sends an event in the background. Events with the same key go to the same partition, which keeps their order."""
        self.producer.produce(self.name, key=key, value=json.dumps(event), on_delivery=raise_if_failed)
        self.producer.poll(0)


def raise_if_failed(error: KafkaError | None, _message: Message) -> None:
    if error:
        raise KafkaException(error)


class Service:
    """A consumer in a thread. Each group receives every event, and the members of a group share the partitions."""

    def __init__(self, topic: Topic, group: str, handle: Callable[[Event], None]) -> None:
        self.topic, self.handle = topic, handle
        self.consumer = Consumer({
            **CLIENT,
            "group.id": group,
            "auto.offset.reset": "earliest",
            # Only events that were handled are committed, so a crash can repeat events, but cannot skip any.
            "enable.auto.offset.store": False,
            # The defaults are seconds, which would be dull to watch.
            "auto.commit.interval.ms": 50,
            "heartbeat.interval.ms": 100,
        })
        # This client is no member of the group, and only asks for offsets.
        self.observer = Consumer({**CLIENT, "group.id": group})
        self.assigned = threading.Event()
        self.thread = ThreadPoolExecutor().submit(self.consume)

    def consume(self) -> None:
        self.consumer.subscribe([self.topic.name], on_assign=lambda *_: self.assigned.set())
        try:
            while not stopping.is_set():
                if (message := self.consumer.poll(0.1)) is not None:
                    raise_if_failed(message.error(), message)
                    self.handle(json.loads(message.value() or ""))
                    self.consumer.store_offsets(message)
        finally:
            self.consumer.close()

    def lag(self) -> int:
        """Returns the number of published events that the group has not committed yet."""
        self.topic.producer.flush()
        name = self.topic.name
        partitions = self.observer.list_topics(name, TIMEOUT).topics[name].partitions
        lag = 0
        for committed in self.observer.committed([TopicPartition(name, partition) for partition in partitions], TIMEOUT):
            first, end = self.observer.get_watermark_offsets(committed, TIMEOUT)
            lag += end - max(first, committed.offset)
        return lag

    def wait_until_assigned(self) -> None:
        self.wait_until(self.assigned.is_set)

    def wait_until_caught_up(self) -> None:
        self.wait_until(lambda: self.lag() == 0)

    def wait_until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            if self.thread.done():
                self.thread.result()  # Raises the exception that ended the consumer.
            time.sleep(0.05)


def pause(seconds: float) -> None:
    time.sleep(seconds / int(SPEED))


def say(text: str) -> None:
    """Prints with a single write, so that threads do not mix their lines. Events can be from anybody, so escapes are replaced."""
    sys.stdout.write("".join(character if character.isprintable() or character == "\n" else "?" for character in text) + "\n")


def run(main: Callable[[], None]) -> None:
    """Runs an example until it ends or Ctrl-C is pressed. Then its consumers commit and leave their groups."""
    if not re.fullmatch("[1-9][0-9]{0,2}", SPEED):
        sys.exit(f"SPEED must be a whole number from 1 to 999, not {SPEED!r}")
    try:
        say(f"connecting to {BROKERS}")
        main()
    except KeyboardInterrupt:
        sys.exit(130)
    except KafkaException as error:
        sys.exit(f"cannot use the broker at {BROKERS}: {error.args[0].str()} (start one, or set KAFKA_BROKERS=host:port)")
    finally:
        stopping.set()
        # If the broker is gone, the consumers would wait for it to commit.
        deadline = threading.Timer(TIMEOUT, os._exit, [1])
        deadline.daemon = True
        deadline.start()
