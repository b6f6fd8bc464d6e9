"""Markup, formulas and control characters from clients stay text on every page of the console, and in its CSV files."""

import contextlib
import csv
import io
import json
import struct
from typing import Any

import kafka_node
from check import Context, check, expect
from console_api import Console
from console_tab import ConsoleTab

from . import confluent, wire
from .console_browser import IN_BROWSER
from .console_groups import SAMPLING
from .secured import Site, password, set_password

TOPIC = "__proto__"
ODD_GROUPS = ("..", "__proto__", "a/b?c#d%2F+ &", "W" * 1000)
RIGHT_TO_LEFT = "\u202e"


def markup(field: str) -> str:
    return f"=1+1;@{field}<img src=x id=injected onerror=throw(1)>"


def hostile(field: str) -> str:
    return f'{markup(field)}",-2{RIGHT_TO_LEFT}</td>'


def join_with_reason(port: int) -> None:
    """librdkafka cannot choose the reason or the name of the protocol. This is version 8 of JoinGroup."""
    def text(value: str) -> bytes:
        return wire.uvarint(len(value.encode()) + 1) + value.encode()

    body = text("reasons") + struct.pack(">ii", 300_000, 300_000) + text("") + text("static") + text(hostile("type"))
    body += b"\2" + text(hostile("assignor")) + b"\1\0" + text(hostile("reason")) + b"\0"
    with wire.Connection(port, 60) as connection:
        confluent.until(lambda: connection.call(11, 8, body, flexible=True).count(b"static"), "the member cannot join")


def start_clients(context: Context, site: Site, console: Console) -> list[Any]:
    """Fills every field that a client controls. Returns the clients, which must stay connected."""
    from confluent_kafka import Producer, TopicPartition
    from confluent_kafka.admin import AclBinding
    admin, named = confluent.admin(context), {"client.id": hostile("client")}
    for topic in (TOPIC, "-" + "W" * 248):
        confluent.create(context, topic)
    set_password(admin, "SCRAM-SHA-256", hostile("user"))
    rule = AclBinding("TOPIC", hostile("resource"), "LITERAL", f"User:{hostile('user')}", "*", "ALL", "DENY")
    confluent.wait_for_all(admin.create_acls([rule]))
    console.post("access/quotas/set", client_id=hostile("client"), values={"producer_byte_rate": 1000})

    producer = Producer({"bootstrap.servers": context.bootstrap, "transactional.id": hostile("transaction"),
                         "transaction.timeout.ms": 600_000, **named, **confluent.QUIET})
    confluent.produce(context, TOPIC, [(0, hostile("value")), (0, json.dumps({"__proto__": hostile("json")}, ensure_ascii=False))])
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(TOPIC, "W" * 12_000, hostile("key"), headers=[(hostile("header"), hostile("content"))])
    expect(producer.flush(60) == 0, "the record was not delivered")

    for group in (*ODD_GROUPS, hostile("group")):
        with contextlib.closing(confluent.consumer(context, group)) as reader:
            reader.commit(offsets=[TopicPartition(TOPIC, 0, 0)], asynchronous=False)
    member = confluent.consumer(context, hostile("group"), **named, **{"group.instance.id": hostile("instance")})
    member.subscribe([TOPIC])
    confluent.read(member, 2, 60)
    join_with_reason(context.broker.port)
    denied = confluent.consumer(context, hostile("denied"), **named, **site.login(context.broker, "SCRAM-SHA-512").librdkafka())
    denied.subscribe([TOPIC])
    return [producer, member, denied]


def expect_text(tab: ConsoleTab, *fields: str) -> None:
    """The first field is visible before rows are expanded."""
    tab.sees(*map(markup, fields[:1]))
    tab.expand_all()
    tab.sees(*map(markup, fields))
    place = tab.value("location.href")
    expect(not tab.value("!!document.getElementById('injected')"), f"{place} has parsed markup")
    expect(RIGHT_TO_LEFT not in tab.value("document.documentElement.textContent"), f"{place} lets a client reverse text")
    tab.audit()


def expect_no_formulas(tab: ConsoleTab, field: str) -> None:
    text = tab.export()
    expect(f"@{field}<img" in text, f"the CSV file lacks the {field}: {text[:500]}")
    for delimiter in ",;":
        cells = [cell for row in csv.reader(io.StringIO(text), delimiter=delimiter) for cell in row]
        formulas = [cell for cell in cells if cell.lstrip().startswith(tuple("=+-@"))]
        expect(not formulas, f"formulas in a CSV file that is split at {delimiter!r}: {formulas}")


# The links to follow, and the fields that the page then shows.
TOUR = (
    (("Topics",), ()),
    ((TOPIC,), ("group",)),
    (("Records",), ("key", "value", "json", "header", "content")),
    (("Groups",), ("group",)),
    ((markup("group"),), ("client", "group")),
    (("Members",), ("client", "instance")),
    (("Groups", "reasons", "Rebalances"), ("reason",)),
    (("Clients",), ("client",)),
    (("Diagnostics",), ("client",)),
    (("Denials",), ("denied", "client")),
    (("Throttles",), ("client",)),
    (("Open transactions",), ("transaction",)),
    (("Access",), ("user",)),
    (("ACLs",), ("resource", "user")),
    (("Quotas",), ("client",)),
    (("Rebalance",), ()),
    (("Overview",), ("group",)),
)


@check("console: in Chromium, markup and formulas from clients stay text on every page and in CSV files", **IN_BROWSER)
def client_text(context: Context) -> None:
    site, address = Site(context), f"127.0.0.1:{kafka_node.free_port()}"
    settings = {**SAMPLING, "millrace.admin.listener": address, "millrace.console.listener.name": "SASL_SSL",
                "super.users": "User:ANONYMOUS;User:paula", "transaction.state.log.num.partitions": 1}
    with site.running("epoll", overrides=settings), ConsoleTab(address) as tab:
        clients = start_clients(context, site, Console(address).log_in("paula", password("paula")))
        tab.load()
        tab.click("Token")
        tab.fill("Token", site.issuer.token(hostile("principal")))
        tab.press("Enter")
        expect_text(tab, "principal")
        tab.click("Log out")
        tab.log_in("paula", password("paula"))
        for links, fields in TOUR:
            for link in links:
                tab.use("a", link, "it.click()")
            expect_text(tab, *fields)
            if fields and "Export CSV" in tab.text():
                expect_no_formulas(tab, fields[0])
        for group in ODD_GROUPS:
            tab.click("Groups")
            tab.click(group[:100])
            tab.click("Delete")
            tab.sees(f"Type {group} to confirm")
            tab.audit()
            tab.click("Cancel")
        clients.clear()
