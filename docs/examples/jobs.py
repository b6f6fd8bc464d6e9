"""A work queue: three workers share one partition. A slow job delays no other one, and a failed job returns after a growing delay."""

import json
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from common import CLIENT, TIMEOUT, Event, Topic, pause, raise_if_failed, run, say, stopping
from confluent_kafka import AcknowledgeType, ShareConsumer
from confluent_kafka.admin import AdminClient
from confluent_kafka.admin._config import AlterConfigOpType, ConfigEntry, ConfigResource

GROUP = "example-thumbnails"
SETTINGS = {"share.auto.offset.reset": "earliest", "millrace.share.retry.backoff.ms": "500"}
FILES = ["panorama.jpg", "cat.jpg", "remote.jpg", "notes.txt", "dog.jpg", "beach.jpg", "cake.jpg", "garden.jpg"]
finished: set[str] = set()


def configure_group() -> None:
    """A share group has its settings on the broker, so all its members follow the same rules."""
    entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in SETTINGS.items()]
    client, group = AdminClient(CLIENT), ConfigResource("group", GROUP, incremental_configs=entries)
    client.incremental_alter_configs([group])[group].result()


def make_thumbnail(job: Event, attempt: int) -> tuple[AcknowledgeType, str]:
    if not job["file"].endswith(".jpg"):
        return AcknowledgeType.REJECT, "rejected: not an image"
    if job["file"] == "remote.jpg" and attempt < 3:
        return AcknowledgeType.RELEASE, "released: the download failed"
    pause(5 if job["file"] == "panorama.jpg" else 1)
    return AcknowledgeType.ACCEPT, "done"


def work(topic: Topic, number: int) -> None:
    with ShareConsumer({**CLIENT, "group.id": GROUP, "share.acknowledgement.mode": "explicit", "max.poll.records": 1}) as consumer:
        consumer.subscribe([topic.name])
        while not stopping.is_set():
            # The broker locks these records for this worker. If the worker crashes, another one gets them.
            for message in consumer.poll(0.1):
                raise_if_failed(message.error(), message)
                job, attempt = json.loads(message.value() or ""), message.delivery_count() or 1
                outcome, text = make_thumbnail(job, attempt)
                say(f"worker {number}  {job['file']:<12}  attempt {attempt}  {text}")
                consumer.acknowledge(message, outcome)
                for error in consumer.commit_sync(TIMEOUT).values():
                    if error:
                        raise error
                if outcome != AcknowledgeType.RELEASE:
                    finished.add(job["id"])


def main() -> None:
    topic = Topic("example-jobs", partitions=1)
    configure_group()
    jobs = {str(uuid.uuid4()): file for file in FILES}
    for key, file in jobs.items():
        topic.publish(key, {"id": key, "file": file})
        # A worker gets whole batches, so each job is sent in a batch of its own.
        topic.producer.flush()

    say(f"published {len(jobs)} jobs; the workers are joining their group")
    workers = [ThreadPoolExecutor().submit(work, topic, number) for number in (1, 2, 3)]
    while not finished.issuperset(jobs):
        for worker in workers:
            if worker.done():
                worker.result()  # Raises the exception that ended the worker.
        time.sleep(0.05)
    say("all jobs are finished")


if __name__ == "__main__":
    run(main)
