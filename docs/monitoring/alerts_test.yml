# Unit tests of the alerts: promtool test rules docs/monitoring/alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a broker that does not respond
    interval: 1m
    input_series:
      - series: up{job="millrace", instance="a"}
        values: 1 1 0 0 0 0 1
      - series: up{job="other", instance="b"}
        values: 0x10
    alert_rule_test:
      - alertname: MillraceDown
        eval_time: 2m
      - alertname: MillraceDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: millrace, instance: a}
            exp_annotations:
              summary: a does not respond
              description: Prometheus cannot read the metrics of the broker. Check the process and its log.
      - alertname: MillraceDown
        eval_time: 6m

  - name: groups that approach their memory limit
    interval: 1m
    input_series:
      - series: millrace_group_memory_bytes{instance="a"}
        values: 90x10
      - series: millrace_group_memory_limit_bytes{instance="a"}
        values: 100x10
      - series: millrace_group_memory_bytes{instance="b"}
        values: 90x10
      - series: millrace_group_memory_limit_bytes{instance="b"}
        values: 200x10
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="MillraceGroupMemoryAlmostFull", alertstate="firing", severity="warning", instance="a"}
            value: 1

  - name: producers that approach their memory limit
    interval: 1m
    input_series:
      - series: millrace_memory_bytes{instance="a", use="producers"}
        values: 90x10
      - series: millrace_memory_bytes{instance="a", use="records"}
        values: 900x10
      - series: millrace_producer_memory_limit_bytes{instance="a"}
        values: 100x10
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="MillraceProducerMemoryAlmostFull", alertstate="firing", severity="warning", instance="a"}
            value: 1

  - name: a mirror with each problem, and one that is a little behind
    interval: 1m
    input_series:
      - series: millrace_mirror_failed_partitions{instance="a", mirror="m", topic="t"}
        values: 400x10
      - series: millrace_mirror_lag_seconds{instance="a", mirror="m", topic="t"}
        values: 400x10
      - series: millrace_mirror_problems{instance="a", mirror="m"}
        values: 400x10
      - series: millrace_mirror_missed_records{instance="a", mirror="m", topic="t"}
        values: 400x10
      - series: millrace_mirror_lag_seconds{instance="a", mirror="n", topic="t"}
        values: 20x10
    promql_expr_test:
      - expr: ALERTS
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="MillraceMirrorFailed", alertstate="firing", severity="critical", instance="a", mirror="m", topic="t"}
            value: 1
          - labels: ALERTS{alertname="MillraceMirrorLagging", alertstate="firing", severity="warning", instance="a", mirror="m", topic="t"}
            value: 1
          - labels: ALERTS{alertname="MillraceMirrorIncomplete", alertstate="firing", severity="warning", instance="a", mirror="m"}
            value: 1
          - labels: ALERTS{alertname="MillraceMirrorMissedRecords", alertstate="firing", severity="warning", instance="a", mirror="m", topic="t"}
            value: 1

  - name: a certificate that expires, and a new one that is rejected
    interval: 1m
    input_series:
      - series: millrace_tls_certificate_expiry_timestamp_seconds{instance="a", listener="SSL", store="key"}
        values: 86400x10
      - series: millrace_tls_certificate_expiry_timestamp_seconds{instance="a", listener="SSL", store="trust"}
        values: 8640000x10
      - series: millrace_tls_reload_failed{instance="a", listener="SSL"}
        values: 0 1x10
    alert_rule_test:
      - alertname: MillraceCertificateExpiring
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, listener: SSL, store: key}
            exp_annotations:
              summary: The key store of listener SSL on a expires within 14 days
              description: Renew the certificate and replace the file. The broker reloads it without a restart.
      - alertname: MillraceCertificateRejected
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, listener: SSL}
            exp_annotations:
              summary: a cannot use the new certificates of listener SSL
              description: The broker keeps the old ones, but may not start again. Its log has the reason.

  - name: a changed password of the nodes
    interval: 1m
    input_series:
      - series: millrace_node_logins_refused{instance="a"}
        values: 0 3x10
      - series: millrace_node_logins_refused{instance="rotating"}
        values: 0x4 3 3 3 0
    alert_rule_test:
      - alertname: MillraceNodeLoginRefused
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: a cannot log in to other nodes
              description: Only open connections work, so restart no node. millrace-tools health names the cause.

  - name: a login that has disappeared from its file
    interval: 1m
    input_series:
      - series: millrace_node_logins_unreadable{instance="a"}
        values: 0 1x10
      - series: millrace_node_logins_unreadable{instance="edited"}
        values: 0x8 1 1
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="MillraceNodeLoginUnreadable", alertstate="firing", severity="warning", instance="a"}
            value: 1

  - name: a commit beyond the end of a log, and one that is only scraped later
    interval: 1m
    input_series:
      - series: kafka_topic_partition_current_offset{instance="b", topic="t", partition="0"}
        values: 0+10x10
      - series: kafka_consumergroup_current_offset{instance="a", consumergroup="ahead", topic="t", partition="0"}
        values: 500x10
      - series: kafka_consumergroup_current_offset{instance="a", consumergroup="quick", topic="t", partition="0"}
        values: 9+10x10
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="KafkaConsumerBeyondLogEnd", alertstate="firing", severity="warning", instance="a", consumergroup="ahead", topic="t"}
            value: 1

  - name: a failed disk
    interval: 1m
    input_series:
      - series: millrace_log_dir_online{instance="a", log_dir="/data/1"}
        values: 1x10
      - series: millrace_log_dir_online{instance="a", log_dir="/data/2"}
        values: 1 0x10
      - series: millrace_partitions{instance="a", shard="0", state="failed"}
        values: 0 3x10
      - series: millrace_partitions{instance="a", shard="1", state="failed"}
        values: 0 4x10
      - series: millrace_partitions{instance="a", shard="1", state="open"}
        values: 9x10
      - series: kafka_network_requestmetrics_errors_total{instance="a", request="Produce", error="KAFKA_STORAGE_ERROR"}
        values: 0 0+60x20
      - series: kafka_network_requestmetrics_errors_total{instance="a", request="Fetch", error="OFFSET_OUT_OF_RANGE"}
        values: 0 0+60x20
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="MillraceLogDirOffline", alertstate="firing", severity="critical", instance="a", log_dir="/data/2"}
            value: 1
          - labels: ALERTS{alertname="MillracePartitionsOffline", alertstate="firing", severity="critical", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceStorageErrors", alertstate="firing", severity="critical", instance="a", request="Produce", error="KAFKA_STORAGE_ERROR"}
            value: 1

  - name: a partition whose only replica is on a broker that is down
    interval: 1m
    input_series:
      - series: millrace_partitions{instance="a", shard="0", state="failed"}
        values: 0x10
      - series: kafka_controller_kafkacontroller_offlinepartitionscount{instance="a"}
        values: 0 1x10
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: ALERTS{alertname="MillracePartitionsOffline", alertstate="firing", severity="critical", instance="a"}
            value: 1

  - name: a controller without a leader, and one that elects leaders again and again
    interval: 1m
    input_series:
      - series: millrace_quorum_leader_id{instance="a"}
        values: 1 -1x20
      - series: millrace_quorum_leader_id{instance="b"}
        values: 0x14 -1 0x5
      - series: millrace_quorum_elections_total{instance="a"}
        values: 1x5 1+1x5 6x10
      - series: millrace_quorum_elections_total{instance="b"}
        values: 1+1x20
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: ALERTS{alertname="MillraceQuorumWithoutLeader", alertstate="firing", severity="critical", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceFrequentElections", alertstate="firing", severity="warning", instance="b"}
            value: 1

  - name: a node that is down is reported by the active controller alone
    interval: 1m
    input_series:
      - series: millrace_controller_active{instance="a"}
        values: 1x20
      - series: millrace_controller_active{instance="b"}
        values: 0x20
      - series: millrace_quorum_unreachable_voters{instance="a"}
        values: 0 1x20
      - series: millrace_quorum_unreachable_voters{instance="b"}
        values: 0x20
      - series: millrace_controller_fenced_brokers{instance="a"}
        values: 0 1x20
      - series: millrace_controller_fenced_brokers{instance="b"}
        values: 0 1x20
      - series: millrace_controller_offline_partitions{instance="a"}
        values: 0 2x20
      - series: millrace_controller_offline_partitions{instance="b"}
        values: 0 2x20
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: ALERTS{alertname="MillraceVoterUnreachable", alertstate="firing", severity="warning", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceBrokersMissing", alertstate="firing", severity="warning", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillracePartitionsOffline", alertstate="firing", severity="critical", instance="a"}
            value: 1

  - name: missing replicas
    interval: 1m
    input_series:
      - series: kafka_server_replicamanager_underreplicatedpartitions{instance="a", shard="0"}
        values: 0 2x20
      - series: kafka_server_replicamanager_underreplicatedpartitions{instance="b", shard="0"}
        values: 0 2x5 0x15
      - series: kafka_server_replicamanager_underminisrpartitioncount{instance="a", shard="0"}
        values: 0x20
      - series: kafka_server_replicamanager_underminisrpartitioncount{instance="a", shard="1"}
        values: 0 1x20
      - series: millrace_broker_fenced{instance="b"}
        values: 1x20
      - series: millrace_broker_fenced{instance="a"}
        values: 0x20
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: ALERTS{alertname="MillraceUnderMinIsr", alertstate="firing", severity="critical", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceUnderReplicated", alertstate="firing", severity="warning", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceBrokerFenced", alertstate="firing", severity="warning", instance="b"}
            value: 1

  - name: states of a node that need an operator if they last
    interval: 1m
    input_series:
      - series: millrace_writes_stalled{instance="a"}
        values: 0x30 1x10
      - series: millrace_ready{instance="a"}
        values: 1x20 0x20
      - series: millrace_quorum_observer{instance="a"}
        values: 0x20 1x20
      - series: millrace_log_dir_quarantined{instance="a", log_dir="/data"}
        values: 0x20 1x20
      - series: millrace_retention_suspended{instance="a"}
        values: 0x20 1x20
      - series: millrace_tiering_store_readable{instance="a"}
        values: 1x20 0x20
      - series: millrace_tiering_failing_deletions{instance="a"}
        values: 0x20 1x20
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 23m
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: ALERTS{alertname="MillraceDiskHangs", alertstate="firing", severity="critical", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceNotReady", alertstate="firing", severity="warning", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceControllerWithoutVote", alertstate="firing", severity="warning", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceRecordsQuarantined", alertstate="firing", severity="warning", instance="a", log_dir="/data"}
            value: 1
          - labels: ALERTS{alertname="MillraceRetentionSuspended", alertstate="firing", severity="warning", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceRemoteReadsFailing", alertstate="firing", severity="critical", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceRemoteDeletionsFailing", alertstate="firing", severity="warning", instance="a"}
            value: 1

  - name: corrupt records
    interval: 1m
    input_series:
      - series: millrace_corrupt_ranges{instance="a", shard="0"}
        values: 0 0 1
      - series: millrace_unrecoverable_tails{instance="a", shard="0"}
        values: 0 0 0
    promql_expr_test:
      - expr: ALERTS
        eval_time: 1m
      - expr: ALERTS
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="MillraceDataCorrupt", alertstate="firing", severity="critical", instance="a"}
            value: 1

  - name: a disk that fills up
    interval: 1m
    input_series:
      # 40 % free, and full in 8 hours.
      - series: millrace_log_dir_free_bytes{instance="a", log_dir="/data"}
        values: 400-0.8x490
      - series: millrace_log_dir_size_bytes{instance="a", log_dir="/data"}
        values: 1000x490
      # 95 % free: a large new topic is no reason for an alert.
      - series: millrace_log_dir_free_bytes{instance="b", log_dir="/data"}
        values: 950-0.8x490
      - series: millrace_log_dir_size_bytes{instance="b", log_dir="/data"}
        values: 1000x490
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", instance="a"}
        eval_time: 2h
        exp_samples:
          - labels: ALERTS{alertname="MillraceDiskFullSoon", alertstate="firing", severity="warning", instance="a", log_dir="/data"}
            value: 1
      - expr: ALERTS{alertname="MillraceDiskAlmostFull", alertstate="firing"}
        eval_time: 7h
        exp_samples:
          - labels: ALERTS{alertname="MillraceDiskAlmostFull", alertstate="firing", severity="critical", instance="a", log_dir="/data"}
            value: 1
      - expr: ALERTS{instance="b"}
        eval_time: 2h

  - name: consumers that fall behind
    interval: 1m
    input_series:
      # This group reads, but too slowly.
      - series: kafka_consumergroup_lag_seconds{instance="a", consumergroup="slow", topic="t", partition="0"}
        values: 700x40
      - series: kafka_consumergroup_lag{instance="a", consumergroup="slow", topic="t", partition="0"}
        values: 50x40
      - series: kafka_consumergroup_current_offset{instance="a", consumergroup="slow", topic="t", partition="0"}
        values: 0+10x40
      # This group has stopped reading.
      - series: kafka_consumergroup_lag_seconds{instance="a", consumergroup="stuck", topic="t", partition="0"}
        values: 0+60x40
      - series: kafka_consumergroup_lag{instance="a", consumergroup="stuck", topic="t", partition="0"}
        values: 0+9x40
      - series: kafka_consumergroup_current_offset{instance="a", consumergroup="stuck", topic="t", partition="0"}
        values: 5x40
      # This group has read everything.
      - series: kafka_consumergroup_lag_seconds{instance="a", consumergroup="idle", topic="t", partition="0"}
        values: 0x40
      - series: kafka_consumergroup_lag{instance="a", consumergroup="idle", topic="t", partition="0"}
        values: 0x40
      - series: kafka_consumergroup_current_offset{instance="a", consumergroup="idle", topic="t", partition="0"}
        values: 9x40
      - series: kafka_consumergroup_state{instance="a", consumergroup="stuck", state="PreparingRebalance"}
        values: 1x24 stale
      - series: kafka_consumergroup_state{instance="a", consumergroup="stuck", state="CompletingRebalance"}
        values: _x25 1x15
      - series: kafka_consumergroup_state{instance="a", consumergroup="slow", state="Reconciling"}
        values: 1x40
      - series: kafka_consumergroup_state{instance="a", consumergroup="idle", state="Stable"}
        values: 1x40
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: ALERTS{alertname="KafkaConsumerLag", alertstate="firing", severity="warning", instance="a", consumergroup="slow", topic="t"}
            value: 1
          - labels: ALERTS{alertname="KafkaConsumerLag", alertstate="firing", severity="warning", instance="a", consumergroup="stuck", topic="t"}
            value: 1
          - labels: ALERTS{alertname="KafkaConsumerStuck", alertstate="firing", severity="warning", instance="a", consumergroup="stuck", topic="t", partition="0"}
            value: 1
          - labels: ALERTS{alertname="KafkaConsumerGroupRebalancing", alertstate="firing", severity="warning", instance="a", consumergroup="stuck"}
            value: 1
          - labels: ALERTS{alertname="KafkaConsumerGroupRebalancing", alertstate="firing", severity="warning", instance="a", consumergroup="slow"}
            value: 1

  - name: consumers that fall behind in partitions of which their coordinator has no replica
    interval: 1m
    input_series:
      - series: kafka_topic_partition_current_offset{instance="b", topic="t", partition="0"}
        values: 0+100x30
      - series: kafka_topic_partition_current_offset{instance="c", topic="t", partition="0"}
        values: 0+100x30
      - series: kafka_consumergroup_current_offset{instance="a", consumergroup="slow", topic="t", partition="0"}
        values: 0+10x30
      - series: kafka_consumergroup_current_offset{instance="a", consumergroup="fast", topic="t", partition="0"}
        values: 0+90x30
      # The coordinator of this group has a replica, so the other alerts watch it.
      - series: kafka_consumergroup_current_offset{instance="b", consumergroup="local", topic="t", partition="0"}
        values: 0+10x30
      - series: kafka_consumergroup_lag{instance="b", consumergroup="local", topic="t", partition="0"}
        values: 0+90x30
      # This log ends with a transaction marker.
      - series: kafka_topic_partition_current_offset{instance="b", topic="idle", partition="0"}
        values: 10x30
      - series: kafka_consumergroup_current_offset{instance="a", consumergroup="fast", topic="idle", partition="0"}
        values: 9x30
    promql_expr_test:
      - expr: ALERTS
        eval_time: 30m
        exp_samples:
          - labels: ALERTS{alertname="KafkaConsumerLagOnOtherBrokers", alertstate="firing", severity="warning", instance="a", consumergroup="slow", topic="t"}
            value: 1

  - name: share groups with a backlog, redeliveries and a stalled partition
    interval: 1m
    input_series:
      - series: kafka_topic_partition_current_offset{instance="b", topic="t", partition="0"}
        values: 100+100x20
      - series: kafka_topic_partition_oldest_offset{instance="b", topic="t", partition="0"}
        values: 0x20
      - series: kafka_topic_partition_current_offset{instance="b", topic="expired", partition="0"}
        values: 100x20
      - series: kafka_topic_partition_oldest_offset{instance="b", topic="expired", partition="0"}
        values: 100x20
      - series: millrace_sharegroup_progress_offset{instance="a", sharegroup="absent", topic="t", partition="0"}
        values: 50x20
      - series: millrace_sharegroup_progress_offset{instance="a", sharegroup="absent", topic="expired", partition="0"}
        values: 50x20
      - series: millrace_sharegroup_progress_offset{instance="a", sharegroup="healthy", topic="t", partition="0"}
        values: 0+100x20
      - series: millrace_sharegroup_deliveries_total{instance="a", sharegroup="healthy", topic="t", partition="0"}
        values: 0+100x20
      - series: millrace_sharegroup_redeliveries_total{instance="a", sharegroup="healthy", topic="t", partition="0"}
        values: 0+5x20
      - series: millrace_sharegroup_deliveries_total{instance="a", sharegroup="failing", topic="t", partition="0"}
        values: 0+100x20
      - series: millrace_sharegroup_redeliveries_total{instance="a", sharegroup="failing", topic="t", partition="0"}
        values: 0+50x20
      - series: millrace_sharegroup_stalled_seconds{instance="a", sharegroup="healthy", topic="t", partition="0"}
        values: 30x20
      - series: millrace_sharegroup_stalled_seconds{instance="a", sharegroup="failing", topic="t", partition="0"}
        values: 0+60x20
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="KafkaShareGroupBacklog", alertstate="firing", severity="warning", instance="a", sharegroup="absent", topic="t"}
            value: 1
          - labels: ALERTS{alertname="KafkaShareGroupRedeliveries", alertstate="firing", severity="warning", instance="a", sharegroup="failing", topic="t"}
            value: 1
          - labels: ALERTS{alertname="KafkaShareGroupStalled", alertstate="firing", severity="warning", instance="a", sharegroup="failing", topic="t", partition="0"}
            value: 1

  - name: dead letters that are written, and that are not
    interval: 1m
    input_series:
      - series: millrace_sharegroup_dead_letters_total{instance="a", sharegroup="busy", topic="t", partition="0"}
        values: 0+5x20
      - series: millrace_sharegroup_pending_dead_letters{instance="a", sharegroup="busy", topic="t", partition="0"}
        values: 1x20
      - series: millrace_sharegroup_dead_letters_total{instance="a", sharegroup="new", topic="t", partition="0"}
        values: _x17 1x3
      - series: millrace_sharegroup_dead_letters_total{instance="a", sharegroup="blocked", topic="t", partition="0"}
        values: 7x20
      - series: millrace_sharegroup_pending_dead_letters{instance="a", sharegroup="blocked", topic="t", partition="0"}
        values: 1x20
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="KafkaShareGroupDeadLetters", alertstate="firing", severity="info", instance="a", sharegroup="busy", topic="t"}
            value: 1
          - labels: ALERTS{alertname="KafkaShareGroupDeadLetters", alertstate="firing", severity="info", instance="a", sharegroup="new", topic="t"}
            value: 1
          - labels: ALERTS{alertname="KafkaShareGroupDeadLettersBlocked", alertstate="firing", severity="critical", instance="a", sharegroup="blocked", topic="t", partition="0"}
            value: 1

  - name: transactions that stay open
    interval: 1m
    input_series:
      - series: millrace_coordinator_oldest_transaction_seconds{instance="a", shard="0"}
        values: 0+60x20
      - series: millrace_coordinator_oldest_transaction_seconds{instance="b", shard="0"}
        values: 30x20
      - series: millrace_partition_oldest_transaction_seconds{instance="a", shard="0"}
        values: 30x20
      - series: millrace_partition_oldest_transaction_seconds{instance="b", shard="1"}
        values: 0+60x20
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: ALERTS{alertname="KafkaTransactionOpenOnCoordinator", alertstate="firing", severity="warning", instance="a"}
            value: 1
          - labels: ALERTS{alertname="KafkaTransactionOpenInPartition", alertstate="firing", severity="warning", instance="b"}
            value: 1

  - name: a slow disk, and more partitions than metrics
    interval: 1m
    input_series:
      - series: millrace_produce_seconds_bucket{instance="a", shard="0", le="0.268435456"}
        values: 0+10x30
      - series: millrace_produce_seconds_bucket{instance="a", shard="0", le="1.073741824"}
        values: 0+100x30
      - series: millrace_produce_seconds_bucket{instance="a", shard="0", le="+Inf"}
        values: 0+100x30
      - series: millrace_metrics_truncated{instance="a"}
        values: 1x30
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="MillraceProduceSlow", alertstate="firing", severity="warning", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceMetricsTruncated", alertstate="firing", severity="info", instance="a"}
            value: 1

  - name: tiered storage fails on two brokers, and only briefly on a third
    interval: 1m
    input_series:
      - series: millrace_tiering_store_writable{instance="a"}
        values: 0x40
      - series: millrace_tiering_failing_partitions{instance="a"}
        values: 2x40
      - series: kafka_server_brokertopicmetrics_remotecopylagbytes{instance="a", topic="t"}
        values: 20000000000x40
      - series: millrace_tiering_corrupt_reads_total{instance="a"}
        values: 0x30 1x10
      - series: millrace_tiering_checkpoint_errors_total{instance="a"}
        values: 0+1x40
      - series: millrace_tiering_checkpoints_total{instance="a"}
        values: 7x40
      - series: millrace_tiering_missing_objects{instance="a"}
        values: 3x40
      - series: millrace_tiering_segment_list_percent{instance="a"}
        values: 80x40
      - series: millrace_tiering_metadata_loaded{instance="b"}
        values: 0x40
      - series: millrace_tiering_store_writable{instance="c"}
        values: 1x37 0 0 0
      - series: millrace_tiering_checkpoint_errors_total{instance="c"}
        values: 0+1x40
      - series: millrace_tiering_checkpoints_total{instance="c"}
        values: 0+1x40
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: ALERTS{alertname="MillraceStoreUnavailable", alertstate="firing", severity="critical", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceUploadsFailing", alertstate="firing", severity="critical", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceUploadsBehind", alertstate="firing", severity="warning", instance="a", topic="t"}
            value: 1
          - labels: ALERTS{alertname="MillraceRemoteRecordsUnreadable", alertstate="firing", severity="critical", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceObjectsMissing", alertstate="firing", severity="critical", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceSegmentListLarge", alertstate="firing", severity="warning", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceCheckpointsFailing", alertstate="firing", severity="warning", instance="a"}
            value: 1
          - labels: ALERTS{alertname="MillraceUploadsFailing", alertstate="firing", severity="critical", instance="b"}
            value: 1
