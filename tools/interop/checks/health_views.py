"""Compares what `health`, the console and the alerts say about running nodes, by the table in docs/operate/monitoring.md."""

import json
import re
import time

import kafka_node
from check import expect
from client import run
from console_api import ApiError, Console
from provision import ROOT, prometheus_command

from target import Broker

from . import confluent, health_command
from .monitoring import FILES, METRIC, probe

ADMIN = "millrace.admin.listener"
IN_CONSOLE = {"unhealthy": "critical", "error": "critical", "warnings": "warning"}


def table(marker: str = "") -> dict[str, set[str]]:
    """Returns the alerts of each finding whose row has the marker."""
    section = (ROOT / "docs/operate/monitoring.md").read_text().split("## Alerts and findings")[1]
    rows = (line.split("|")[1:3] for line in section.splitlines() if line.startswith("|") and marker in line)
    return {finding: set(re.findall("`(.*?)`", alerts)) for findings, alerts in rows for finding in re.findall("`(.*?)`", findings)}


def watched(node: Broker) -> Broker:
    """Gives a node an admin port."""
    node.overrides |= {ADMIN: f"127.0.0.1:{kafka_node.free_port()}", "millrace.console.sample.interval.ms": 200}
    return node


def samples(node: Broker) -> list[tuple[str, str, str]]:
    """Returns the name, the labels and the value of each series, as Prometheus would store them."""
    status, text = probe(node.overrides[ADMIN].split(":")[1], "/metrics") if node.alive() else (None, "")
    found = re.findall(r"^(\w+)(?:{(.*)})? (\S+)$", text + "\nup 1" if status == 200 else "up 0", re.MULTILINE)
    return [(name, f'job="millrace",instance="{node.port}",{labels}', value) for name, labels, value in found]


def firing_alerts(nodes: list[Broker]) -> set[str]:
    """Returns the alerts that fire if the metrics stay as they are for half an hour."""
    used = {"up", *METRIC.findall((FILES / "alerts.yml").read_text())}
    series = [{"series": f"{name}{{{labels}}}", "values": f"{value}x6"}
              for node in nodes for name, labels, value in samples(node) if name in used]
    # promtool prints the results that a test does not expect, so there always has to be one.
    query = {"expr": 'ALERTS{alertstate="firing"} or up', "eval_time": "30m"}
    file = nodes[0].work / "alerts_test.yml"
    file.write_text(json.dumps({"rule_files": [str(FILES / "alerts.yml")], "evaluation_interval": "5m",
                                "tests": [{"interval": "5m", "input_series": series, "promql_expr_test": [query]}]}))
    text = "".join(run([prometheus_command("promtool"), "test", "rules", file], code=1))
    expect('__name__="up"' in text, f"promtool has no results: {text}")
    return set(re.findall(r'alertname="(\w+)"', text))


def essence(findings: list[dict]) -> set[tuple[str, str, str]]:
    problems = (it for it in findings if it["severity"] in ("error", "critical", "warning"))
    return {(IN_CONSOLE.get(it["severity"], it["severity"]), it["check"], it["message"].lower().rstrip(".")) for it in problems}


def disagreement(nodes: list[Broker], texts: tuple[str, ...], status: str | None, has_alerts: bool) -> str | None:
    command = health_command.report("health", "--bootstrap-server", nodes[0].bootstrap)
    lines, found = health_command.findings(command), essence(command["findings"])
    if not all(text in lines for text in texts) or status not in (None, command["status"]):
        return f"expected {status or ''} {texts}, but health says {command['status']}:\n{lines}"
    try:
        console = Console(nodes[0].overrides[ADMIN]).get("health")
    except ApiError as error:
        return f"the console fails: {error}"
    shown = essence(console["findings"])
    trends = {it for it in shown if any(text in it[2] for text in table("Only in the console"))}
    if shown - trends != found or not (trends or console["status"] == IN_CONSOLE.get(command["status"], command["status"])):
        return f"health says {command['status']}:\n{lines}\nbut the console {console}"
    firing, explained = firing_alerts(nodes), set()
    for _, _, message in found:
        rows = [alerts for text, alerts in table().items() if text in message]
        if not rows or (has_alerts and rows[0] and not rows[0] & firing):
            return f"`{message}` has the alerts {rows} in the manual, but {firing} fire:\n{lines}"
        explained |= rows[0]
    return f"{firing - explained} fire, but health says only:\n{lines}" if firing - explained else None


def expect_agreement(nodes: Broker | list[Broker], *texts: str, status: str | None = None, has_alerts: bool = True) -> None:
    """Waits until `health` at the first node has findings with these texts, its console has the same findings, each of them has an
    alert that fires, and no other alert fires."""
    nodes, results = nodes if isinstance(nodes, list) else [nodes], []

    def agrees() -> bool:
        time.sleep(min(len(results) / 5, 2))
        results.append(disagreement(nodes, texts, status, has_alerts))
        return not results[-1]
    confluent.until(agrees, lambda: results[-1], 60)
