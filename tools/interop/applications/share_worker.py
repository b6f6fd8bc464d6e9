"""The application of `ShareWorker.java` with librdkafka, which has only one acquire mode and cannot renew locks."""

import sys
import time

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer


def work(consumer: ShareConsumer) -> None:
    messages = consumer.poll(1)
    received = time.time_ns() // 1_000_000
    for message in messages:
        plan = message.value().decode().split()[0]
        consumer.acknowledge(message, AcknowledgeType(int(plan[:message.delivery_count()][-1])))
    confirmed = {(at.topic, at.partition) for at, error in consumer.commit_sync(10).items() if error is None}
    for message in messages:
        at = message.topic(), message.partition()
        print(*at, message.offset(), received, message.delivery_count(), str(at in confirmed).lower(), message.value().decode())


def main(brokers: str, group: str, _mode: str, *topics: str) -> None:
    consumer = ShareConsumer({"bootstrap.servers": brokers, "group.id": group, "share.acknowledgement.mode": "explicit",
                              "max.poll.records": 50, "fetch.wait.max.ms": 200, "reconnect.backoff.max.ms": 200, "log_level": 4})
    consumer.subscribe(list(topics))
    while True:
        try:
            work(consumer)
        except KafkaException as error:
            print("error", error)
        sys.stdout.flush()


if __name__ == "__main__":
    main(*sys.argv[1:])
