"""Runs the dashboards and alerts of other projects in Prometheus, against a cluster of millrace that goes through incidents.

    INTEROP_DASHBOARDS=DIR .cache/venv/bin/python tools/interop/dashboards.py target/release/millrace

Each folder in DIR has dashboards (`*.json`), the exporter's rules (`exporter.yml`) and Prometheus' rules (`alerts.yml`).
"""

import json
import re
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import kafka_node
from check import Context
from checks import jmx_cluster
from checks.jmx_metrics import agent
from checks.monitoring import Prometheus

import target

# Apache Kafka 4 has no ZooKeeper, and none of the metrics of Confluent's own broker.
OF_BROKERS = re.compile(r"\bkafka_(server|network|log|cluster|controller|coordinator)_(?!\w*(zookeeper|straypartitions|tiersize))")
# Prometheus gets these labels from the deployment, and the values of variables from Grafana.
OF_DEPLOYMENT = re.compile(r'\b(?:(?:job|env|container|kafka_cluster)[=!~]+"[^"]*"|\w+[=~]+"[^"]*\$[^"]*")\s*,?')
SETTLE_SECONDS = 6


def report_queries(prometheus: Prometheus, dashboard: Path) -> None:
    queries = [json.loads(text) for text in re.findall(r'"expr":\s*("(?:[^"\\]|\\.)*")', dashboard.read_text())]
    own = [re.sub(r"\$__\w+", "1m", OF_DEPLOYMENT.sub("", query)) for query in queries if OF_BROKERS.search(query)]
    empty = [query for query in own if not prometheus.query(query)]
    print(f"{dashboard}: {len(own) - len(empty)} of {len(own)} broker queries return data; {len(queries)} in all", *empty, sep="\n    ")


def report_alerts(servers: dict[Path, Prometheus], incident: str) -> None:
    time.sleep(SETTLE_SECONDS)
    print(incident)
    for folder, prometheus in servers.items():
        print(f"    {folder.name}:", *sorted({it["metric"]["alertname"] for it in prometheus.query('ALERTS{alertstate="firing"}')}))


def measure(work: Path, stack: ExitStack) -> None:
    cluster, servers = jmx_cluster.new_cluster(work, controllers=3), {}
    admin_ports = jmx_cluster.watch(cluster)
    for node in cluster.nodes:
        node.prefix = ["env", "KAFKA_OPTS="]
    for folder in jmx_cluster.public_folders():
        own, ports = work / folder.name, kafka_node.free_ports(len(cluster.nodes))
        own.mkdir()
        (own / "exporter.yml").write_text(jmx_cluster.rules_without_delay(folder / "exporter.yml"))
        # The alerts fire at once. Those for Kubernetes are below `spec`.
        alerts = (folder / "alerts.yml").read_text().split("\nspec:\n")[-1]
        (own / "alerts.yml").write_text(re.sub(r"(?m)^ +(keep_firing_)?for: .*", "", alerts))
        for node, port in zip(cluster.nodes, ports):
            node.prefix[1] += " " + agent(port, own / "exporter.yml")
        servers[folder] = stack.enter_context(Prometheus(own, *ports, alerts=own / "alerts.yml"))
    stack.enter_context(cluster)
    for number, ranges in enumerate(jmx_cluster.incidents(Context(target=target.Millrace, work=work), cluster)):
        jmx_cluster.await_ranges(admin_ports, ranges)
        report_alerts(servers, ", ".join(ranges) if number else "healthy")
        for folder, prometheus in servers.items():
            for dashboard in folder.glob("*.json") if number == 0 else ():
                report_queries(prometheus, dashboard)
    for node in cluster.nodes[:2]:
        node.kill()
    time.sleep(SETTLE_SECONDS)
    report_alerts(servers, "no quorum")


if __name__ == "__main__":
    if len(sys.argv) != 2 or not jmx_cluster.public_folders():
        sys.exit(__doc__)
    target.Millrace.binary = Path(sys.argv[1]).resolve()
    with tempfile.TemporaryDirectory() as directory, ExitStack() as processes:
        measure(Path(directory), processes)
