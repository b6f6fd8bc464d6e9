# Alerts for millrace. docs/operate/monitoring.md says how to use them; alerts_test.yml tests them.
groups:
  - name: millrace
    rules:
      - alert: MillraceDown
        expr: up{job="millrace"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: Prometheus cannot read the metrics of the broker. Check the process and its log.

      - alert: MillraceNotReady
        expr: millrace_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: The response of /readyz and the log of the node have the reason.

      - alert: MillraceLogDirOffline
        expr: millrace_log_dir_online == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.log_dir }} on {{ $labels.instance }} is offline"
          description: The log directory had an I/O error, so its partitions are offline. Repair the disk, then restart the broker.

      - alert: MillraceDiskHangs
        expr: millrace_writes_stalled == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Writes of {{ $labels.instance }} do not complete"
          description: A disk hangs, or its file system is frozen. Producers wait, unless other replicas take over.

      - alert: MillracePartitionsOffline
        expr: >-
          sum by (instance) (millrace_partitions{state="failed"}) > 0
          or max by (instance) (kafka_controller_kafkacontroller_offlinepartitionscount
          unless (millrace_controller_active == 0 unless millrace_broker_fenced)) > 0
          or max by (instance) (millrace_controller_offline_partitions and millrace_controller_active == 1) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $value }} offline partitions"
          description: >-
            They have no leader, could not be opened, or their log directory has failed. See kafka-topics --describe
            --unavailable-partitions and the log of the broker.

      - alert: MillraceUnderMinIsr
        expr: sum by (instance) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} reject writes"
          description: They have fewer in-sync replicas than min.insync.replicas. Bring the brokers with the other replicas back.

      - alert: MillraceUnderReplicated
        expr: sum by (instance) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} lack replicas"
          description: Another failure may make them unavailable. Check the brokers that kafka-topics --describe --under-replicated-partitions shows.

      - alert: MillraceBrokerFenced
        expr: millrace_broker_fenced == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} leads no partitions"
          description: The controllers have fenced the broker. The log of the broker has the reason, such as a full disk.

      - alert: MillraceQuorumWithoutLeader
        expr: millrace_quorum_leader_id == -1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no active controller"
          description: >-
            Without a majority of the controllers, topics cannot change and failed leaders are not replaced. A new cluster needs all of them.
            Start the others, or check the network between them.

      - alert: MillraceVoterUnreachable
        expr: millrace_quorum_unreachable_voters > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} voters"
          description: Another failure may leave the controllers without a majority. See kafka-metadata-quorum describe --replication.

      - alert: MillraceControllerWithoutVote
        expr: millrace_quorum_observer == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The controller on {{ $labels.instance }} is not a voter"
          description: It cannot replace a controller that fails. Add it with `millrace-tools metadata-quorum add-controller`.

      - alert: MillraceFrequentElections
        # A rolling restart causes at most one election for each of five controllers.
        expr: increase(millrace_quorum_elections_total[15m]) > 6
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees the active controller change again and again"
          description: Check the network between the controllers, and the disks of their metadata logs.

      - alert: MillraceBrokersMissing
        expr: millrace_controller_fenced_brokers > 0 and millrace_controller_active == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has fenced {{ $value }} brokers"
          description: Start them. Unregister a broker that was removed for good with kafka-cluster unregister.

      - alert: MillraceDataCorrupt
        expr: sum by (instance) (millrace_corrupt_ranges + millrace_unrecoverable_tails) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found corrupt records"
          description: The log of the broker names the files and offsets. All other records stay readable.

      - alert: MillraceRecordsQuarantined
        expr: millrace_log_dir_quarantined > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.log_dir }} on {{ $labels.instance }} has quarantined directories"
          description: Adopt or remove them. See docs/operate/quarantine.md.

      - alert: MillraceRetentionSuspended
        expr: millrace_retention_suspended == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} deletes no old records"
          description: Its disks fill up. See "Suspended retention" in docs/operate/quarantine.md.

      - alert: MillraceDiskAlmostFull
        expr: millrace_log_dir_free_bytes / millrace_log_dir_size_bytes < 0.1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.log_dir }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free space"
          description: The broker rejects records when the disk is full. Reduce the retention of topics or extend the disk.

      - alert: MillraceDiskFullSoon
        expr: >-
          predict_linear(millrace_log_dir_free_bytes[6h], 24 * 3600) < 0
          and millrace_log_dir_free_bytes / millrace_log_dir_size_bytes < 0.5
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.log_dir }} on {{ $labels.instance }} will be full within a day"
          description: Free space decreases at a rate that fills the disk in less than 24 hours.

      - alert: KafkaConsumerLag
        expr: max by (instance, consumergroup, topic) (kafka_consumergroup_lag_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} is {{ $value | humanizeDuration }} behind in {{ $labels.topic }}"
          description: The oldest record that the group has not read is older than 10 minutes.

      - alert: KafkaConsumerLagOnOtherBrokers
        # A coordinator has no lag for partitions of which it has no replica, so this compares the committed offset with the end of
        # the log 10 minutes ago. Idle partitions are left out, because a log can end with a transaction marker that no group commits.
        expr: >-
          count by (instance, consumergroup, topic) (
            (kafka_consumergroup_current_offset unless kafka_consumergroup_lag)
            < on (cluster, namespace, job, topic, partition) group_left ()
            max by (cluster, namespace, job, topic, partition) (
              kafka_topic_partition_current_offset offset 10m < kafka_topic_partition_current_offset
            )
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} is behind in {{ $value }} partitions of {{ $labels.topic }}"
          description: The group has not read records that were appended more than 10 minutes ago.

      - alert: KafkaConsumerStuck
        expr: >-
          kafka_consumergroup_lag > 0
          and changes(kafka_consumergroup_current_offset[15m]) == 0
          and kafka_consumergroup_lag_seconds > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} does not read partition {{ $labels.partition }} of {{ $labels.topic }}"
          description: The partition has unread records, but the group has not committed an offset for 15 minutes.

      - alert: KafkaConsumerBeyondLogEnd
        # The commit is an earlier one, because brokers are not scraped at the same moment.
        expr: >-
          count by (instance, consumergroup, topic) (
            kafka_consumergroup_current_offset offset 2m
            > on (cluster, namespace, job, topic, partition) group_left ()
            max by (cluster, namespace, job, topic, partition) (kafka_topic_partition_current_offset)
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} has committed offsets beyond the end of {{ $labels.topic }}"
          description: The group can miss new records. Find out whether the log was truncated, then stop the consumers and reset their offsets.

      - alert: KafkaConsumerGroupRebalancing
        # A change between these states must not restart the 10 minutes.
        expr: >-
          max by (instance, consumergroup) (
            kafka_consumergroup_state{state=~"PreparingRebalance|CompletingRebalance|Assigning|Reconciling"}
          ) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} has been rebalancing for 10 minutes"
          description: Members join and leave all the time, or one of them does not respond. The log of the broker names them.

      - alert: MillraceGroupMemoryAlmostFull
        expr: millrace_group_memory_bytes / millrace_group_memory_limit_bytes > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The groups of {{ $labels.instance }} use {{ $value | humanizePercentage }} of their memory"
          description: At 100%, the broker refuses new groups. Delete unused groups, or raise millrace.group.memory.bytes.

      - alert: MillraceProducerMemoryAlmostFull
        expr: millrace_memory_bytes{use="producers"} / ignoring(use) millrace_producer_memory_limit_bytes > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The producers of {{ $labels.instance }} use {{ $value | humanizePercentage }} of their memory"
          description: At 100%, the broker refuses new producers. Lower producer.id.expiration.ms, or raise millrace.producer.memory.bytes.

      - alert: MillraceMirrorFailed
        expr: millrace_mirror_failed_partitions > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Partitions of {{ $labels.topic }} in mirror {{ $labels.mirror }} have failed"
          description: The source no longer continues the copy. `millrace-tools cluster-mirrors --describe` shows the cause and the remedies.

      - alert: MillraceMirrorLagging
        expr: millrace_mirror_lag_seconds >= 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }} in mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind"
          description: A failover would lose these records. Check the source, the network and mirror.throttled.rate.

      - alert: MillraceMirrorIncomplete
        expr: millrace_mirror_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} cannot follow its source"
          description: The source is unreachable, or topics, ACLs or groups are not copied. Run `millrace-tools cluster-mirrors --describe`.

      - alert: MillraceMirrorMissedRecords
        expr: millrace_mirror_missed_records > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The source of the stopped topic {{ $labels.topic }} has records that were not copied"
          description: Move the remaining producers of the source to this cluster, and then delete the mirror.

      - alert: KafkaShareGroupBacklog
        # The end of the log may come from another broker. Records that retention has deleted are no backlog.
        expr: >-
          count by (instance, sharegroup, topic) (
            millrace_sharegroup_progress_offset
            < on (cluster, namespace, job, topic, partition) group_left ()
            max by (cluster, namespace, job, topic, partition) (
              kafka_topic_partition_current_offset offset 10m > kafka_topic_partition_oldest_offset
            )
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.sharegroup }} is behind in {{ $value }} partitions of {{ $labels.topic }}"
          description: The share group has not finished records that were appended more than 10 minutes ago. It has too few consumers, or none.

      - alert: KafkaShareGroupRedeliveries
        expr: >-
          sum by (instance, sharegroup, topic) (rate(millrace_sharegroup_redeliveries_total[5m]))
          / sum by (instance, sharegroup, topic) (rate(millrace_sharegroup_deliveries_total[5m])) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the deliveries of {{ $labels.topic }} to {{ $labels.sharegroup }} are repeated"
          description: Consumers release records or crash. If millrace_sharegroup_expired_locks_total rises, raise share.record.lock.duration.ms.

      - alert: KafkaShareGroupDeadLetters
        # The first sample of a new series is no increase.
        expr: >-
          sum by (instance, sharegroup, topic) (
            (millrace_sharegroup_dead_letters_total unless millrace_sharegroup_dead_letters_total offset 10m)
            or increase(millrace_sharegroup_dead_letters_total[10m])
          ) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.sharegroup }} has given up records of {{ $labels.topic }}"
          description: They were rejected or have reached the delivery limit. The dead-letter topic of the group names them.

      - alert: KafkaShareGroupDeadLettersBlocked
        expr: millrace_sharegroup_pending_dead_letters > 0 and increase(millrace_sharegroup_dead_letters_total[5m]) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write the dead letters of {{ $labels.sharegroup }} for {{ $labels.topic }}"
          description: The records are kept, and will stall their partition. The log of the broker says what is wrong with the dead-letter topic.

      - alert: KafkaShareGroupStalled
        expr: millrace_sharegroup_stalled_seconds > 300
        labels: {severity: warning}
        annotations:
          summary: "One record keeps {{ $labels.sharegroup }} from reading partition {{ $labels.partition }} of {{ $labels.topic }}"
          description: The record at the start offset is renewed, delayed, or waits for its dead letter. `kafka-share-groups --describe` shows that offset.

      - alert: KafkaTransactionOpenOnCoordinator
        expr: max by (instance) (millrace_coordinator_oldest_transaction_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} coordinates a transaction that has been open for {{ $value | humanizeDuration }}"
          description: Its producer has stopped, or a partition cannot take its marker. `kafka-transactions list` shows it.

      - alert: KafkaTransactionOpenInPartition
        expr: max by (instance) (millrace_partition_oldest_transaction_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A transaction has held back consumers on {{ $labels.instance }} for {{ $value | humanizeDuration }}"
          description: kafka_cluster_partition_laststableoffsetlag names the partition. See "Hanging transactions" in docs/use/transactions.md.

      - alert: MillraceStorageErrors
        expr: >-
          sum by (instance, request, error) (
            rate(kafka_network_requestmetrics_errors_total{error=~"KAFKA_STORAGE_ERROR|UNKNOWN_SERVER_ERROR"}[5m])
          ) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} answers {{ $labels.request }} requests with {{ $labels.error }}"
          description: The disk is full or has failed, or the broker has a bug. The log of the broker has the reason.

      - alert: MillraceProduceSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(millrace_produce_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanizeDuration }} to store records (p99)"
          description: The panel "Produce latency by stage" of the dashboard shows where the time goes. `flushed` is the disk.

      - alert: MillraceStoreUnavailable
        expr: millrace_tiering_store_writable == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write to its object store"
          description: Its disks fill up until uploads resume. `millrace-tools health` has the cause. See "Failures" in docs/operate/tiered-storage.md.

      - alert: MillraceRemoteReadsFailing
        expr: millrace_tiering_store_readable == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read from its object store"
          description: Consumers get no remote records. `millrace-tools health` has the cause.

      - alert: MillraceRemoteDeletionsFailing
        expr: millrace_tiering_failing_deletions > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot delete from its object store"
          description: Expired records stay in the bucket. `millrace-tools health` has the cause.

      - alert: MillraceUploadsFailing
        expr: millrace_tiering_failing_partitions > 0 or millrace_tiering_metadata_loaded == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Uploads of {{ $labels.instance }} fail"
          description: The store, a local segment or __remote_log_metadata is unavailable. The log of the broker has the reason.

      - alert: MillraceUploadsBehind
        expr: kafka_server_brokertopicmetrics_remotecopylagbytes > 10e9
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B of {{ $labels.topic }} wait for their upload on {{ $labels.instance }}"
          description: The store or remote.log.manager.copy.max.bytes.per.second is slower than the producers, so the disks fill up.

      - alert: MillraceRemoteRecordsUnreadable
        expr: increase(millrace_tiering_corrupt_reads_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found a missing or corrupt object"
          description: Consumers stop at its offsets. The log of the broker names the object. See "Failures" in docs/operate/tiered-storage.md.

      - alert: MillraceObjectsMissing
        expr: millrace_tiering_missing_objects > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} objects of {{ $labels.instance }} have disappeared from the bucket"
          description: Check the lifecycle rules, and put the objects back from earlier versions. `millrace-tools health` names one.

      - alert: MillraceSegmentListLarge
        expr: millrace_tiering_segment_list_percent >= 75
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The list of remote segments takes {{ $value }}% of its memory on {{ $labels.instance }}"
          description: Uploads stop at 400%. Raise millrace.memory.bytes or millrace.tiering.roll.ms.

      - alert: MillraceCheckpointsFailing
        expr: increase(millrace_tiering_checkpoint_errors_total[15m]) > 0 and increase(millrace_tiering_checkpoints_total[15m]) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot save the state for a restore"
          description: A restore from the bucket would return to an older state. The log of the broker has the reason.

      - alert: MillraceCertificateExpiring
        expr: millrace_tls_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.store }} store of listener {{ $labels.listener }} on {{ $labels.instance }} expires within 14 days"
          description: Renew the certificate and replace the file. The broker reloads it without a restart.

      - alert: MillraceCertificateRejected
        expr: millrace_tls_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use the new certificates of listener {{ $labels.listener }}"
          description: The broker keeps the old ones, but may not start again. Its log has the reason.

      - alert: MillraceNodeLoginRefused
        expr: millrace_node_logins_refused > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot log in to other nodes"
          description: Only open connections work, so restart no node. millrace-tools health names the cause.

      - alert: MillraceNodeLoginUnreadable
        expr: millrace_node_logins_unreadable > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read its own login"
          description: It will not start again. Correct sasl.jaas.config, the JAAS file or the file of the config provider.

      - alert: MillraceMetricsTruncated
        expr: millrace_metrics_truncated == 1
        for: 10m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has more partitions or groups than metrics"
          description: Raise millrace.metrics.partitions.max, or accept that metrics of some partitions and groups are missing.
