"""The application of `CopyLoop.java` with librdkafka, which uses the classic transaction protocol. It has the same arguments."""

import itertools
import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition


def retried(call, *arguments):
    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def main(brokers, source, output):
    common = {"bootstrap.servers": brokers, "reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200, "log_level": 3}
    # When librdkafka 2.16 bootstraps again, it drops a pending AddPartitionsToTxn request and waits until the transaction times out.
    producer = Producer({**common, "transactional.id": output, "metadata.recovery.strategy": "none"})
    consumer = Consumer({**common, "group.id": output, "group.instance.id": "only", "auto.offset.reset": "earliest",
                         "enable.auto.commit": False, "fetch.wait.max.ms": 50})
    retried(producer.init_transactions)
    consumer.subscribe([source])
    for count in itertools.count(1):
        while not (messages := [message for message in consumer.consume(100, 0.05) if not message.error()]):
            pass
        first = {message.partition(): message.offset() for message in reversed(messages)}
        last = {message.partition(): message.offset() for message in messages}
        offsets = [TopicPartition(source, partition, offset + 1) for partition, offset in last.items()]
        producer.begin_transaction()
        try:
            for message in messages:
                producer.produce(output, message.value(), partition=message.partition())
            producer.flush()
            retried(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata())
            if count % 4:
                retried(producer.commit_transaction)
                print("committed", flush=True)
                continue
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            print(error, file=sys.stderr)
        retried(producer.abort_transaction)
        for partition, offset in first.items():
            consumer.seek(TopicPartition(source, partition, offset))


if __name__ == "__main__":
    main(*sys.argv[1:])
