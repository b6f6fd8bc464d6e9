"""What users do with the console, in Chromium."""

import contextlib
import json
import time
from typing import Any

import kafka_node
from check import FRESH, Context, check, expect
from console_tab import ConsoleTab

from target import TEST_SETTINGS

from . import confluent
from .commands_json import expect_equal
from .console_cluster import NEEDS, SecuredCluster
from .console_groups import SAMPLING, committed
from .secured import password

IN_BROWSER = {"needs": (*NEEDS, "chromium"), "stage": FRESH, "targets": ("millrace",), "seconds": 300}
TOPIC, GROUP, FORBIDDEN = "alice.orders", "alice.billing", "bob.salaries"
RECORDS, STUCK_AT = 100, 40


def start_incident(context: Context, cluster: SecuredCluster) -> list[Any]:
    """Returns two consumers, of which the second is stuck. A third has joined and left."""
    from confluent_kafka import Producer, TopicPartition
    producer = Producer({**confluent.QUIET, "enable.idempotence": True})
    for topic in (TOPIC, FORBIDDEN):
        confluent.create(context, topic, 2, replicas=3)
        for number in range(2 * RECORDS):
            producer.produce(topic, json.dumps({"invoice": 7000 + number}), f"order-{number}", partition=number % 2)
    expect(producer.flush(60) == 0, "records were not delivered")

    settings = {**cluster.client_settings("alice"), "session.timeout.ms": 60_000}
    *workers, visitor = everyone = [confluent.consumer(context, GROUP, **settings, **{"client.id": f"worker-{n}"}) for n in (1, 2, 3)]
    assigned: set[int] = set()

    def is_assigned(members: list[Any]) -> bool:
        for member in members:
            member.consume(2 * RECORDS, 0.01)
        return assigned >= set(map(id, members))

    for member in everyone:
        member.subscribe([TOPIC], on_assign=lambda it, _: assigned.add(id(it)), on_revoke=lambda it, _: assigned.discard(id(it)))
    confluent.until(lambda: is_assigned(everyone), "the group does not form", 90)
    visitor.close()
    assigned.clear()
    confluent.until(lambda: is_assigned(workers), "the group does not rebalance", 90)
    # The range assignor orders members by their ids, which begin with the client id.
    workers[0].commit(offsets=[TopicPartition(TOPIC, 0, RECORDS), TopicPartition(TOPIC, 1, STUCK_AT)], asynchronous=False)
    return workers


def log_in_at_a_link(tab: ConsoleTab) -> None:
    tab.load(f"topics/{TOPIC}", tab="settings")
    tab.log_in("alice", "wrong")
    tab.until("!!document.querySelector('[role=alert]')", "a wrong password shows no error")
    tab.audit()
    tab.log_in("alice", password("alice"))
    tab.sees(TOPIC, "retention.ms")


def find_the_stuck_consumer(tab: ConsoleTab) -> None:
    tab.click("Overview")
    tab.sees("Stuck")
    tab.audit()
    tab.click(GROUP)
    tab.sees("Consumer worker-2 on 127.0.0.1 is stuck", f"{RECORDS - STUCK_AT} records are waiting")
    expect("worker-1 on 127.0.0.1 is stuck" not in tab.text(), "a consumer without lag is called stuck")
    tab.until("document.querySelectorAll('canvas').length === 2", "the lag is not drawn")
    tab.use(".plot", "Lag in records", "")
    tab.press("ArrowLeft")
    tab.until("!!document.querySelector('.chart header .hint')", "the keyboard does not move the cursor of a chart")
    tab.click("Rebalances")
    tab.sees("Consumer worker-3 on 127.0.0.1 left")


def find_a_record(tab: ConsoleTab) -> None:
    tab.click("Topics")
    tab.click(TOPIC)
    # On a busy machine, keys arrive before the form's first frame.
    tab.value("""void new MutationObserver((_, observer) => {
        const input = document.querySelector('input[placeholder=Text]');
        if (!input) return;
        observer.disconnect();
        input.value = 'order-17';
        input.dispatchEvent(new Event('input'));
    }).observe(document.body, { childList: true, subtree: true })""")
    tab.click("Records", "nav")
    tab.choose("In", "exact_key")
    tab.click("Show")
    tab.sees("1 record,", "7017")
    tab.navigate(tab.value("location.href"))
    tab.sees("1 record,")
    tab.click("Details")
    tab.sees('{\n  "invoice": 7017\n}')


def reset_offsets(context: Context, tab: ConsoleTab) -> None:
    tab.click("Groups", "nav")
    tab.click(GROUP)
    tab.click("Reset offsets")
    tab.choose("Reset to", "latest")
    tab.sees(f"+{RECORDS - STUCK_AT}", "--to-latest")
    tab.fill("Type", "another name")
    tab.press("Enter")
    tab.audit()
    expect_equal(committed(context, GROUP, TOPIC), [RECORDS, STUCK_AT])
    tab.fill("Type", GROUP)
    tab.confirm("Reset offsets")
    expect_equal(committed(context, GROUP, TOPIC), [RECORDS, RECORDS])


