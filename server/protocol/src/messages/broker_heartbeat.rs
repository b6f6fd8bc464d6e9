//! BrokerHeartbeat, API key 63. Versions 0 to 2, flexible. Brokers send it to the controller.
//!
//! - 1: offline log directories (KIP-858).
//! - 2: cordoned log directories (KIP-1066).

use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Keeps the session of a broker alive, and requests changes of its state (KIP-631).
    pub struct BrokerHeartbeatRequest(0..=2, flexible 0..) {
        broker_id: i32,
        broker_epoch: i64 = -1,
        /// The offset of the last metadata record that the broker has applied.
        current_metadata_offset: i64,
        want_fence: bool,
        want_shut_down: bool,
        offline_log_dirs: Vec<Uuid> [1.., tag 0],
        /// Null before the broker has read its log directories.
        cordoned_log_dirs: Option<Vec<Uuid>> [2.., null 2.., tag 1] = None,
        /// An addition to Kafka's protocol: whether the broker sends heartbeats often enough for a short session if it gets one.
        accepts_short_session: bool [0.., tag 10000],
        /// An addition: the longest time for which recent writes have waited for a disk, or -1 if there were none.
        disk_stall_ms: i32 [0.., tag 10001] = -1,
        /// An addition to Kafka's protocol: whether the broker reports the logs of partitions without a leader.
        reports_logs: bool [.., tag 10100],
        /// The reports that the active controller does not have yet.
        logs: Vec<BrokerHeartbeatRequestLog> [.., tag 10101],
        /// Whether all log directories have recorded the broker epoch.
        has_recorded_epoch: bool [.., tag 10102],
    }

    /// An element of [`BrokerHeartbeatRequest::logs`].
    pub struct BrokerHeartbeatRequestLog {
        topic_id: Uuid,
        partition: i32,
        /// The epoch in which the partition has no leader.
        leader_epoch: i32,
        /// -1 if the broker cannot open the log.
        end_offset: i64 = -1,
        /// The last leader epochs that have records, in ascending order.
        epochs: Vec<BrokerHeartbeatRequestEpoch>,
        /// The offset after the last record that is known to be committed.
        high_watermark: i64,
        /// The epoch of that record, or -1.
        committed_epoch: i32 = -1,
        /// Whether flushed records after the end are unreadable.
        has_lost_tail: bool,
    }

    /// An element of [`BrokerHeartbeatRequestLog::epochs`].
    pub struct BrokerHeartbeatRequestEpoch {
        epoch: i32,
        end_offset: i64,
    }

    /// The state of the broker, as the controller sees it.
    pub struct BrokerHeartbeatResponse(0..=2, flexible 0..) {
        /// How long the broker was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        /// Whether the broker has applied its own registration.
        is_caught_up: bool,
        is_fenced: bool = true,
        /// Whether the broker leads no partitions any more, after it has requested to shut down.
        should_shut_down: bool,
        /// An addition to Kafka's protocol: after how much silence the broker is fenced, or 0 if that is `broker.session.timeout.ms`.
        short_session_ms: i32 [0.., tag 10000],
        /// An addition: the median `disk_stall_ms` of the other brokers, or -1.
        others_stall_ms: i32 [0.., tag 10001] = -1,
        /// An addition to Kafka's protocol: the epoch of the active controller if it takes reports on logs, otherwise -1.
        controller_epoch: i32 [.., tag 10100] = -1,
    }
}
