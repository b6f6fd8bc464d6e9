//! The MBeans of Apache Kafka for which millrace has true values. Each group is a struct, so the server cannot omit a value.

use crate::bean::{Bean, Group, Kind};
use crate::snapshot::{Reading, Readings};

macro_rules! table {
    ($($(#[$doc:meta])* $group:ident $tags:tt {
        $($domain:literal $type_name:literal { $($field:ident: $kind:ident $name:literal,)* })*
    })*) => {
        $(
            $(#[$doc])*
            #[derive(Debug)]
            pub struct $group {
                $($(#[doc = concat!("`", $name, "`.")] pub $field: Reading,)*)*
            }

            impl Readings<{ <[&str]>::len(&$tags) }> for $group {
                const GROUP: &'static Group = &Group {
                    name: stringify!($group),
                    tags: &$tags,
                    beans: &[$($(Bean { domain: $domain, type_name: $type_name, name: $name, kind: Kind::$kind },)*)*],
                };

                fn into_list(self) -> Vec<Reading> {
                    vec![$($(self.$field,)*)*]
                }
            }
        )*

        pub(crate) const GROUPS: &[&Group] = &[$($group::GROUP),*];
    };
}

/// The requests that have [`RequestStageBeans`].
pub const STAGED_REQUESTS: [&str; 4] = ["Produce", "Fetch", "FetchConsumer", "FetchFollower"];

table! {
    /// Of a broker, also while it starts.
    ServerBeans [] {
        "kafka.server" "KafkaServer" {
            state: Gauge "BrokerState",
            disk_read_bytes: Gauge "linux-disk-read-bytes",
            disk_write_bytes: Gauge "linux-disk-write-bytes",
        }
        "kafka.log" "LogManager" {
            offline_log_dirs: Gauge "OfflineLogDirectoryCount",
        }
    }
    /// By the quoted path of a log directory.
    LogDirBeans ["logDirectory"] {
        "kafka.log" "LogManager" {
            is_offline: Gauge "LogDirectoryOffline",
        }
    }
    /// Of the threads that serve requests.
    ThreadBeans [] {
        "kafka.network" "SocketServer" {
            network_idle_ns: TimeShare "NetworkProcessorAvgIdlePercent",
        }
        "kafka.server" "KafkaRequestHandlerPool" {
            handler_idle_ns: TimeMeter "RequestHandlerAvgIdlePercent",
        }
    }
    /// Of a running broker.
    BrokerBeans [] {
        "kafka.network" "RequestChannel" {
            queued_requests: Gauge "RequestQueueSize",
            queued_responses: Gauge "ResponseQueueSize",
        }
        "kafka.server" "FetchSessionCache" {
            sessions: Gauge "NumIncrementalFetchSessions",
            session_partitions: Gauge "NumIncrementalFetchPartitionsCached",
            session_evictions: Meter "IncrementalFetchSessionEvictionsPerSec",
        }
        "kafka.server" "AddPartitionsToTxnManager" {
            verification_failures: Meter "VerificationFailureRate",
        }
        "kafka.server" "broker-metadata-metrics" {
            metadata_offset: Plain "last-applied-record-offset",
        }
        "kafka.log" "LogCleanerManager" {
            max_dirty_percent: Gauge "max-dirty-percent",
        }
    }
    /// Of all replicas of a broker.
    ReplicaBeans [] {
        "kafka.server" "ReplicaManager" {
            partitions: Gauge "PartitionCount",
            leaders: Gauge "LeaderCount",
            offline: Gauge "OfflineReplicaCount",
            under_replicated: Gauge "UnderReplicatedPartitions",
            under_min_in_sync: Gauge "UnderMinIsrPartitionCount",
            at_min_in_sync: Gauge "AtMinIsrPartitionCount",
            reassigning: Gauge "ReassigningPartitions",
            late_transactions: Gauge "PartitionsWithLateTransactionsCount",
            shrinks: Meter "IsrShrinksPerSec",
            expands: Meter "IsrExpandsPerSec",
            failed_updates: Meter "FailedIsrUpdatesPerSec",
        }
    }
    /// Of the followers of a broker.
    FetcherBeans ["clientId"] {
        "kafka.server" "ReplicaFetcherManager" {
            max_lag: Gauge "MaxLag",
        }
    }
    /// Of a replica.
    PartitionBeans ["topic", "partition"] {
        "kafka.cluster" "Partition" {
            is_under_replicated: Gauge "UnderReplicated",
            is_under_min_in_sync: Gauge "UnderMinIsr",
            is_at_min_in_sync: Gauge "AtMinIsr",
            replicas: Gauge "ReplicasCount",
            in_sync: Gauge "InSyncReplicasCount",
            last_stable_lag: Gauge "LastStableOffsetLag",
        }
        "kafka.log" "Log" {
            bytes: Gauge "Size",
            segments: Gauge "NumLogSegments",
            log_start: Gauge "LogStartOffset",
            log_end: Gauge "LogEndOffset",
        }
    }
    /// Of a topic, or of all topics if the tag is empty.
    TopicBeans ["topic"] {
        "kafka.server" "BrokerTopicMetrics" {
            records_in: Meter "MessagesInPerSec",
            bytes_in: Meter "BytesInPerSec",
            bytes_out: Meter "BytesOutPerSec",
            appends: Meter "TotalProduceRequestsPerSec",
            failed_appends: Meter "FailedProduceRequestsPerSec",
            reads: Meter "TotalFetchRequestsPerSec",
            failed_reads: Meter "FailedFetchRequestsPerSec",
        }
    }
    /// Of all topics.
    TrafficBeans [] {
        "kafka.server" "BrokerTopicMetrics" {
            replication_bytes_in: Meter "ReplicationBytesInPerSec",
            replication_bytes_out: Meter "ReplicationBytesOutPerSec",
            produce_conversions: Meter "ProduceMessageConversionsPerSec",
            fetch_conversions: Meter "FetchMessageConversionsPerSec",
        }
    }
    /// Of a broker with tiered storage.
    TieringBeans [] {
        "kafka.server" "BrokerTopicMetrics" {
            uploads: Meter "RemoteCopyRequestsPerSec",
            upload_bytes: Meter "RemoteCopyBytesPerSec",
            upload_errors: Meter "RemoteCopyErrorsPerSec",
            reads: Meter "RemoteFetchRequestsPerSec",
            read_bytes: Meter "RemoteFetchBytesPerSec",
            read_errors: Meter "RemoteFetchErrorsPerSec",
            deletions: Meter "RemoteDeleteRequestsPerSec",
            deletion_errors: Meter "RemoteDeleteErrorsPerSec",
        }
    }
    /// Of a tiered topic.
    TieredTopicBeans ["topic"] {
        "kafka.server" "BrokerTopicMetrics" {
            remote_bytes: Gauge "RemoteLogSizeBytes",
            remote_segments: Gauge "RemoteLogMetadataCount",
            pending_bytes: Gauge "RemoteCopyLagBytes",
            pending_segments: Gauge "RemoteCopyLagSegments",
        }
    }
    /// Of a version of an API.
    RequestBeans ["request", "version"] {
        "kafka.network" "RequestMetrics" {
            count: Meter "RequestsPerSec",
        }
    }
    /// Of an error in responses.
    ErrorBeans ["request", "error"] {
        "kafka.network" "RequestMetrics" {
            count: Meter "ErrorsPerSec",
        }
    }
    /// Of an API.
    RequestTimeBeans ["request"] {
        "kafka.network" "RequestMetrics" {
            total: Histogram "TotalTimeMs",
            request_queue: Histogram "RequestQueueTimeMs",
            response_send: Histogram "ResponseSendTimeMs",
        }
    }
    /// Of each of [`STAGED_REQUESTS`].
    RequestStageBeans ["request"] {
        "kafka.network" "RequestMetrics" {
            local: Histogram "LocalTimeMs",
            remote: Histogram "RemoteTimeMs",
            response_queue: Histogram "ResponseQueueTimeMs",
        }
    }
    /// Of a listener.
    AcceptorBeans ["listener"] {
        "kafka.network" "Acceptor" {
            blocked_ns: TimeMeter "AcceptorBlockedPercent",
        }
    }
    /// Of a listener on one shard.
    ListenerBeans ["listener", "networkProcessor"] {
        "kafka.server" "socket-server-metrics" {
            open: Plain "connection-count",
            created: Plain "connection-creation-total",
            creation_rate: PlainRate "connection-creation-rate",
            closed: Plain "connection-close-total",
            close_rate: PlainRate "connection-close-rate",
        }
    }
    /// Of the clients with the same software there.
    SoftwareBeans ["clientSoftwareName", "clientSoftwareVersion", "listener", "networkProcessor"] {
        "kafka.server" "socket-server-metrics" {
            open: Plain "connections",
        }
    }
    /// Of the classic groups that a broker coordinates.
    ClassicGroupBeans [] {
        "kafka.coordinator.group" "GroupMetadataManager" {
            all: Gauge "NumGroups",
            empty: Gauge "NumGroupsEmpty",
            preparing: Gauge "NumGroupsPreparingRebalance",
            completing: Gauge "NumGroupsCompletingRebalance",
            stable: Gauge "NumGroupsStable",
            dead: Gauge "NumGroupsDead",
        }
    }
    /// Of its groups with one protocol.
    GroupProtocolBeans ["protocol"] {
        "kafka.server" "group-coordinator-metrics" {
            count: Plain "group-count",
        }
    }
    /// Of a controller, including that of a single node.
    ControllerBeans [] {
        "kafka.controller" "KafkaController" {
            is_active: Gauge "ActiveControllerCount",
            active_brokers: Gauge "ActiveBrokerCount",
            fenced_brokers: Gauge "FencedBrokerCount",
            topics: Gauge "GlobalTopicCount",
            partitions: Gauge "GlobalPartitionCount",
            offline_partitions: Gauge "OfflinePartitionsCount",
            imbalanced_partitions: Gauge "PreferredReplicaImbalanceCount",
        }
        "kafka.controller" "ControllerStats" {
            unclean_elections: Meter "UncleanLeaderElectionsPerSec",
        }
    }
    /// Of a controller of a quorum.
    QuorumBeans [] {
        "kafka.controller" "KafkaController" {
            elections: Gauge "NewActiveControllersCount",
            last_committed: Gauge "LastCommittedRecordOffset",
        }
        "kafka.server" "raft-metrics" {
            role: Plain "current-state",
            leader: Plain "current-leader",
            epoch: Plain "current-epoch",
            high_watermark: Plain "high-watermark",
            log_end: Plain "log-end-offset",
            voters: Plain "number-of-voters",
            appended_records: PlainRate "append-records-rate",
            fetched_records: PlainRate "fetch-records-rate",
        }
    }
}
