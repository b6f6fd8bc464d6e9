"""The Records tab in a browser, and the schemas that the console gets from a mock registry."""

import csv
import json
import ssl
import struct
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from check import Context, check
from console_api import Console, refused
from console_tab import ConsoleTab
from credentials import Authority

from . import confluent
from .console_records import OPTIONS, producer, same, started, write
from .wire import varint

SAMPLES = json.loads((Path(__file__).parents[1] / "schema_samples.json").read_text())
MISSING, MOVED, LARGE, CYCLE, STALLED, NULLS, ENDLESS, BROKEN = range(101, 109)
LOOP = {"schema": '"int"', "references": [{"subject": "loop", "version": 1}]}
ANSWERS = SAMPLES["answers"] | {
    f"/schemas/ids/{LARGE}": {"schema": " " * (2 << 20)}, f"/schemas/ids/{CYCLE}": LOOP, "/subjects/loop/versions/1": LOOP,
    f"/schemas/ids/{NULLS}": {"schema": '{"type": "array", "items": "null"}'},
    f"/schemas/ids/{ENDLESS}": {"schema": '{"type": "record", "name": "A", "fields": [{"name": "a", "type": "A"}]}'},
    f"/schemas/ids/{BROKEN}": {"schemaType": "PROTOBUF", "schema": "message {"},
}
VALUES = "[...document.querySelectorAll('section[aria-label=Value] pre')].map((it) => it.textContent)"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        self.server.asked.append(path)
        if path.endswith(f"/{STALLED}"):
            threading.Event().wait()
        status = 302 if path.endswith(f"/{MOVED}") else 200 if path in ANSWERS else 404
        body = json.dumps(ANSWERS.get(path)).encode()
        self.send_response_only(status if self.headers["Authorization"] == "Basic YTpi" else 401)
        self.send_header("Location", "/schemas/ids/1")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        with suppress(OSError):
            self.wfile.write(body)


