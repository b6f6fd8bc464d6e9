"""Runs the application of docs/quickstart: unmodified kafkajs on a broker with default settings."""

import os
import signal
import subprocess
import time

import provision
from check import FRESH, check, expect
from client import tool
from .kafka_tools import TOPICS

RECEIVED = "received from orders-0 at offset {}: New Order Created"


def app(context, broker, wanted):
    """Runs app.js until it prints `wanted`, then stops it with SIGINT. It must print nothing else."""
    log = context.work / "app.log"
    environment = dict(os.environ, KAFKA_BROKERS=broker.bootstrap.replace("127.0.0.1", "localhost"),
                       NODE_PATH=str(provision.NODE_MODULES / "node_modules"))
    with open(log, "wb") as out:
        process = subprocess.Popen(["node", provision.QUICKSTART / "app.js"], env=environment,
                                   stdin=subprocess.DEVNULL, stdout=out, stderr=subprocess.STDOUT)
    deadline = time.monotonic() + 40
    while wanted not in log.read_text() and process.poll() is None and time.monotonic() < deadline:
        time.sleep(0.05)
    time.sleep(0.3)
    if process.poll() is None:
        process.send_signal(signal.SIGINT)
    try:
        code = process.wait(15)
    except subprocess.TimeoutExpired:
        process.kill()
        code = "no exit code, because it had to be killed"
    text = log.read_text()
    expect(wanted in text, f"app.js did not print `{wanted}`; output:\n{text[-2000:]}")
    expect(code == 0, f"app.js exited with {code} after SIGINT; output:\n{text[-2000:]}")
    expect(text == f"sent\n{wanted}\n",
           f"the output is not what docs/start/quickstart.md shows:\n{text}")


@check("quickstart: kafkajs app.js, topic created with kafka-topics", needs=("kafkajs", "jars"), stage=FRESH,
       seconds=150)
def existing_topic(context):
    with context.fresh() as broker:
        tool(TOPICS, "--create", "--topic", "orders", "--bootstrap-server", broker.bootstrap)
        app(context, broker, RECEIVED.format(0))
        # The second run resumes from the committed offset and does not print the first record again.
        app(context, broker, RECEIVED.format(1))


@check("quickstart: kafkajs app.js, topic created by the application", needs=("kafkajs",), stage=FRESH,
       seconds=90)
def automatic_topic(context):
    with context.fresh() as broker:
        app(context, broker, RECEIVED.format(0))
