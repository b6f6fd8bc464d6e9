"""The commands of the manual's pages on security, quotas, queues, clusters and migration work as they are written, without Java on the path."""

import re
import shutil
import subprocess
import textwrap
import time
from pathlib import Path

import namespaces
import provision
from check import FRESH, Context, check, expect
from client import run
from cluster import Cluster

from target import Broker

from . import confluent, share_workers
from .applications import Numbers, expect_numbers
from .cluster import wait_in_sync
from .commands_json import ask
from .hand_over import (
    SETTINGS,
    WAIT_SECONDS,
    NewController,
    QuorumTool,
    dynamic_quorum,
    start,
    stop,
)
from .secured import Login

OPTIONS = {"stage": FRESH, "targets": ("millrace",), "seconds": 900}
CODE = re.compile(r"^( *)```(\w+)\n(.*?)^\1```", re.MULTILINE | re.DOTALL)
SMALL = "".join(f"{key}={value}\n" for key, value in (SETTINGS | {"offsets.topic.num.partitions": 3, "millrace.admin.listener": ""}).items())


def blocks_of(page: str, title: str, language: str = "sh") -> list[str]:
    sections = re.split(r"^#+ ", (provision.ROOT / f"docs/{page}.md").read_text(), flags=re.MULTILINE)
    [section] = [text for text in sections if text.startswith(f"{title}\n")]
    return [textwrap.dedent(code) for _, kind, code in CODE.findall(section) if kind == language]


class Page:
    """A page of the manual. This process moves to a network of its own, which has the addresses of the manual."""

    def __init__(self, context: Context, name: str, folder: str = "operate") -> None:
        self.text, self.work, self.followed = (provision.ROOT / f"docs/{folder}/{name}.md").read_text(), context.work, set()
        self.name, self.path = f"{folder}/{name}", self.work / "bin"
        self.path.mkdir(parents=True)
        programs = [*map(context.target.binary.with_name, ("millrace", "millrace-tools")), *map(Path, map(shutil.which, ("cat", "mv", "openssl", "sed")))]
        for program in programs:
            (self.path / program.name).symlink_to(program.resolve())
        namespaces.enter_network()
        run(["ip", "link", "set", "lo", "up"])
        run(["ip", "address", "add", "10.0.0.1/16", "dev", "lo"])

    def blocks(self, title: str, language: str = "sh") -> list[str]:
        return blocks_of(self.name, title, language)

    def command(self, script: str, directory: Path) -> list[str]:
        return ["env", "-C", str(directory), f"PATH={self.path}", "/bin/bash", "-euo", "pipefail", "-c", script]

    def follow(self, script: str) -> str:
        self.followed.add(script)
        return run(self.command(script, self.work), seconds=400)[0]

    def expect_followed(self, *others: str) -> None:
        """A new block of commands needs a step in its check."""
        missed = {textwrap.dedent(code) for _, kind, code in CODE.findall(self.text) if kind == "sh"} - self.followed - set(others)
        expect(not missed, f"these commands were not run: {missed}")


class Documented(Broker):
    """A broker that a line of the manual starts, in a directory of its own unless it has no `host`."""

    name = "millrace"

    def __init__(self, page: Page, script: str, port: int, host: str = "") -> None:
        super().__init__(page.work / host, "data")
        self.page, self.script, self.port, self.host = page, script, port, host or self.host
        page.followed.add(script)

    def command(self) -> list[str]:
        return self.page.command(f"exec {self.script}", self.work)


def partitions(context: Context) -> list[dict]:
    return [partition for topic in ask(context, "topics", "--describe")["topics"] for partition in topic["partitions"]]


def expect_preferred_leaders(context: Context, page: Page, election: str) -> None:
    def have_returned() -> bool:
        wait_in_sync(context, "restart", WAIT_SECONDS, answers=3)
        page.follow(election)
        return all(it["leader"] == it["replicas"][0] for it in partitions(context))
    confluent.until(have_returned, lambda: f"other replicas lead: {partitions(context)}", WAIT_SECONDS)


