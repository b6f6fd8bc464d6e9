"""Kafka's JMX metrics in a cluster: their values in incidents, and a comparison with Apache Kafka and the real exporter."""

import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import kafka_node
import provision
from check import Context, check, expect
from cluster import Cluster, Node

from target import TEST_SETTINGS

from . import confluent
from .monitoring import ONLY, probe

RULES = provision.HERE / "jmx-exporter" / "rules.yml"
# A leader gives up a follower long before the controller does.
SETTINGS = {**TEST_SETTINGS, "replica.lag.time.max.ms": 4000, "broker.session.timeout.ms": 12000, "offsets.topic.num.partitions": 1,
            "auto.leader.rebalance.enable": "false"}
TOPICS = {"orders": ([[1, 2], [2, 1]], {"min.insync.replicas": "2"}), "lonely": ([[2]], {}),
          "risky": ([[1, 2]], {"unclean.leader.election.enable": "true"})}
# The values that the load determines.
EXACT = re.compile(r"kafka_(cluster_partition|log_log)_|log_bits|quorum_role|topic_(messagesin|bytesin|bytesout|totalproduce)|"
                   r"(Global\w+|Active(Broker|Controller)|FencedBroker|Offline\w+|\"Partition|UnderMinIsrPartition)Count|"
                   r"BrokerState|UnderReplicatedPartitions|Unclean|current_leader|number_of_voters")
# Their labels depend on the threads, on the requests between nodes, or on the directory.
VARYING_LABELS = {"networkprocessor", "request", "version", "error", "clientsoftwarename", "clientsoftwareversion", "logdirectory"}

Page = dict[str, float]


def parse(text: str) -> Page:
    """Returns the value of each series, whose labels are sorted."""
    page: Page = {}
    for name, labels, value in re.findall(r"^([\w:]+)(?:{(.*)})? (\S+)$", text, re.MULTILINE):
        key = name + "{" + ",".join(sorted(re.findall(r'\w+="(?:[^"\\]|\\.)*"', labels))) + "}"
        expect(key not in page, f"the page repeats {key}")
        page[key] = float(value)
    return page


def total(page: Page, pattern: str) -> float | None:
    values = [value for key, value in page.items() if re.search(pattern, key)]
    return sum(values) if values else None


def public_folders() -> list[Path]:
    """Each has dashboards, `exporter.yml` and `alerts.yml` of another project."""
    folder = os.environ.get("INTEROP_DASHBOARDS")
    return sorted(Path(folder).iterdir()) if folder else []


def rules_without_delay(file: Path) -> str:
    return re.sub(r"(?m)^startDelaySeconds.*", "", file.read_text())


def new_cluster(directory: Path, kind: str = "millrace", controllers: int = 1) -> Cluster:
    return Cluster(directory, kind, brokers=2, controllers=controllers, overrides=SETTINGS, controller_kind=kind)


def load(context: Context, cluster: Cluster) -> None:
    from confluent_kafka.admin import NewTopic
    context.broker = cluster.brokers[1]
    client = confluent.admin(context)
    confluent.until(lambda: len(client.list_topics(timeout=30).brokers) == 2, "a broker is missing")
    confluent.wait_for_all(client.create_topics([NewTopic(name, len(replicas), replica_assignment=replicas, config=config)
                                                 for name, (replicas, config) in TOPICS.items()]))
    for name in TOPICS:
        confluent.wait_for_log(context, name)
    confluent.produce(context, "orders", [(0, b"x" * 100), (1, b"x" * 100)] * 10, **{"batch.num.messages": 1})
    reader = confluent.consumer(context, "readers")
    reader.subscribe(["orders"])
    reader.commit(message=confluent.read(reader, 20, 90)[-1], asynchronous=False)
    reader.close()
    expect(client.delete_topics(["missing"])["missing"].exception(30), "deleting a missing topic did not fail")


def incidents(context: Context, cluster: Cluster) -> Iterator[dict[str, tuple[float, float]]]:
    """Causes one incident after the other. Yields the ranges that sums over the responding nodes reach, in Strimzi's names."""
    first, second = cluster.brokers.values()
    controllers, many = len(cluster.controllers), float("inf")
    load(context, cluster)
    yield {"activecontrollercount": (1, 1), "brokerstate": (6, 6), "underreplicated": (0, 0), "underminisr": (0, 0),
           "offline": (0, 0), "unclean": (0, 0), 'messagesin_total{topic="orders"': (20, 20), "replicationbytesout": (3400, many),
           'totalproducerequests_total{topic="orders"': (20, 20), 'totaltimems_count_total{request="Produce"': (20, 20),
           'localtimems{quantile="0.50",request="Produce"': (0.001, 5000), 'current_state="leader"': (1, 1),
           'remotetimems{quantile="0.999",request="FetchFollower"': (1, 20000), "handleravgidle_percent": (0.001, 2 + controllers)}
    from confluent_kafka import Producer
    late = Producer({"bootstrap.servers": first.bootstrap, "request.timeout.ms": 500, "retries": 0, **confluent.QUIET})
    late.produce("risky", b"in time", partition=0)
    late.flush(60)
    second.freeze()
    late.produce("risky", b"late", partition=0)
    late.flush(60)
    confluent.produce(context, "risky", [(0, b"lost")], **{"enable.idempotence": False, "acks": 1})
    yield {'remotetimems{quantile="0.999",request="Produce"': (400, many),
           "underreplicatedpartitions": (4, 4), "partition_underminisr": (2, 2), "isrshrinks": (1, 4),
           "offlinepartitionscount": (controllers, controllers), "imbalancecount": (2 * controllers, 3 * controllers)}
    first.kill()
    second.resume()
    yield {"uncleanleaderelections": (1, controllers)}
    first.start()
    yield {"isrexpands": (4, many), "underreplicatedpartitions": (0, 0), "offlinepartitionscount": (0, 0)}
    shutil.move(first.log_dirs[1], context.work / "removed")
    yield {"offlinelogdirectorycount": (1, 1), "offlinereplicacount": (1, many)}


