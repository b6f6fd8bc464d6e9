"""Runs the programs of docs/examples with the commands of its README, and compares their output with their topics."""

import json
import os
import re
import sys
import time
from collections import Counter, defaultdict

import provision
from check import FRESH, check, expect
from client import run

from .confluent import consumer

LAUNCHER = provision.ROOT / "docs" / "examples" / "run.py"
# The first run installs the client.
OPTIONS = {"needs": ("venv",), "stage": FRESH, "seconds": 150}


def launch(broker, name, speed="10", code=0):
    environment = dict(os.environ, KAFKA_BROKERS=broker.bootstrap, SPEED=speed, XDG_CACHE_HOME=str(provision.CACHE))
    return run([sys.executable, LAUNCHER, name], env=environment, seconds=120, code=code)


def example(context, name, topic, groups):
    """Runs an example on a new broker. Returns its output and the events in its topic, all of which its groups must have committed."""
    from confluent_kafka import TopicPartition
    with context.fresh({"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "4"}) as context.broker:
        output, errors = launch(context.broker, name)
        expect(all(line.startswith("installing ") for line in errors.splitlines()), f"{name} printed errors:\n{errors}")
        reader = consumer(context, "check", **{"fetch.wait.max.ms": 10})
        partitions = [TopicPartition(topic, number, 0) for number in reader.list_topics(topic, 30).topics[topic].partitions]
        ends = [reader.get_watermark_offsets(partition, 30)[1] for partition in partitions]
        for group in groups:
            observer = consumer(context, group)
            committed = [max(0, partition.offset) for partition in observer.committed(partitions, 30)]
            expect(committed == ends, f"{group} has committed {committed} of {ends}")
        reader.assign(partitions)
        messages = reader.consume(sum(ends), 30)
        expect(messages and len(messages) == sum(ends), f"read {len(messages)} of {sum(ends)} events of {topic}")
        return output, [json.loads(message.value()) for message in messages]


def same(found, wanted, output):
    expect(found == wanted, f"found {found} instead of {wanted}; output:\n{output[-3000:]}")


@check("examples: two services handle every order, each in its own group", **OPTIONS)
def orders(context):
    output, events = example(context, "orders", "example-orders", ["example-inventory", "example-notifications"])
    same(sorted(event["id"] for event in events), [1, 2, 3, 4, 5], output)
    same(sorted(re.findall(r"^inventory +reserved order (\d+)", output, re.MULTILINE)), list("12345"), output)
    confirmed = re.findall(r"^notifications +confirmed order (\d+) to (\w+)$", output, re.MULTILINE)
    same(sorted(confirmed), sorted((str(event["id"]), event["customer"]) for event in events), output)
    same(output.splitlines()[-1], "in stock: 42 mugs, 73 spoons, 9 teapots", output)
    _, errors = launch(context.broker, "orders", speed="0", code=1)
    same(errors, "SPEED must be a whole number from 1 to 999, not '0'\n", errors)


@check("examples: the logs of three services are collected from one topic", **OPTIONS)
def logs(context):
    output, events = example(context, "logs", "example-logs", ["example-log-collector"])
    shown = re.findall(r"^\d\d:\d\d:\d\d +(\w+) +(\w+) +(.*)$", output, re.MULTILINE)
    logged = [(event["service"], event["level"], event["text"]) for event in sorted(events, key=lambda event: event["time"])]
    # Sorting is stable, so this compares the order of each service's lines too.
    same(sorted(shown, key=lambda line: line[0]), sorted(logged, key=lambda line: line[0]), output)
    same([" ".join(line.split()) for line in output.splitlines()[-3:]], ["web 2 1 1", "payments 2 1 1", "search 3 1 0"], output)


@check("examples: activity is counted per minute, and shown while it arrives", **OPTIONS)
def analytics(context):
    output, events = example(context, "analytics", "example-activity", ["example-analytics"])
    minutes = defaultdict(list)
    for event in sorted(events, key=lambda event: event["time"]):
        minutes[time.strftime("%H:%M", time.localtime(event["time"]))].append(event)
    wanted = []
    for minute, its in minutes.items():
        actions = Counter(event["action"] for event in its)
        wanted.append([minute, *map(str, (len({event["user"] for event in its}), actions["view"], actions["cart"], actions["buy"]))])
    tables = [[row.split()[:5] for row in table.splitlines()[1:]] for table in output.split("\n\n")[1:]]
    same(len(wanted), 5, output)
    same(tables[-1], wanted, output)
    expect(all(wanted[:count] in tables for count in range(1, 5)), f"the table did not grow minute by minute:\n{output[-3000:]}")


@check("examples: a second consumer takes over alerts, which stay in order per user", **OPTIONS)
def notifications(context):
    output, events = example(context, "notifications", "example-alerts", ["example-alert-delivery"])
    deliveries = re.findall(r"consumer (\d) delivered alert (\d+) to (\w+)", output)
    same(len(deliveries), len(events), output)
    for user in ("ada", "ben", "cleo", "eva"):
        same([int(number) for _, number, to in deliveries if to == user], list(range(1, 15)), output)
    same(Counter(by for by, number, _ in deliveries if number == "14"), {"1": 2, "2": 2}, output)
    alone, shared = ([int(lag) for lag in re.findall(r"^lag +(\d+)", part, re.MULTILINE)] for part in output.split("consumer 2 has joined"))
    expect(max(alone) > 0 and shared[-1] == 0, f"the lag was {alone} with one consumer, and {shared} with two")


@check("examples: workers share a queue, retry a job and reject another", targets=("millrace",), **OPTIONS)
def jobs(context):
    output, events = example(context, "jobs", "example-jobs", [])
    failing = {"notes.txt": ["rejected"], "remote.jpg": ["released", "released", "done"]}
    wanted = [(event["file"], str(attempt), outcome) for event in events
              for attempt, outcome in enumerate(failing.get(event["file"], ["done"]), start=1)]
    same(len(wanted), 10, output)
    same(sorted(re.findall(r"^worker \d +(\S+) +attempt (\d) +(\w+)", output, re.MULTILINE)), sorted(wanted), output)
    same(output.splitlines()[-1], "all jobs are finished", output)