@check("manual: a secure broker", needs=("venv", "openssl", "network"), **OPTIONS)
def security(context: Context) -> None:
    from confluent_kafka import Producer
    page = Page(context, "security")
    certificates, settings, launch, *steps, exchange = page.blocks("A secure broker in ten minutes")
    page.follow(certificates)
    page.follow(settings)
    with Documented(page, launch, 9093) as broker:
        for step in steps:
            expect("alice-secret" not in page.follow(step), "a command prints the password")
        out = page.follow(exchange)
        expect(out == "first order\n", f"the output is {out}")
        alice = Login("localhost:9093", "SASL_SSL", "SCRAM-SHA-512", "alice", "alice-secret", str(context.work / "ca.pem"))
        error = Producer(alice.librdkafka()).list_topics("salaries", timeout=60).topics["salaries"].error
        expect("TOPIC_AUTHORIZATION_FAILED" in str(error), f"another topic: {error}")
    expect('denied principal="User:alice"' in broker.log.read_text(), f"no denial in the audit log:\n{broker.log_tail()}")
    page.expect_followed()


@check("manual: quotas", needs=("venv", "openssl", "network"), **OPTIONS)
def quotas(context: Context) -> None:
    from confluent_kafka import Producer
    page = Page(context, "quotas")
    with Documented(page, "millrace --override millrace.shards=1", 9092) as context.broker:
        [commands] = page.blocks("Quotas")
        out = page.follow(commands)
        expect("client-id 'importer' are producer_byte_rate=1.048576E7" in out, f"the output is {out}")
        # A busy machine may not reach that rate.
        page.follow(commands.replace("10485760", "100000"))
        throttles = []
        producer = Producer({"bootstrap.servers": context.bootstrap, "client.id": "importer", "throttle_cb": throttles.append, **confluent.QUIET})
        deadline = time.monotonic() + 120
        while not any(event.throttle_time > 0 for event in throttles):
            expect(time.monotonic() < deadline, "the producer is not throttled")
            producer.produce("imports", bytes(300_000))
            producer.flush(60)
    page.expect_followed()


@check("manual: queues", needs=("venv", "openssl", "network"), **OPTIONS)
def queues(context: Context) -> None:
    page = Page(context, "queues", "use")
    with Documented(page, "millrace --override millrace.shards=1", 9092) as context.broker:
        confluent.produce(context, "jobs", [(0, "first job")])
        for block in (*page.blocks("Settings"), *page.blocks("Dead letters")):
            page.follow(block)
        [commands] = page.blocks("Queues")
        out = page.follow(commands.replace("console-share-consumer", "console-share-consumer --max-messages 1 --reject"))
        expect(re.match(r"first job\n.*\nworkers +jobs +0 ", out, re.DOTALL), f"the output is {out}")
        [(value, headers)] = confluent.until(lambda: share_workers.dead_letters(context), "there is no dead letter", WAIT_SECONDS)
        expect((value, headers["group"]) == ("first job", "workers"), f"the dead letter is {value}, {headers}")
    page.expect_followed(commands)


def cluster_node(page: Page, number: int) -> Documented:
    """Has the file of the first node, with the differences that the page names."""
    [text], (launch, _) = page.blocks("Start", "properties"), page.blocks("Start")
    host = f"10.0.0.{number}"
    text = text.replace("node.id=1", f"node.id={number}").replace("://10.0.0.1", f"://{host}").replace("/var/lib/millrace", f"/mnt/broker-{number}")
    if number > 3:
        text = text.replace("broker,controller", "broker").replace(f",CONTROLLER://{host}:9093", "")
    node = Documented(page, launch, 9092, host)
    (node.work / "server.properties").write_text(text + SMALL)
    return node


def cluster_page(context: Context) -> Page:
    page = Page(context, "cluster")
    namespaces.enter_mounts()
    subprocess.run(["mount", "--bind", context.work, "/mnt"], check=True)
    return page


