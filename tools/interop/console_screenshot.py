#!/usr/bin/env python3
"""Makes docs/use/console.png: the overview of a cluster of three with real clients, one of which stops reading."""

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
from cluster import CombinedCluster
from console_tab import ConsoleTab

from target import TEST_SETTINGS, Millrace

RECORDS_PER_S = {"orders": 200, "payments": 100, "page-views": 700}
GROUPS = {"billing": ["orders"], "fraud-detection": ["payments", "page-views"], "warehouse": list(RECORDS_PER_S)}
TICK_S = 0.1


def run_clients(context: Context, stuck_after_s: float, stop: threading.Event) -> None:
    from confluent_kafka import Producer
    producer = Producer({"bootstrap.servers": context.bootstrap, "client.id": "storefront", "linger.ms": 20, **confluent.QUIET})
    commits = {"enable.auto.commit": True, "auto.commit.interval.ms": 1000}
    consumers = {group: confluent.consumer(context, group, **commits, **{"client.id": f"{group}-1"}) for group in GROUPS}
    for group, consumer in consumers.items():
        consumer.subscribe(GROUPS[group])
    began = time.monotonic()
    while not stop.wait(TICK_S):
        age = time.monotonic() - began
        for topic, rate in RECORDS_PER_S.items():
            for _ in range(round(rate * TICK_S * (1 + math.sin(age / 14) / 4 + math.sin(age / 5) / 10))):
                producer.produce(topic, json.dumps({"payload": random.randbytes(500).hex()}), f"customer-{random.randrange(10_000)}")
        producer.poll(0)
        for group, consumer in consumers.items():
            if group != "billing" or age < stuck_after_s:
                consumer.consume(10_000, 0)
    producer.flush(10)
    for consumer in consumers.values():
        consumer.close()


def capture(work: Path, seconds: int) -> None:
    address, stop = f"127.0.0.1:{kafka_node.free_port()}", threading.Event()
    cluster = CombinedCluster(work, {**TEST_SETTINGS, "millrace.wal.bytes": 64 << 20, "millrace.console.sample.interval.ms": 2000})
    cluster.brokers[1].overrides = {"millrace.admin.listener": address}
    context = Context(Millrace, work, cluster)
    with ConsoleTab(address) as tab, cluster:
        admin = confluent.admin(context)
        confluent.until(lambda: len(admin.list_topics(timeout=60).brokers) == 3, "brokers are missing", 60)
        for topic in RECORDS_PER_S:
            confluent.create(context, topic, 6, replicas=3)
        clients = threading.Thread(target=run_clients, args=(context, seconds / 2, stop))
        clients.start()
        try:
            time.sleep(seconds)
            tab.emulate("light", 1280, 700)
            tab.load(range="5m")
            tab.sees("attention", "Stuck")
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
