#!/usr/bin/env python3
"""Makes docs/use/console.png: the page of a group of real consumers that falls behind, gets more members, and then is stuck."""

import argparse
import json
import math
import random
import site
import tempfile
import threading
import time
from pathlib import Path

import kafka_node
import provision
from check import Context
from checks import confluent
from console_tab import ConsoleTab

from target import TEST_SETTINGS, Millrace

TOPIC, GROUP = "orders", "billing"
RECORDS_PER_S = 300
# One consumer is too slow for the topic, and three catch up.
CONSUMER_RECORDS_PER_S = 220
# When each consumer starts and when it stops reading, as shares of the whole time.
SCHEDULE = {"billing-1": (0, math.inf), "billing-2": (0.3, 0.62), "billing-3": (0.3, math.inf)}


def run_clients(context: Context, seconds: int, stop: threading.Event) -> None:
    from confluent_kafka import Producer
    producer = Producer({"bootstrap.servers": context.bootstrap, **confluent.QUIET})
    commits = {"enable.auto.commit": True, "auto.commit.interval.ms": 1000}
    consumers = {}
    began = last = time.monotonic()
    while not stop.wait(0.5):
        now = time.monotonic()
        step, last, progress = now - last, now, (now - began) / seconds
        for number in range(round(RECORDS_PER_S * step * (1 + math.sin(progress * 40) / 5))):
            producer.produce(TOPIC, json.dumps({"cents": random.randrange(10_000)}), f"customer-{number}")
        producer.poll(0)
        for name, (start, end) in SCHEDULE.items():
            if start <= progress < end:
                if name not in consumers:
                    consumers[name] = confluent.consumer(context, GROUP, **commits, **{"client.id": name})
                    consumers[name].subscribe([TOPIC])
                consumers[name].consume(round(CONSUMER_RECORDS_PER_S * step), 0)
    producer.flush(10)
    for consumer in consumers.values():
        consumer.close()


def capture(work: Path, seconds: int) -> None:
    address, stop = f"127.0.0.1:{kafka_node.free_port()}", threading.Event()
    context = Context(Millrace, work)
    settings = {**TEST_SETTINGS, "millrace.admin.listener": address, "millrace.console.sample.interval.ms": 2000}
    with ConsoleTab(address) as tab, context.fresh(settings) as context.broker:
        confluent.create(context, TOPIC, 6)
        clients = threading.Thread(target=run_clients, args=(context, seconds, stop))
        clients.start()
        try:
            time.sleep(seconds)
            tab.emulate("light", 1280, 740)
            tab.load("group", name=GROUP, range="5m")
            tab.sees("is stuck")
            tab.until("!!document.querySelector('canvas')", "no chart is drawn")
            tab.settle()
            tab.screenshot(provision.ROOT / "docs/use/console.png", whole=False)
        finally:
            stop.set()
            clients.join()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=provision.ROOT / "target/release/millrace", help="path of the millrace binary")
    parser.add_argument("--seconds", type=int, default=310, help="how long the clients run first (default: 310)")
    arguments = parser.parse_args()
    Millrace.binary = arguments.binary.resolve()
    provision.venv()
    provision.chromium()
    for packages in provision.VENV.glob("lib/python*/site-packages"):
        site.addsitedir(str(packages))
    with tempfile.TemporaryDirectory(prefix="millrace-screenshot-") as work:
        capture(Path(work), arguments.seconds)


if __name__ == "__main__":
    main()
