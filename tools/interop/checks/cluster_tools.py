"""Kafka's command line tools in a cluster."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor

from check import FRESH, check, expect
from cluster import FIRST_CONTROLLER, Cluster
from . import confluent
from .cluster import ELECT, FEATURES, NEEDS, SETTINGS, partitions
from .cluster_failures import REASSIGN
from .cluster_log_dirs import run

CONFIGS = "kafka.admin.ConfigCommand"
QUORUM = "org.apache.kafka.tools.MetadataQuorumCommand"
THROTTLED = "tools.throttled"
RECORDS, RECORD_BYTES, BYTES_PER_SECOND = 48, 500_000, 4_000_000


def placed(context, topic):
    """Returns the leader and the replicas of the first partition of a topic."""
    [found] = [each for name, each in partitions(context) if (name, each.id) == (topic, 0)]
    return found.leader, found.replicas


def configured(context, *entity):
    """Returns the dynamic configuration of a broker or topic from kafka-configs."""
    [out] = run(context, (CONFIGS, "--describe", *entity))
    return dict(re.findall(r"^ +(?!millrace\.offsets\.topic\.)([\w.]+)=(\S*) sensitive", out, re.M))


def move_throttled(context):
    """Moves a partition to the other broker with a throttle, which --verify removes."""
    confluent.create(context, THROTTLED, 1)
    confluent.produce(context, THROTTLED, [(0, bytes(RECORD_BYTES))] * RECORDS)
    source, _ = placed(context, THROTTLED)
    target = 3 - source
    plan = context.work / "throttled.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [
        {"topic": THROTTLED, "partition": 0, "replicas": [target]}]}))
    # The move begins at some time while the tool runs.
    with ThreadPoolExecutor() as pool:
        began = time.monotonic()
        tool = pool.submit(run, context, (REASSIGN, "--execute", "--reassignment-json-file", plan, "--throttle", BYTES_PER_SECOND))
        while not tool.done():
            asked = time.monotonic()
            if placed(context, THROTTLED)[1] != [source]:
                break
            began = asked
            time.sleep(0.1)
        confluent.until(lambda: tool.done() and tool.exception() or placed(context, THROTTLED) == (target, [target]),
                        "the partition is not moved", 30)
        seconds, fastest = time.monotonic() - began, RECORDS * RECORD_BYTES / BYTES_PER_SECOND
        tool.result()
    expect(0.7 * fastest < seconds < 3 * fastest, f"the throttled move took {seconds:.1f} s, not {fastest:.1f}")
    rate = {f"{side}.replication.throttled.rate": str(BYTES_PER_SECOND) for side in ("leader", "follower")}
    found = configured(context, "--entity-type", "brokers", "--entity-name", source)
    expect(found == rate, f"configuration of broker {source}: {found}")
    run(context, (REASSIGN, "--verify", "--reassignment-json-file", plan))
    for entity in (("--entity-type", "brokers", "--entity-name", source), ("--entity-type", "topics", "--entity-name", THROTTLED)):
        found = configured(context, *entity)
        expect(not found, f"{entity[-1]} after --verify: {found}")
    return seconds


def change_settings(context):
    """Changes settings of a topic, of one broker, and of all brokers."""
    setting = "log.cleaner.backoff.ms"
    one, every = ("--entity-type", "brokers", "--entity-name", 1), ("--entity-type", "brokers", "--entity-default")
    topic = ("--entity-type", "topics", "--entity-name", THROTTLED)
    # With eligible leader replicas, Kafka's controller sets a default for min.insync.replicas.
    defaults = configured(context, *every) | {setting: "9000"}
    run(context, (CONFIGS, "--alter", *every, "--add-config", f"{setting}=9000"),
        (CONFIGS, "--alter", *one, "--add-config", f"{setting}=8000"),
        (CONFIGS, "--alter", *topic, "--add-config", "retention.ms=7200000"))
    found = [configured(context, *entity) for entity in (every, one, topic)]
    expect(found == [defaults, {setting: "8000"}, {"retention.ms": "7200000"}], f"kafka-configs: {found}")
    [out] = run(context, (CONFIGS, "--describe", "--all", "--entity-type", "brokers", "--entity-name", 2))
    expect(re.search(rf"{setting}=9000 .*DYNAMIC_DEFAULT_BROKER_CONFIG", out), "broker 2 does not have the default of all brokers")


@check("cluster: Kafka's tools move partitions with a throttle, change settings, and describe the quorum", needs=NEEDS,
       stage=FRESH, seconds=180, quick=False, long=True)
def command_line(context):
    with Cluster(context.work, context.target.name, brokers=2, controllers=1, overrides=SETTINGS) as cluster:
        context.broker = cluster
        context.note(f"{BYTES_PER_SECOND // 1_000_000} MB/s: {move_throttled(context):.1f} s")
        change_settings(context)
        replicas, features, _ = run(
            context, (QUORUM, "describe", "--replication"), (FEATURES, "describe"),
            (ELECT, "--election-type", "preferred", "--all-topic-partitions"))
        rows = [line.split() for line in replicas.splitlines()[1:]]
        ids = {row[0]: row[1] for row in rows}
        expected = {str(node) for node in (FIRST_CONTROLLER, *cluster.brokers)}
        expect(set(ids) == expected and len(rows) == 3 and "AAAAAAAAAAAAAAAAAAAAAA" not in ids.values(),
               f"output of kafka-metadata-quorum: {replicas}")
        levels = dict(re.findall(r"Feature: (\S+) .*FinalizedVersionLevel: (\S+)", features))
        expect(levels.get("kraft.version") == "1" and "metadata.version" in levels, f"output of kafka-features: {features}")