@check("manual: a single node becomes a cluster, which grows, shrinks and restarts", needs=("venv", "openssl", "network"), **OPTIONS)
def cluster(context: Context) -> None:
    page = cluster_page(context)
    first, second, third, fourth = nodes = [cluster_node(page, number) for number in (1, 2, 3, 4)]
    single = Documented(page, "millrace single.properties", 9092, first.host)
    (single.work / "single.properties").write_text(f"listeners=PLAINTEXT://{single.bootstrap}\nlog.dirs=/mnt/broker-1\n{SMALL}")
    with single as context.broker:
        confluent.create(context, "old", 6)
        confluent.produce(context, "old", [(number % 6, str(number)) for number in range(60)])
        run(page.command("millrace-tools console-consumer --bootstrap-server 10.0.0.1:9092 --topic old --group g --from-beginning "
                         "--max-messages 60", page.work), seconds=WAIT_SECONDS)

    def wait_for_brokers(count: int) -> None:
        confluent.until(lambda: len(ask(context, "broker-api-versions")["brokers"]) == count, f"there are not {count} brokers", WAIT_SECONDS)

    try:
        context.broker = first
        start(nodes[:3])
        wait_for_brokers(3)
        confluent.until(lambda: QuorumTool("10.0.0.1:9093").voters() == [1, 2, 3], "the new nodes are no voters", WAIT_SECONDS)
        page.follow(*page.blocks("Turn a single node into a cluster"))
        expect(all(len(it["isr"]) == 3 for it in partitions(context)), f"replicas are missing: {partitions(context)}")
        page.follow(*page.blocks("Eligible leader replicas"))
        numbers = Numbers(context, "numbers", 3)

        grow, empty, unregister = page.blocks("Grow and shrink")
        fourth.start()
        wait_for_brokers(4)
        page.follow(grow)
        expect(any(4 in it["replicas"] for it in partitions(context)), "the new broker has no replica")
        page.follow(empty)
        expect(all(sorted(it["replicas"]) == [1, 2, 3] for it in partitions(context)), f"the broker is not empty: {partitions(context)}")
        fourth.stop()
        page.follow(unregister)

        safe, election = page.blocks("Restart and upgrade")
        page.follow(safe)
        second.stop()
        second.start()
        expect_preferred_leaders(context, page, election)
        expect_numbers(context, numbers)
        old = confluent.read_partitions(context, "old", 6)
        expect(sorted(int(value) for records in old for _, value in records) == list(range(60)), f"the records of the single node are {old}")
        [group] = ask(context, "consumer-groups", "--describe", "--group", "g")["groups"]
        expect([it["offset"] for it in group["offsets"]] == [10] * 6, f"the group of the single node is {group}")
        page.follow(page.blocks("Start")[1])
        for node in (third, second, first):
            node.stop(WAIT_SECONDS)
        page.follow(*page.blocks("Compare replicas"))
    finally:
        for node in nodes:
            node.kill()
    # Another check runs `tools/cluster`.
    page.expect_followed(*page.blocks("Try it on one machine"))


@check("manual: migration from Apache Kafka", needs=("venv", "jars", "openssl", "network"), long=True, **OPTIONS)
def migration(context: Context) -> None:
    page = Page(context, "migration")
    context.broker = kafka = Cluster(context.work, "kafka", controllers=1, overrides=SETTINGS, ports=[9092, 9092, 9092, 9093])
    brokers, [old] = list(kafka.brokers.values()), kafka.controllers.values()
    new = [NewController(kafka, number) for number in (201, 202, 203)]
    old.host = "10.0.0.1"
    for number, (broker, controller) in enumerate(zip(brokers, new, strict=True), 1):
        broker.host, controller.host, controller.port = f"10.0.0.{number}", f"10.0.1.{number}", 9093
        controller.overrides = dynamic_quorum([old, *new])
    inspect, safe, election = page.blocks("A cluster")

    def restart(settings: dict[str, str]) -> None:
        for node in brokers:
            page.follow(safe.replace("--restart 1", f"--restart {node.id}"))
            stop([node])
            node.kind, node.overrides = "millrace", settings
            node.start()

    with kafka:
        confluent.until(lambda: len(confluent.admin(context).list_topics(timeout=WAIT_SECONDS).brokers) == 3, "brokers are missing", WAIT_SECONDS)
        numbers = Numbers(context, "numbers", 3)
        shutil.copy(brokers[0].file, context.work / "server.properties")
        page.follow(inspect)
        restart({})
        expect_preferred_leaders(context, page, election)
        kafka.controllers |= {node.id: node for node in new}
        start(new)
        QuorumTool(old.bootstrap).wait_for(new)
        page.follow(*page.blocks("The controllers"))
        restart(dynamic_quorum(new))
        stop([old])
        confluent.create(context, "without-kafka", replicas=1)
        expect_numbers(context, numbers)
    page.expect_followed()
