//! A partition for unit tests. Broker 1 leads it in epoch 0.

use std::path::Path;
use std::sync::Arc;

use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::{Nanos, TimestampMs, TopicPartition, Uuid};
use millrace_io::memory::Pool;
use millrace_metadata::topic_config::TopicConfig;

use super::append::Clock;
use super::{Partition, RecoveredLog};

pub(crate) type TestPartition = Partition<&'static str>;

/// A partition without records.
pub(crate) fn partition(config: TopicConfig) -> TestPartition {
    let id = TopicPartition { topic_id: Uuid(7), partition: 0 };
    let dir = Arc::from(Path::new("/d/orders-0"));
    let recovered = RecoveredLog::empty(0, &config);
    Partition::new(id, Arc::from("orders"), dir, Arc::new(config), 0, recovered)
}

/// Appends one record, which is not durable yet.
pub(crate) fn append(partition: &mut TestPartition, timestamp: TimestampMs, now_ms: TimestampMs) {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.push(timestamp, None, Some(b"value"), &[]).expect("it fits");
    let now = Clock { monotonic: Nanos(1), wall_ms: now_ms };
    partition.append_internal(&Pool::new(0), now, &batch.finish());
}

/// Makes all records durable in their segment files, and seals the segments that are not active.
pub(crate) fn flush(partition: &mut TestPartition) {
    partition.commit_to_segments();
    let written: Vec<_> =
        partition.open_segments().map(|s| (s.base_offset, s.bytes(), s.next_offset)).collect();
    for (segment, end, end_offset) in written {
        partition.write_completed(segment, end, end_offset);
    }
    while partition.seal().is_some() {}
    partition.advance_durable(partition.offsets.log_end());
}