class Registry(ThreadingHTTPServer):
    """Requires TLS and a password, and runs until the check ends."""

    def __init__(self, directory: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        authority, tls = Authority(directory), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(authority.issue("registry").pem)
        self.socket, self.asked = tls.wrap_socket(self.socket, server_side=True), []
        settings = {"url": f"https://127.0.0.1:{self.server_port}", "credentials": "a:b", "ca.location": authority.certificate}
        self.settings = {f"millrace.console.schema.registry.{name}": value for name, value in settings.items()}
        threading.Thread(target=self.serve_forever, daemon=True).start()


def framed(schema: int, payload: bytes = b"") -> dict:
    return {"value": struct.pack(">bi", 0, schema) + payload}


def fill(context: Context, topic: str, records: list[dict]) -> None:
    confluent.create(context, topic)
    write(producer(context), topic, records)


def schema(console: Console, offset: int) -> dict:
    return console.get("records/schema", topic="ids", partition=0, offset=offset, part="value")


def expect_numbers_and_filters(context: Context, tab: ConsoleTab) -> None:
    values = [struct.pack(">q", 765432), struct.pack(">q", 2**53 + 1), struct.pack(">d", 0.125), '{"a": {"n": 9}}', '{"a": {"n": 10}}']
    fill(context, "numbers", [{"key": struct.pack(">i", -5000 - n), "value": value} for n, value in enumerate(values)])
    tab.load("topics/numbers", tab="records")
    tab.sees("-5004", "765432", "0x3fc0000000000000")
    for chosen, shown in [("Integer", str(2**53 + 1)), ("Float", "0.125")]:
        tab.choose("Values as", chosen)
        tab.sees(shown)
    for place, text, shown in [("json_value", "a.n > 9", ["1 record,", "-5004"]), ("integer_key", "-5002", ["1 record,", "0.125"]),
                               ("json_key", "a.n > 9", ["No record matches"]), ("json_value", "a.n >", ["needs a value at character 6"])]:
        tab.choose("In", place)
        tab.fill("Search", text)
        tab.press("Enter")
        tab.sees(*shown)


@check("console records: the browser decodes Avro, Protobuf and JSON Schema", needs=("venv", "openssl", "chromium"), **OPTIONS)
def decoding(context: Context) -> None:
    registry, samples = Registry(context.work / "authority"), SAMPLES["records"]
    bad = {"too many values": framed(NULLS, varint(1 << 60)), "nested too deeply": framed(ENDLESS), "ends too early": framed(1, b"\2"),
           "no message number 9": framed(4, b"\2\x12"), "schema cannot be read": framed(BROKEN), "lacks the schema": framed(MISSING)}
    plain = {'"n": 12345678901234567890.10': {"value": '{"n":12345678901234567890.10}'}, r"a\u202eb\u001b": {"value": "a\u202eb\x1b"},
             "ff 00 41": {"value": b"\xff\0A"}, "Tombstone": {"key": "=1+1"}, "xxend": {"value": "x" * 9000 + "end"}}
    # Java's serializer does not count maps: for it, Maps.Buyer has the indexes 2 and 1, and Maps.Sum has 2 and 3.
    plain |= {'"buyer": "java"': framed(4, b"\4\4\2\n\4java"), '"sum": 77': framed(4, b"\4\4\6\x08\x4d")}
    with started(context, registry.settings) as console, ConsoleTab(console.address) as tab:
        fill(context, "samples", [*(framed(it["id"], bytes.fromhex(it["hex"])) for it in samples), *bad.values(), *plain.values()])
        tab.load("topics/samples", tab="records", **{"from": "oldest"})
        tab.sees("oldest first")
        tab.expand_all()
        tab.sees(*bad, *plain)
        same([json.loads(text) for text in tab.value(VALUES)[:len(samples)]], [json.loads(it["shown"]) for it in samples])
        cells = {cell for row in csv.reader(tab.export().splitlines()) for cell in row}
        same({"'=1+1", '{"text":"inner"}', plain["xxend"]["value"]} - cells, set())
        same(tab.value("document.body.innerText.match(/Ambiguous/g).length"), 1)
        tab.click("Alternative")
        tab.sees("Maps.Seller", '"seller": "b"')
        tab.audit()
        expect_numbers_and_filters(context, tab)


@check("console records: paging, following, sending and links in the browser", needs=("venv", "chromium"), long=True, **OPTIONS)
def page(context: Context) -> None:
    with started(context) as console, ConsoleTab(console.address) as tab:
        fill(context, "orders", [{"key": f"k{n}", "value": f"order {n}"} for n in range(70)])
        tab.load("topics/orders", tab="records")
        tab.click("Load older records")
        tab.sees("70 records", "Reached the oldest record")
        tab.click("Follow live")
        tab.sees("50 records", "Live")
        write(producer(context), "orders", [{"value": "just in"}])
        tab.sees("51 records", "just in")
        tab.click("Pause")
        tab.click("Send a record")
        tab.fill("Value", "by hand")
        tab.sees("'by hand' | millrace-tools console-producer")
        tab.click("Send", "footer")
        tab.sees("partition 0, offset 71", "by hand")
        tab.fill("Search", "k6")
        tab.press("Enter")
        tab.sees("11 records", "Searched 72 offsets")
        tab.choose("Start from", "time")
        tab.sees("11 records, oldest first")
        tab.audit()
        tab.load("topics/orders", tab="records", record="0-3")
        tab.sees("Partition 0, offset 3", "order 3")
        tab.audit()


@check("console records: a registry that fails or stalls", needs=("venv", "openssl"), long=True, **OPTIONS)
def failing_registry(context: Context) -> None:
    registry = Registry(context.work / "authority")
    with started(context, registry.settings) as console, ThreadPoolExecutor() as pool:
        fill(context, "ids", [framed(number) for number in (CYCLE, MISSING, MOVED, LARGE, 0, STALLED, 1)])
        for _ in range(2):
            same(len(schema(console, 0)["texts"]), 2)
            same([refused(schema, console, offset).status for offset in (1, 2, 3, 4)], [404, 502, 502, 404])
            same(len(registry.asked), 5)
        stalled = pool.submit(refused, schema, console, 5)
        confluent.until(lambda: len(registry.asked) == 6, "the registry was not asked")
        refused(schema, console, 6)
        same(len(console.post("records", topic="ids")["items"]), 7)
        same([stalled.result().code, refused(schema, console, 6).code], ["registry_unreachable"] * 2)
        same((schema(console, 0)["id"], len(registry.asked)), (CYCLE, 6))