def miss_the_forbidden_topic(tab: ConsoleTab) -> None:
    for page in ("Overview", "Topics", "Clients", "Diagnostics", "Access", "Rebalance"):
        tab.click(page, ".sidebar")
        tab.settle()
        expect(FORBIDDEN not in tab.text(), f"{page} shows a forbidden topic")
    tab.load(f"topics/{FORBIDDEN}", tab="records")
    tab.until("!!document.querySelector('main [role=alert]')", "a forbidden topic shows no error")
    expect("invoice" not in tab.text(), "a forbidden topic shows its records")
    tab.click("Log out")
    tab.log_in("bob", password("bob"))
    tab.sees("invoice")
    tab.call("Network.clearBrowserCookies")
    tab.value("document.querySelector('.brand').click()")
    tab.sees("User name")
    tab.audit()


@check("console: in Chromium, a user of a secured cluster finds a stuck consumer and a record, and resets offsets", **IN_BROWSER)
def incident(context: Context) -> None:
    with SecuredCluster(context, SAMPLING) as cluster, ConsoleTab(cluster.admin_addresses[2]) as tab:
        workers = start_incident(context, cluster)
        log_in_at_a_link(tab)
        find_a_record(tab)
        find_the_stuck_consumer(tab)
        for worker in workers:
            worker.close()
        reset_offsets(context, tab)
        miss_the_forbidden_topic(tab)


def page_through_partitions(tab: ConsoleTab) -> None:
    tab.click("Partitions")
    tab.click("Add partitions")
    tab.fill("New total", "52")
    tab.fill("Type", "first")
    tab.confirm("Add")
    tab.click("Partition", "thead")
    tab.click("Next")
    tab.until("[...document.querySelectorAll('td:first-child')].map((it) => it.textContent).join() === '1,0'", "the last page is wrong")
    expect_equal(len(tab.export().splitlines()), 1 + 52)
    tab.fill("Filter", "absent")
    tab.sees("Nothing matches")


def manage_a_topic(context: Context, tab: ConsoleTab) -> None:
    tab.click("Create topic")
    tab.press("Escape")
    tab.until("document.activeElement.textContent === 'Create topic' && !document.querySelector('dialog')", "Escape loses the focus")
    tab.press("Enter")
    tab.fill("Name", "first")
    tab.choose("Keep records", "retention.ms=-1")
    tab.sees("millrace-tools topics", "retention.ms=-1")
    tab.confirm("Create")
    tab.click("Records", "nav")
    tab.click("Send a record")
    tab.fill("Value", "hello")
    tab.confirm("Send")
    tab.sees("hello")
    expect_equal(confluent.read_partitions(context, "first", 1), [[(0, b"hello")]])
    tab.click("Settings")
    tab.click("Edit retention.ms")
    tab.fill("Value", "7200000")
    tab.fill("Type", "first")
    tab.confirm("Save")
    tab.sees("7200000 (2 h)")
    page_through_partitions(tab)
    tab.click("Delete topic")
    tab.fill("Type", "first")
    tab.confirm("Delete")
    tab.sees("No topics yet")


@contextlib.contextmanager
def empty_broker(context: Context) -> Any:
    address = f"127.0.0.1:{kafka_node.free_port()}"
    with context.fresh({**TEST_SETTINGS, **SAMPLING, "millrace.admin.listener": address}) as context.broker, ConsoleTab(address) as tab:
        tab.load()
        tab.sees("Send your first record")
        yield tab


@check("console: in Chromium, a new user creates a topic, sends a record, changes a setting and deletes the topic", long=True, **IN_BROWSER)
def first_steps(context: Context) -> None:
    with empty_broker(context) as tab:
        tab.audit()
        manage_a_topic(context, tab)
        tab.audit()


@check("console: in Chromium, a hidden tab stops polling, stale data is marked, and the theme and range last", long=True, **IN_BROWSER)
def shell(context: Context) -> None:
    with empty_broker(context) as tab:
        tab.click("dark")
        tab.click("6 h")
        tab.click("Topics")
        tab.sees("No topics yet")
        expect_equal(tab.value("location.search"), "?range=6h")

        tab.value("void Object.defineProperty(document, 'hidden', {value: true, configurable: true})")
        tab.wait_for_frame()
        tab.events.clear()
        time.sleep(3)
        tab.wait_for_frame()
        expect_equal(tab.activity()[1], [])
        context.broker.stop()
        tab.value("delete document.hidden; document.dispatchEvent(new Event('visibilitychange'))")
        tab.sees("This page shows data from", "No topics yet")

        context.broker.overrides["millrace.console.read.only"] = "true"
        context.broker.start()
        tab.until("!document.querySelector('.stale')", "the page does not recover")
        tab.load("topics")
        tab.sees("Read-only", "No topics yet")
        expect("Create topic" not in tab.text(), "a read-only console offers a change")
        expect_equal(tab.value("getComputedStyle(document.body).colorScheme"), "dark")
