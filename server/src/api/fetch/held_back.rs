//! Reads of throttled replicas (KIP-73). A follower that is not in sync gets none of their records while the leader sends more than its limit.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_formats::types::{Nanos, NodeId};
use millrace_metadata::MetadataImage;

use crate::cluster::throttle::{ActiveThrottle, ReplicationThrottle};
use crate::fetch_reader::{PartitionRead, ReadResults};

/// A held read tries again after this long, because the read of another shard may have returned less than planned.
const RETRY_MS_MAX: u64 = 100;

/// The throttled partitions among those that a follower reads.
#[derive(Default)]
pub(super) struct ThrottledReads<'a> {
    throttle: Option<ActiveThrottle<'a>>,
    /// The indexes of the partitions to which the throttle applies.
    throttled: Vec<usize>,
    /// The indexes of those that are held back.
    held: Vec<usize>,
    advance_ns: u64,
}

/// Partitions with records that are held back, and when to read them again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct HeldBack {
    pub(super) indexes: Vec<usize>,
    pub(super) until: Option<Nanos>,
}

impl<'a> ThrottledReads<'a> {
    /// Lets the reads of replicas that are held back return no records.
    pub(super) fn hold_back(
        throttle: &'a ReplicationThrottle,
        image: Arc<MetadataImage>,
        follower: NodeId,
        now: Nanos,
        bytes_max: usize,
        targets: &mut [PartitionRead],
    ) -> Self {
        for target in &mut *targets {
            // A follower with such a limit gets one batch at a time, as from Kafka. 0 holds it back.
            target.item.bytes_max = target.item.bytes_max.max(1);
        }
        let Some(throttle) = throttle.active(image) else { return Self::default() };
        let lagging = targets.iter().filter(|it| throttle.may_hold(it.item.partition, follower));
        let advance_ns = match lagging.map(|it| it.item.bytes_max).reduce(usize::saturating_add) {
            Some(bytes) => throttle.try_begin(now, bytes.min(bytes_max)),
            None => Some(0),
        };
        let (mut throttled, mut held) = (Vec::new(), Vec::new());
        for target in targets {
            let id = target.item.partition;
            if advance_ns.is_none() && throttle.may_hold(id, follower) {
                target.item.bytes_max = 0;
                held.push(target.index);
            } else if throttle.applies_to(id) {
                throttled.push(target.index);
            }
        }
        Self { throttle: Some(throttle), throttled, held, advance_ns: advance_ns.unwrap_or(0) }
    }

    /// Counts what was read.
    pub(super) fn finish(self, now: Nanos, results: &ReadResults) -> HeldBack {
        let Some(throttle) = self.throttle else { return HeldBack::default() };
        let parts =
            results.iter().filter_map(|(index, result)| Some((index, result.as_ref().ok()?)));
        let parts: BTreeMap<_, _> = parts.collect();
        let read = self.throttled.iter().filter_map(|index| parts.get(index));
        let bytes: usize = read.map(|part| part.bytes).sum();
        if bytes > 0 || self.advance_ns > 0 {
            throttle.record(now, self.advance_ns, bytes);
        }
        let has_records = |index: &usize| {
            parts.get(index).is_some_and(|part| part.next_offset < part.log_end_offset)
        };
        let indexes: Vec<usize> = self.held.into_iter().filter(has_records).collect();
        let until = throttle.held_until(now).unwrap_or(now).min(now.plus_ms(RETRY_MS_MAX));
        HeldBack { until: (!indexes.is_empty()).then_some(until), indexes }
    }
}
