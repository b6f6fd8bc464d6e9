"""Log aggregation: three services log to one topic, and one consumer shows and counts all their lines."""

import logging
import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from logging import ERROR, INFO, WARNING

from common import Event, Service, Topic, pause, run, say

LINES = {
    "web": [(INFO, "GET /cart 200"), (INFO, "POST /checkout 200"), (WARNING, "GET /favicon.ico 404"), (ERROR, "POST /checkout 502")],
    "payments": [(INFO, "charged 24.90"), (WARNING, "the bank is slow"), (ERROR, "the bank does not answer"), (INFO, "charged 7.50")],
    "search": [(INFO, "12 results for mugs"), (INFO, "index refreshed"), (WARNING, "no results for taepot"), (INFO, "3 results for tea")],
}
LEVELS = ["INFO", "WARNING", "ERROR"]
counts: Counter[tuple[str, str]] = Counter()


class KafkaHandler(logging.Handler):
    """Sends the lines of Python's loggers to a topic. The key keeps the lines of each service in order."""

    def __init__(self, topic: Topic) -> None:
        super().__init__()
        self.topic = topic

    def emit(self, record: logging.LogRecord) -> None:
        line = {"time": record.created, "service": record.name, "level": record.levelname, "text": record.getMessage()}
        self.topic.publish(record.name, line)


def work(service: str) -> None:
    """Imitates a service, which logs as usual and knows nothing about Kafka."""
    for level, text in LINES[service]:
        pause(random.uniform(0.3, 2))
        logging.getLogger(service).log(level, text)


def collect(line: Event) -> None:
    counts[line["service"], line["level"]] += 1
    say(f"{time.strftime('%H:%M:%S', time.localtime(line['time']))}  {line['service']:<9} {line['level']:<8} {line['text']}")


def main() -> None:
    topic = Topic("example-logs", partitions=3)
    collector = Service(topic, "example-log-collector", collect)
    collector.wait_until_assigned()

    logging.basicConfig(level=INFO, handlers=[KafkaHandler(topic)])
    with ThreadPoolExecutor() as services:
        list(services.map(work, LINES))

    collector.wait_until_caught_up()
    say("\nservice " + "".join(f"{level:>9}" for level in LEVELS))
    for service in LINES:
        say(f"{service:<8}" + "".join(f"{counts[service, level]:>9}" for level in LEVELS))


if __name__ == "__main__":
    run(main)
