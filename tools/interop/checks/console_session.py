"""The guards of the console: who reaches it, its sessions, and its place on the admin port."""

import contextlib
import gzip
import json
import os
import socket
import ssl
from pathlib import Path
from typing import Any

from check import FRESH, Context, check, expect
from console_api import PREFIX, Console, refused
from credentials import Authority
from network import Network

from target import TEST_SETTINGS

from . import confluent
from .commands_json import expect_equal
from .secured import Site, password

OPTIONS: dict[str, Any] = {"stage": FRESH, "targets": ("millrace",), "seconds": 120}
SETTINGS = {**TEST_SETTINGS, "millrace.admin.listener": "127.0.0.1:0", "millrace.wal.bytes": 16 << 20}
QUOTA = {"user": "a", "values": {"producer_byte_rate": 1000}}


def console_of(broker: Any, tls: ssl.SSLContext | None = None, host: str = "127.0.0.1") -> Console:
    url = broker.log.read_text().rsplit("admin port at ", 1)[1].split()[0]
    return Console(f"{host}:{url.rsplit(':', 1)[1]}", tls)


def expect_page(console: Console) -> None:
    page = console.request("/console/topics/a.b")
    expect(b"<title>" in gzip.decompress(page.body), "a link into the console does not lead to the page")
    policy = page.headers["Content-Security-Policy"]
    expect("default-src 'none'" in policy and "frame-ancestors 'none'" in policy and "unsafe" not in policy, policy)
    expect_equal(console.request("/console/", headers={"If-None-Match": page.headers["ETag"]}).status, 304)
    expect_equal(console.request("/", headers={"Accept": "text/html"}).headers["Location"], "/console/")
    for path in ("/", "/consoles", "/console/assets/../x", "/console/api/v2/session"):
        expect_equal((path, console.request(path).status), (path, 404))


def expect_refusals(console: Console) -> None:
    path, good = f"{PREFIX}access/quotas/set", json.dumps(QUOTA).encode()
    cases: list[tuple[bytes | None, dict[str, str], str]] = [
        (good, {"Host": "other.test"}, "unknown_host"), (good, {"Origin": "http://127.0.0.1:1"}, "cross_origin"),
        (good, {"Origin": "null"}, "cross_origin"), (good, {"Sec-Fetch-Site": "same-site"}, "cross_origin"),
        (good, {"Content-Type": "text/plain"}, "not_json"), (None, {}, "wrong_method"),
        (b"", {"Content-Length": str(1 << 40)}, "too_large"), (b" " * (3 << 20), {}, "too_large"),
        (b"[" * 50_000, {}, "invalid"), (b"\xff", {}, "invalid"),
        (good[:-1] + b',"preview":"true"}', {}, "invalid"), (good[:-1] + b',"previev":true}', {}, "invalid")]
    for body, headers, code in cases:
        expect_equal((headers, refused(console.request(path, body, headers).json).code), (headers, code))
    expect_equal(console.get("access/quotas")["total"], 0)


