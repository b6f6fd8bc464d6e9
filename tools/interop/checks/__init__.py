"""The checks, one module per group. Importing a module registers its checks."""

from . import documentation  # noqa: F401
from . import selftest  # noqa: F401 (first, because it takes no time)
from . import startup, quickstart, kafka_tools, single_node, kcat, confluent, python_clients, rdkafka, bench  # noqa: F401
from . import sigkill, error_codes, bad_input, memory, read_cache, partitions, files, disks, io_backends  # noqa: F401
from . import log_dirs, corruption, kafka_log_dirs, supervision, daily_use, settings  # noqa: F401
from . import compaction, compaction_oracle, monitoring, cluster, cluster_failures, cluster_members  # noqa: F401
from . import jmx_cluster, jmx_metrics  # noqa: F401
from . import backup, cluster_log_dirs, cluster_tools, controllers, features, same_answers, same_metadata  # noqa: F401
from . import cluster_backup, combined_backup, combined_failures, controller_refusals, controller_surroundings  # noqa: F401
from . import packages, released_names, releases, shared_flushes, versions, wal_dirs  # noqa: F401
from . import chart, chart_cluster, chart_values, commands, commands_compared, examples, image  # noqa: F401
from . import image_conventions, installs, machines, many_shards, moving_shards  # noqa: F401
from . import consumer_protocol, exactly_once, quotas, streams_groups, transactions  # noqa: F401
from . import kafka_brokers, secured_bad_input, secured_clients, secured_cluster  # noqa: F401
from . import commands_access, commands_cluster  # noqa: F401
from . import hand_over, manual, runbook  # noqa: F401
from . import mirroring, mirroring_faults, mirroring_kafka, mirroring_limits, mirroring_outages, mirroring_security  # noqa: F401
from . import delegation_tokens, kafka_3_9, kerberos, rules_in_java, strimzi_oauth, topic_policies  # noqa: F401
from . import mirroring_switches  # noqa: F401
from . import manual_secured  # noqa: F401
from . import budgets, failover, large_records, memory_mix, recycling, storage_budgets  # noqa: F401
from . import commands_elections, commands_json, commands_share  # noqa: F401
from . import reassignments, rebalance  # noqa: F401
from . import health_command, lost_history, migrate_check  # noqa: F401
from . import health_agreement, health_logins, troubleshooting  # noqa: F401
from . import troubleshooting_clients, troubleshooting_clusters, troubleshooting_disks, troubleshooting_start  # noqa: F401
from . import share_cluster, share_groups, share_leaders, share_migration, share_recovery  # noqa: F401
from . import chart_secured, chart_upgrades, quarantine, systemd  # noqa: F401
from . import console_relay  # noqa: F401
from . import console_failures, console_groups  # noqa: F401
from . import console_access, console_session  # noqa: F401
from . import console_records, console_schemas  # noqa: F401
from . import console_rebalance  # noqa: F401
from . import console_permissions, console_topics  # noqa: F401
from . import console_recording  # noqa: F401
from . import console_browser, console_text  # noqa: F401
from . import tiered_logs  # noqa: F401
from . import tiered_losses  # noqa: F401
from . import tiered_reads  # noqa: F401
from . import tiered_neighbours  # noqa: F401
from . import tiered_store  # noqa: F401
from . import tiered_take_over  # noqa: F401
from . import tiered_operations  # noqa: F401
from . import tiered_upload  # noqa: F401
from . import tiered_bench  # noqa: F401
from . import tiered_catalog  # noqa: F401
from . import tiered_restore  # noqa: F401
from . import tiered_restore_cases  # noqa: F401
from . import tiered_restore_damage  # noqa: F401
from . import tiered_restore_guards  # noqa: F401
from . import fuzzing, soak  # noqa: F401
