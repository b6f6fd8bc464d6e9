"""Prometheus reads the metrics of the broker. The dashboard and the alerts in `docs/monitoring` use metrics that exist."""

import json
import re
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

import kafka_node
import object_store
from check import FRESH, check, expect
from client import run
from provision import ROOT, prometheus_command
from target import TEST_SETTINGS
from . import confluent
from .mirror import Mirror, node
from .startup import wait_for_log

FILES = ROOT / "docs" / "monitoring"
# What Grafana replaces in a query.
VARIABLES = {"$instance": ".*", "$__rate_interval": "1m"}
METRIC = re.compile(r"\b(?:kafka|millrace|process)_[a-z0-9_]+\b")
# An input of the alerts' tests with its labels, and the two forms in which these tests expect an alert to fire.
TEST_SERIES = re.compile(r"- series: ((?:kafka|millrace)_\w+)\{(.*)\}")
FIRING = re.compile(r'labels: ALERTS\{alertname="(\w+)", alertstate="firing"|alertname: (\w+)\s+eval_time: \w+\s+exp_alerts:')
ONLY = {"stage": FRESH, "targets": ("millrace",)}


class Prometheus:
    """Prometheus with alerts, by default those of the project. It reads the metrics of some ports every second."""

    def __init__(self, work: Path, *ports: int, alerts: Path = FILES / "alerts.yml") -> None:
        self.work, self.port = work, kafka_node.free_port()
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(alerts)],
            "scrape_configs": [{"job_name": "millrace", "static_configs": [{"targets": [f"127.0.0.1:{port}" for port in ports]}]}],
        }
        # JSON is YAML.
        (work / "prometheus.yml").write_text(json.dumps(config))

    def __enter__(self):
        self.log = open(self.work / "prometheus.log", "wb")
        self.process = subprocess.Popen(
            [prometheus_command("prometheus"), f"--config.file={self.work}/prometheus.yml",
             f"--storage.tsdb.path={self.work}/prometheus", f"--web.listen-address=127.0.0.1:{self.port}"],
            stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log)
        kafka_node.wait_for_port(self.port, self.process)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        self.log.close()

    def get(self, path, **parameters):
        url = f"http://127.0.0.1:{self.port}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.urlopen(url, timeout=20) as response:
                return json.load(response)["data"]
        except urllib.error.HTTPError as error:
            text = error.read().decode(errors="replace")
            # Prometheus answers 503 until it has read its database.
            expect(error.code == 503, f"{parameters}: {text}")
            return {"result": [], "groups": []}

    def query(self, expression):
        return self.get("query", query=expression)["result"]


def dashboard_queries():
    """Returns the queries of all panels as Grafana sends them."""
    dashboard = json.loads((FILES / "dashboard.json").read_text())
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", [])]
    for variable, value in VARIABLES.items():
        queries = [query.replace(variable, value) for query in queries]
    return queries