def is_frozen(node: Node) -> bool:
    return "\nState:\tT" in Path(f"/proc/{node.pid}/status").read_text()


def watch(cluster: Cluster) -> dict[Node, int]:
    """Prepares a cluster for the incidents, and returns its admin ports."""
    ports = dict(zip(cluster.nodes, kafka_node.free_ports(len(cluster.nodes))))
    for node, port in ports.items():
        node.overrides["millrace.admin.listener"] = f"127.0.0.1:{port}"
    cluster.brokers[1].add_log_dir()
    return ports


def await_ranges(ports: dict[Node, int], ranges: dict[str, tuple[float, float]]) -> None:
    def wrong() -> dict[str, float | None]:
        page = {f"{key}{port}": value for node, port in ports.items() if node.alive() and not is_frozen(node)
                for key, value in parse(probe(port, "/metrics?only=jmx")[1]).items()}
        sums = {pattern: total(page, pattern) for pattern in ranges}
        return {name: value for name, value in sums.items() if value is None or not ranges[name][0] <= value <= ranges[name][1]}

    confluent.until(lambda: not wrong(), lambda: f"{wrong()} are outside of {ranges}", 90)


@check("JMX metrics: the series of public alerts follow incidents", needs=("venv",), seconds=400, long=True, **ONLY)
def staged(context: Context) -> None:
    cluster = new_cluster(context.work)
    ports = watch(cluster)
    with cluster:
        for ranges in incidents(context, cluster):
            await_ranges(ports, ranges)


def record(context: Context, kind: str, files: list[Path]) -> dict[tuple[str, int], Page]:
    """Returns the pages of the nodes with each file of rules, and with the first one after a broker has failed."""
    cluster = new_cluster(context.work / kind, kind)
    rules, ports = cluster.directory / "rules.yml", {node.id: kafka_node.free_port() for node in cluster.nodes}
    rules.write_text("rules: []")
    for node in cluster.nodes:
        jar = provision.jmx_exporter("0.20.0" if node.id == 2 else "1.0.1")
        node.prefix = ["env", f"JAVA_TOOL_OPTIONS=-javaagent:{jar}=127.0.0.1:{ports[node.id]}:{rules}"]

    def scrape(number: int) -> Page:
        return parse(probe(ports[number], "/metrics")[1])

    pages = {}
    with cluster:
        load(context, cluster)
        rules.write_text(rules_without_delay(RULES))
        confluent.until(lambda: total(scrape(101), "GlobalTopicCount") == len(TOPICS) + 1, f"{kind} does not count all topics", 90)
        for file in reversed(files):
            rules.write_text(rules_without_delay(file))
            pages |= {(str(file), number): scrape(number) for number in ports}
        cluster.brokers[2].stop()
        del ports[2]
        confluent.until(lambda: total(scrape(101), "FencedBrokerCount") == 1 and total(scrape(1), "UnderReplicatedPartitions") == 4,
                        f"{kind} does not report the stopped broker", 90)
        return pages | {("without a broker", number): scrape(number) for number in ports}


def shape(key: str) -> str:
    """Removes the values of labels that differ between runs."""
    def is_varying(label: str) -> bool:
        return label.lower().replace("_", "") in VARYING_LABELS

    # A rule that drops the version is ambiguous only if clients have used two versions.
    key = re.sub(r'_objectname="[^"]*version=[^"]*",', "", key)
    return re.sub(r'(\w+)="(?:[^"\\]|\\.)*"', lambda found: found[1] if is_varying(found[1]) else found[0], key)


@check("JMX metrics: the same series and values as Apache Kafka with the real exporter", needs=("venv", "jars"), seconds=900, long=True,
       **ONLY)
def compared(context: Context) -> None:
    files = [RULES, *(folder / "exporter.yml" for folder in public_folders())]
    ours, theirs = record(context, "millrace", files), record(context, "kafka", files)
    differences, equal = [], 0
    for place, page in ours.items():
        known = {*map(shape, theirs[place]), "process_threads{}"}
        for key, value in page.items():
            # Either broker can lead the internal topic. Kafka creates the meters of a topic only when it needs them.
            is_internal, is_unused = "__consumer_offsets" in key, value == 0 and re.match("topic_|kafka_server_brokertopic.*topic=", key)
            if shape(key) not in known and not is_internal and not is_unused:
                differences.append(f"{place}: Kafka lacks {key}")
            elif EXACT.search(key) and not is_internal and key in theirs[place]:
                equal += 1
                if value != theirs[place][key]:
                    differences.append(f"{place}: {key} is {value}, but {theirs[place][key]} in Kafka")
        differences += [f"{place}: millrace lacks {key}" for key in theirs[place]
                        if EXACT.search(key) and "orders" in key and key not in page and "retentionsize" not in key.lower()]
    (context.work / "differences").write_text("\n".join(differences))
    expect(not differences and equal > 130, f"{len(differences)} differences in {equal} values: {differences[:10]}")
    context.note(f"{sum(map(len, ours.values()))} series, {equal} equal values")
