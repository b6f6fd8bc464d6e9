"""The console manages users, ACLs and quotas, and the commands that it shows have the same effect."""

import os
import subprocess
from typing import Any

from check import Context, check, expect
from console_api import Console, refused

from . import confluent
from .commands_compared import program
from .commands_json import expect_equal
from .console_session import OPTIONS, SETTINGS, console_of
from .secured import AUTHORIZER

NAME = "-it's $(echo a) <b>"
RULE = {"principal": f"User:{NAME}", "host": "*", "permission_type": "ALLOW", "resource_type": "GROUP", "resource_name": NAME,
        "pattern_type": "PREFIXED"}
DENIAL = {**RULE, "host": "192.0.2.1", "permission_type": "DENY", "resource_type": "CLUSTER", "resource_name": "kafka-cluster",
          "pattern_type": "LITERAL"}
ENTITY = {"user": NAME, "client_id": "", "ip": None}
SHA_256, SHA_512 = ({"mechanism": f"SCRAM-SHA-{bits}", "iterations": 4096} for bits in (256, 512))
# The route, the body, whether it needs a confirmation, and the list afterwards.
STEPS: list[tuple[str, dict[str, Any], bool, list]] = [
    ("users/set", {"name": NAME, "password": "a-secret", "mechanisms": ["SCRAM-SHA-256"]}, False,
     [{"name": NAME, "credentials": [SHA_256]}]),
    ("users/set", {"name": NAME, "password": "b-secret", "mechanisms": ["SCRAM-SHA-512"]}, True,
     [{"name": NAME, "credentials": [SHA_256, SHA_512]}]),
    ("users/delete", {"name": NAME}, True, []),
    ("acls/add", {**RULE, "operations": ["READ", "DELETE"]}, False, [{**RULE, "operations": ["READ", "DELETE"]}]),
    ("acls/set", {**RULE, "operations": ["READ", "ALTER_CONFIGS"]}, True, [{**RULE, "operations": ["READ", "ALTER_CONFIGS"]}]),
    ("acls/set", {**RULE, "operations": []}, True, []),
    ("acls/add", {**DENIAL, "operations": ["ALL"]}, True, [{**DENIAL, "operations": ["ALL"]}]),
    ("acls/set", {**DENIAL, "operations": []}, True, []),
    ("quotas/set", {**ENTITY, "values": {"producer_byte_rate": 1e9}}, False, [{**ENTITY, "values": {"producer_byte_rate": 1e9}}]),
    ("quotas/set", {**ENTITY, "values": {"producer_byte_rate": None, "request_percentage": 0.5}}, True,
     [{**ENTITY, "values": {"request_percentage": 0.5}}]),
    ("quotas/set", {**ENTITY, "values": {"request_percentage": None}}, True, [])]
INVALID: list[tuple[str, dict[str, Any]]] = [
    ("users/set", {"name": "a", "password": "", "mechanisms": ["SCRAM-SHA-256"]}),
    ("users/set", {"name": "a", "password": "b", "mechanisms": ["PLAIN"]}),
    ("users/set", {"name": "a" * 32_768, "password": "b", "mechanisms": ["SCRAM-SHA-256"]}),
    ("acls/add", {**DENIAL, "host": "::1", "operations": ["ALL"]}),
    ("acls/set", {**RULE, "pattern_type": "ANY", "operations": []}), ("acls/add", {**RULE, "principal": "a", "operations": ["READ"]}),
    ("quotas/set", {"user": "a", "values": {"producer_byte_rate": -1}}), ("quotas/set", {"user": "a", "values": {"speed": 1}})]


def run_step(context: Context, console: Console, step: tuple, uses_command: bool) -> None:
    route, body, is_destructive, wanted = step

    def listed() -> list:
        return console.get(f"access/{route.split('/')[0]}")["items"]

    before, preview = listed(), console.post(f"access/{route}", **body, preview=True)
    expect("-secret" not in str(preview) and bool(preview["loss"]) == is_destructive, str(preview))
    if is_destructive:
        expect_equal(refused(console.post, f"access/{route}", **body, confirm="other").code, "unconfirmed")
    expect_equal(listed(), before)
    if uses_command:
        (context.work / "password.txt").write_text("c-secret")
        done = subprocess.run(["bash", "-c", preview["command"]], cwd=context.work, capture_output=True, timeout=60, check=False,
                              env={"PATH": f"{program().parent}:{os.environ['PATH']}"})
        expect(done.returncode == 0, str(done))
    else:
        console.post(f"access/{route}", **body, confirm=preview["confirm"])
    confluent.until(lambda: listed() == wanted, lambda: f"after {preview['command']}: {listed()}")


@check("console: users, ACLs and quotas change as with the commands that it shows", needs=("venv",), **OPTIONS)
def access(context: Context) -> None:
    from confluent_kafka.admin import AclBinding, AclBindingFilter
    with context.fresh({**SETTINGS, **AUTHORIZER, "super.users": "User:ANONYMOUS"}) as context.broker:
        console, client = console_of(context.broker), confluent.admin(context)
        for uses_command in (False, True):
            for step in STEPS:
                run_step(context, console, step, uses_command)
        for route, body in INVALID:
            expect_equal((body, refused(console.post, f"access/{route}", **body, preview=True).code), (body, "invalid"))
        expect_equal(refused(console.post, "access/quotas/set", user="", values={"producer_byte_rate": 1}).code, "unconfirmed")
        console.post("access/acls/add", **RULE, operations=["READ"])
        everything = AclBindingFilter("ANY", None, "ANY", None, None, "ANY", "ANY")
        expect_equal(confluent.until(lambda: client.describe_acls(everything).result(30), "no ACL"),
                     [AclBinding("GROUP", NAME, "PREFIXED", f"User:{NAME}", "*", "READ", "ALLOW")])