def probe(admin_port, path):
    """Returns the status and the body of a response of the admin port."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{admin_port}{path}", timeout=20) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def create_activity(context, broker):
    """Creates a topic that a group has read in part, and an error."""
    context.broker = broker
    confluent.create(context, "monitored")
    confluent.produce(context, "monitored", [(0, b"x" * 100)] * 10)
    reader = confluent.consumer(context, "monitoring")
    reader.subscribe(["monitored"])
    reader.commit(message=confluent.read(reader, 4)[3], asynchronous=False)
    reader.close()
    client = confluent.admin(context)
    for future in client.delete_topics(["missing"]).values():
        expect(future.exception(30) is not None, "deleting a missing topic did not fail")


def take_from_queue(context):
    """Returns a share consumer that holds a record."""
    from confluent_kafka import ShareConsumer
    confluent.create(context, "queue")
    worker = ShareConsumer({"bootstrap.servers": context.bootstrap, "group.id": "workers", **confluent.QUIET})
    worker.subscribe(["queue"])

    def receive():
        confluent.produce(context, "queue", [(0, b"job")])
        return list(worker.poll(0.5))

    confluent.until(receive, "the share consumer gets no record", seconds=60)
    return worker


@check("monitoring: the alerts pass their tests", needs=("prometheus",), **ONLY)
def alert_tests(_context):
    run([prometheus_command("promtool"), "check", "rules", FILES / "alerts.yml"])
    run([prometheus_command("promtool"), "test", "rules", FILES / "alerts_test.yml"])
    alerts = set(re.findall(r"- alert: (\w+)", (FILES / "alerts.yml").read_text()))
    fired = {"".join(names) for names in FIRING.findall((FILES / "alerts_test.yml").read_text())}
    expect(alerts == fired, f"alerts that fire in no test: {alerts - fired}; unknown ones: {fired - alerts}")


def expect_real_test_series(prometheus: Prometheus) -> None:
    """The alerts fire in their tests for series that a broker really has, with the same labels."""
    tested = TEST_SERIES.findall((FILES / "alerts_test.yml").read_text())
    expect(tested, "found no series in alerts_test.yml")
    for name, labels in tested:
        if name.startswith("millrace_tls_"):
            continue
        expected = {"__name__", "job", *re.findall(r'(\w+)="', labels)}
        found = [set(series["metric"]) for series in prometheus.query(name)]
        expect(expected in found, f"the tests of the alerts give {name} the labels {expected}, the broker {found[:1]}")


@check("monitoring: Prometheus finds every metric of the dashboard and the alerts", needs=("prometheus", "venv"),
       seconds=240, **ONLY)
def real_metrics(context):
    admin_port = kafka_node.free_port()
    broker = context.fresh({**TEST_SETTINGS, "millrace.admin.listener": f"127.0.0.1:{admin_port}"})
    # A quorum of one has the metrics of both a broker and a controller.
    controller = f"127.0.0.1:{kafka_node.free_port()}"
    broker.overrides |= {"process.roles": "broker,controller", "node.id": 1, "millrace.controller.quorum.enable": "true",
                         "listeners": f"PLAINTEXT://{broker.bootstrap},CONTROLLER://{controller}",
                         "controller.listener.names": "CONTROLLER", "controller.quorum.voters": f"1@{controller}",
                         "offsets.topic.replication.factor": 1, "share.coordinator.state.topic.replication.factor": 1,
                         "share.coordinator.state.topic.num.partitions": 2, **object_store.directory(context.work / "store"),
                         "remote.log.manager.task.interval.ms": 500, "rlmm.config.remote.log.metadata.topic.num.partitions": 1}
    with broker, Prometheus(context.work, admin_port) as prometheus, node(context, "source") as source:
        create_activity(context, broker)
        confluent.create(source, "mirrored")
        Mirror(context, source, broker).start()
        confluent.create(context, "tiered", config={"remote.storage.enable": "true"})
        worker = take_from_queue(context)

        def rules():
            return [rule for group in prometheus.get("rules")["groups"] for rule in group["rules"]]

        def wait_for_results(expression):
            confluent.until(lambda: prometheus.query(expression), f"no result: {expression}", seconds=60)

        queries = dashboard_queries()
        for query in queries:
            wait_for_results(query)
        confluent.until(lambda: rules() and all(rule["health"] == "ok" for rule in rules()),
                        "Prometheus cannot evaluate the alerts", seconds=60)
        names = {name for text in queries + [rule["query"] for rule in rules()] for name in METRIC.findall(text)}
        # Only a listener with TLS has metrics of certificates.
        for name in sorted(name for name in names if not name.startswith("millrace_tls_")):
            wait_for_results(name)
        wait_for_results('millrace_partitions{state="failed"}')
        expect_real_test_series(prometheus)
        context.note(f"{len(queries)} queries, {len(rules())} alerts, {len(names)} metrics")

        labels = '{consumergroup="monitoring",topic="monitored",partition="0"}'
        lag = prometheus.query(f"kafka_consumergroup_lag{labels}")
        expect(lag and lag[0]["value"][1] == "6", f"the group has read 4 of 10 records, but its lag is {lag}")
        age = prometheus.query(f"kafka_consumergroup_lag_seconds{labels}")
        expect(age and 0 < float(age[0]["value"][1]) < 600, f"age of the oldest unread record: {age}")
        worker.close()
        confluent.produce(context, "queue", [(0, b"job")] * 500)
        wait_for_results('millrace_sharegroup_backlog{sharegroup="workers",topic="queue",partition="0"} >= 500')
        firing = prometheus.query('ALERTS{alertstate="firing"}')
        expect(not firing, f"alerts of a healthy broker: {firing}")


@check("monitoring: the log says who changed topics and caused rebalances", needs=("venv",), **ONLY)
def log_story(context):
    from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
    with context.fresh(TEST_SETTINGS) as broker:
        create_activity(context, broker)
        client = confluent.admin(context)
        entry = ConfigEntry("retention.ms", "1000", incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ResourceType.TOPIC, "monitored", incremental_configs=[entry])
        confluent.wait_for_all(client.incremental_alter_configs([resource]))
        confluent.wait_for_all(client.delete_topics(["monitored"]))
        who = r'"rdkafka" \(127\.0\.0\.1:\d+, User:ANONYMOUS\)'
        wait_for_log(broker, rf'topic created topic="monitored" partitions=1 .*{who}',
                     rf'rebalance started group="monitoring" .*member joined: {who}',
                     r'rebalance completed group="monitoring" generation=1 members=1',
                     rf'members left: {who}',
                     rf'settings changed .*name="monitored" changes="retention\.ms=1000" .*{who}',
                     rf'topic deleted topic="monitored" .*{who}', seconds=60)


@check("monitoring: the probes follow startup and shutdown", **{**ONLY, "seconds": 180})
def probes(context):
    admin_port = kafka_node.free_port()
    broker = context.fresh({"millrace.admin.listener": f"127.0.0.1:{admin_port}"})

    def status(path):
        try:
            return probe(admin_port, path)[0]
        except OSError:
            return None

    seen = set()
    broker.launch()
    deadline = time.monotonic() + 60
    while status("/readyz") != 200:
        seen.add(status("/livez"))
        expect(time.monotonic() < deadline, "the broker is not ready after 60 s")
        expect(broker.alive(), f"the broker exited:\n{broker.log_tail()}")
    expect(seen <= {None, 200}, f"/livez while the broker started: {seen}")
    expect(probe(admin_port, "/readyz") == (200, "ok\n"), "a ready broker says ok")
    expect(broker.stop() == 0, "the broker did not stop cleanly")
    expect(status("/livez") is None, "the port is still open")
