"""Exactly-once applications give the exact result although they and the broker are killed."""

import random
import signal
import time

import provision
from check import FRESH, SEED, check

from target import TEST_SETTINGS

from .applications import PARTITIONS, Numbers, Output, StreamsCounter, expect_sequence, java_application
from .idempotent_producers import Process

NEEDS = ("venv", "jars", "applications")
SETTINGS = {**TEST_SETTINGS, "transaction.state.log.num.partitions": "4"}
STREAMS_KILLS = 10


class Killer:
    """Kills processes at random times, so that any phase of a transaction may be hit."""

    def __init__(self, context):
        self.context, self.random = context, random.Random(SEED)

    def restart_broker(self):
        time.sleep(self.random.uniform(0, 0.2))
        self.context.broker.kill()
        self.context.broker.start()

    def kill(self, client):
        time.sleep(self.random.uniform(0, 0.2))
        client.stop(signal.SIGKILL)


@check(f"exactly once: Kafka Streams with a state store has the exact result after {STREAMS_KILLS} kills of the broker", needs=NEEDS,
       stage=FRESH, seconds=400, quick=False)
def streams(context):
    with context.fresh(SETTINGS) as context.broker:
        killer, counter = Killer(context), StreamsCounter(context, Numbers(context, "numbers"))
        for kills in range(STREAMS_KILLS):
            counter.wait_for_progress(f"after {kills} kills")
            killer.restart_broker()
        context.note(f"{counter.finish()} records")


def copy_loops(context, rounds):
    """Each round kills the broker, and then the applications."""
    with context.fresh(SETTINGS) as context.broker:
        killer, numbers = Killer(context), Numbers(context, "numbers")
        python = [provision.VENV / "bin" / "python", provision.APPLICATION_SOURCES / "copy_loop.py"]
        commands = {"java": java_application("CopyLoop"), "librdkafka": python}
        outputs = {name: Output(context, name) for name in commands}

        def start(number):
            return {name: Process(context, f"{name}-{number}", [*command, context.bootstrap, numbers.topic, name])
                    for name, command in commands.items()}

        def wait_for_progress(what):
            count = numbers.count
            for name, client in clients.items():
                outputs[name].wait_for(count, client, what)

        clients = start(0)
        for number in range(1, rounds + 1):
            wait_for_progress(f"start {number}")
            killer.restart_broker()
            wait_for_progress(f"kill {number} of the broker")
            for client in clients.values():
                killer.kill(client)
            clients = start(number)
        count = numbers.finish()
        wait_for_progress("end")
        for name, output in outputs.items():
            for partition, values in enumerate(output.finish()):
                expect_sequence(f"{name}-{partition}", list(map(int, values)), list(range(partition, count, PARTITIONS)))
        context.note(f"{count} records")


@check("exactly once: copy loops of Java and librdkafka survive SIGKILL of the broker and of themselves", needs=NEEDS, stage=FRESH,
       seconds=240, quick=False)
def copy_loops_once(context):
    copy_loops(context, 1)


@check("exactly once: copy loops of Java and librdkafka survive 15 rounds of SIGKILL", needs=NEEDS, stage=FRESH, seconds=900,
       quick=False, long=True)
def copy_loops_repeatedly(context):
    copy_loops(context, 15)