def expect_room_for_probes(console: Console, sockets: contextlib.ExitStack) -> None:
    """Leaves the console full of requests whose bodies never arrive."""
    def send(text: str) -> socket.socket:
        connection = sockets.enter_context(socket.create_connection(("127.0.0.1", int(console.address.split(":")[1])), 30))
        connection.sendall(text.encode())
        return connection

    probe, statuses = send(""), set()
    for _ in range(80):
        stalled = send(f"POST {PREFIX}access/quotas/set HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
                       "Expect: 100-continue\r\nContent-Length: 9\r\n\r\n")
        statuses.add(stalled.recv(4096).split()[1])
        probe.sendall(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")
        expect(b" 200 " in probe.recv(4096), "the console has displaced a probe")
    expect_equal(statuses, {b"100", b"429"})
    expect_equal(console.request("/metrics").status, 200)


@check("console: refuses other pages, other names and bad bodies, and leaves room for probes", **OPTIONS)
def guards(context: Context) -> None:
    with context.fresh(SETTINGS) as broker, contextlib.ExitStack() as sockets:
        console = console_of(broker)
        expect(f"web console at http://{console.address}/console/" in broker.log.read_text(), broker.log_tail())
        expect_equal(console.get("session")["principal"], "User:ANONYMOUS")
        expect_page(console)
        expect_refusals(console)
        workers = [int(it.parent.name) for it in Path(f"/proc/{broker.pid}/task").glob("*/comm") if it.read_text() == "console\n"]
        expect_equal({os.getpriority(os.PRIO_PROCESS, it) for it in workers}, {min(19, os.getpriority(os.PRIO_PROCESS, broker.pid) + 10)})
        expect_room_for_probes(console, sockets)
        expect_equal(broker.stop(10), 0)


@check("console: can be read-only, behind the admin port's login, or off", **OPTIONS)
def modes(context: Context) -> None:
    users = {"millrace.admin.users": "a:b,p:q", "millrace.console.admin.users": "a"}
    with context.fresh({**SETTINGS, **users, "millrace.console.read.only": "true"}) as broker:
        console = console_of(broker)
        expect_equal([console.request(path).status for path in ("/console/", f"{PREFIX}topics")], [401, 401])
        console.headers["Authorization"] = "Basic cDpx"
        expect_equal([console.request(path).status for path in ("/metrics", "/console/")], [200, 403])
        expect_equal(refused(console.post, "records", topic="any").code, "metrics_only")
        console.headers["Authorization"] = "Basic YTpi"
        expect_equal(refused(console.post, "access/quotas/set", **QUOTA).code, "read_only")
        expect_equal(console.get("access/quotas")["total"], 0)
    with context.fresh({**SETTINGS, "millrace.console.enable": "false"}) as broker:
        for path in ("/", "/console/", f"{PREFIX}session"):
            expect_equal(console_of(broker).request(path, headers={"Accept": "text/html"}).status, 404)


def expect_browser_session(console: Console) -> None:
    login = console.request(f"{PREFIX}session/login", json.dumps({"username": "sam", "password": password("sam")}).encode())
    key, (cookie, *attributes) = login.json()["key"], login.headers["Set-Cookie"].split("; ")
    expect({"HttpOnly", "SameSite=Strict", "Secure"} <= set(attributes), str(attributes))
    for half in ({}, {"Cookie": cookie}, {"X-Millrace-Console": key}, {"Authorization": f"Bearer {key}"},
                 {"Authorization": f"Bearer {cookie.split('=')[1]}"}):
        expect_equal(refused(console.request(f"{PREFIX}topics", headers=half).json).code, "login_required")
    console.headers |= {"Cookie": f"other=1; {cookie}", "X-Millrace-Console": key}
    expect_equal(console.get("session")["principal"], "User:sam")
    for route in ("users", "acls", "quotas"):
        expect_equal(refused(console.get, f"access/{route}").code, "forbidden")
    expect_equal(refused(console.post, "access/quotas/set", **QUOTA).code, "forbidden")
    console.post("session/logout")
    expect_equal(refused(console.get, "topics").code, "login_required")


@check("console: a session needs its cookie and its key, and failed logins are throttled", needs=("venv", "openssl"), **OPTIONS)
def sessions(context: Context) -> None:
    site = Site(context)
    settings = {**SETTINGS, "millrace.admin.tls": "true", **site.server.settings(), "connection.failed.authentication.delay.ms": 0}
    with site.running("auto", "PEM", settings) as broker:
        tls = ssl.create_default_context(cafile=site.authority.certificate)
        expect_browser_session(console_of(broker, tls))
        script, guesser = console_of(broker, tls).log_in("paula", password("paula")), console_of(broker, tls)
        codes = [refused(guesser.log_in, "sam", "wrong-secret").code for _ in range(20)]
        expect(set(codes[:10]) == {"login_failed"} and "throttled" in codes, str(codes))
        expect_equal(script.get("session")["principal"], "User:paula")


@check("console: other machines reach no more than on the listener", needs=("venv", "openssl", "network"), long=True, **OPTIONS)
def other_machines(context: Context) -> None:
    from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
    host = Network().CLIENTS
    authority = Authority(context.work / "authority", (host,))
    broker = context.broker = context.fresh()
    plain, tls = f"PLAINTEXT://:{broker.port}", ssl.create_default_context(cafile=authority.certificate)
    base = {**SETTINGS, **authority.issue("broker").settings(), **authority.trust, "listeners": plain,
            "advertised.listeners": f"PLAINTEXT://{broker.bootstrap}", "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "millrace.admin.listener": "0.0.0.0:0", "millrace.admin.remote.access": "all", "millrace.console.remote.access": "true"}
    for settings, code in (({"millrace.console.remote.access": "false"}, "local_only"),
                           ({"listeners": f"PLAINTEXT://{broker.bootstrap}"}, "local_only"),
                           ({"listeners": f"{plain},SASL_SSL://:9999"}, "tls_required"),
                           ({"listeners": f"{plain},SASL_SSL://:9999", "millrace.admin.tls": "true"}, "login_required"),
                           ({"listeners": f"{plain},SSL://:9999", "ssl.client.auth": "required"}, "no_console"),
                           ({"max.connections.per.ip.overrides": f"{host}:0"}, "unavailable")):
        broker.overrides = base | settings
        with broker:
            console = console_of(broker, tls if "millrace.admin.tls" in settings else None, host)
            expect_equal((settings, refused(console.get, "topics").code), (settings, code))
    broker.overrides = base | {"listeners": f"{plain},SSL://:9999"}
    with broker:
        console, client = console_of(broker, host=host), confluent.admin(context)
        node = console.get("session")["node"]["id"]
        entry = ConfigEntry("listener.name.ssl.ssl.client.auth", "required", incremental_operation=AlterConfigOpType.SET)
        confluent.wait_for_all(client.incremental_alter_configs([ConfigResource("broker", str(node), incremental_configs=[entry])]))
        confluent.until(lambda: b"ssl.client.auth" in console.request(f"{PREFIX}topics").body, "the console is still open", 10)
