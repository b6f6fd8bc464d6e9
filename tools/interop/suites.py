"""Says which client checks `tools/test` runs, and to which part of `--long` each check belongs.

Patterns match the beginning of a check's name. `checks/selftest.py` verifies the tables.
"""

import re

from check import Check

# The checks of `tools/test`, by capability. Together they take about 200 s of processor time.
BASIC = {
    "clients": ["confluent-kafka:", "kcat", "kafka-python:", "aiokafka:", "rdkafka:", "quickstart:", "examples:",
                "kafka-console-producer and -consumer: keys"],
    "topics and settings": ["kafka-topics: create", "settings: kafka-configs", "start: the sample"],
    "consumer groups": ["kafka-console-consumer: a group", "consumer protocol:"],
    "transactions": ["exactly once: copy loops", "kafka-transactions:"],
    "Kafka Streams": ["streams groups: two instances"],
    "queues": ["share groups: Java and librdkafka"],
    "compaction": ["compaction:"],
    "durability": ["restart:", "SIGKILL:", "I/O backend, SIGKILL: epoll", "WAL directories: after"],
    "file formats": ["kafka-dump-log --deep-iteration", "log directory:"],
    "log directories": ["log directories: kafka-reassign"],
    "backup and repair": ["backup: a restore", "corruption:"],
    "security": ["security: (Java|librdkafka|kafkajs) with", "configs and acls: output"],
    "quotas": ["kafka-configs sets, describes and removes a quota"],
    "clusters": ["controllers: three nodes", "cluster: consumers read", "failover: replicas copy", "rebalance: racks"],
    "migration and upgrades": ["log directories of Apache Kafka", "hand-over: the quorum", "releases: the log directories"],
    "mirroring": ["mirroring: a planned switch"],
    "tiered storage": ["tiered reads: transactions", "tiered restore: a node returns"],
    "console": ["console: topics are", "console records: browse"],
    "monitoring": ["monitoring: the probes", "health: finds lag"],
}
# What these checks may need: nothing that requires root once Java, Node.js and kcat are installed.
BASIC_NEEDS = {"applications", "jars", "kafkajs", "kcat", "openssl", "rdkafka", "venv"}

CLUSTERS = "cluster:|controllers:|differential:|many shards:"
# The parts that repeat the checks of the gate, in their long form.
GATE_PARTS = {"gate-clusters": CLUSTERS, "gate-others": f"(?!{CLUSTERS})"}
# The parts of the checks with `long=True`.
LONG_PARTS = {
    "disks": "full disk|I/O backend|(many )?partitions|backup:|compaction:|recycling:",
    "clusters": f"{CLUSTERS}|security:",
    "applications": "exactly once:|transactions:|streams groups:|bench:",
    "queues": "share groups",
    "migration": "runbook:|hand-over:|manual:|migrate check:",
    "mirroring": "mirroring:",
    "commands": "kafka-|(everyday |cluster )?commands:|configs|reassign-partitions|decommission:|console",
    "health": "health:|troubleshooting:|JMX metrics:",
    "tiering": "tiered ",
    "memory": "memory mix:",
    "memory-emulated": "emulated memory mix:",
    "soak": "soak:",
    "kubernetes": "chart:|image:",
    # The checks of these parts compile earlier releases, or the project.
    "kubernetes-upgrades": "chart upgrades:",
    "systemd": "systemd:",
    "old-releases": "(releases|WAL directories): .*dc4b4bf",
    "releases": "releases: (?!.*dc4b4bf)",
    "crates": "packages: cargo package",
    "installs": "installs:|packages: an installed",
    "packages-x86_64": "packages: .* on x86_64",
    "packages-aarch64": "packages: .* on aarch64",
    "fuzz": "fuzz:",
    "machines": "machines:",
}
PARTS = [*GATE_PARTS, *LONG_PARTS]


def is_basic(check: Check) -> bool:
    return not check.long and any(re.match(pattern, check.name) for patterns in BASIC.values() for pattern in patterns)


def parts_of(check: Check) -> list[str]:
    return [part for part, pattern in (LONG_PARTS if check.long else GATE_PARTS).items() if re.match(pattern, check.name)]


def problems(checks: list[Check]) -> list[str]:
    """Returns where the tables do not fit the checks."""
    basic = list(filter(is_basic, checks))
    used = {part for check in checks for part in parts_of(check)}
    return [
        *(f"`{check.name}` must be in one part, but is in {parts_of(check)}" for check in checks if len(parts_of(check)) != 1),
        *(f"the part {part} has no check" for part in PARTS if part not in used),
        *(f"tools/test does not provide all that `{check.name}` needs" for check in basic if not BASIC_NEEDS.issuperset(check.needs)),
        *(f"{capability}: no check matches `{pattern}`" for capability, patterns in BASIC.items() for pattern in patterns
          if not any(re.match(pattern, check.name) for check in basic)),
    ]
