//! When the leader's flush, the transfer to the followers and their flushes end, for a sample of the replicated appends.

use millrace_base::limits::{REPLICATION_SAMPLE_INTERVAL_MS, REPLICATION_SAMPLE_MS_MAX};
use millrace_formats::types::{Nanos, Offset, TopicPartition};

/// Totals of the sampled appends since the start. All times count from the append to the leader's log in memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicationTimes {
    /// The number of appends.
    pub samples: u64,
    /// Until the last follower has read it.
    pub sent_ns: u64,
    /// Until it was durable on the leader.
    pub leader_flushed_ns: u64,
    /// Until the leader knew that it was durable on all in-sync replicas.
    pub acknowledged_ns: u64,
}

#[derive(Debug)]
struct Sample {
    partition: TopicPartition,
    /// The offset after the append.
    end: Offset,
    appended: Nanos,
    sent: Option<Nanos>,
    leader_flushed: Option<Nanos>,
}

/// Follows one append at a time.
#[derive(Debug, Default)]
pub(in crate::shard) struct Timeline {
    sample: Option<Sample>,
    next_sample: Nanos,
    totals: ReplicationTimes,
}

impl Timeline {
    pub fn totals(&self) -> ReplicationTimes {
        self.totals
    }

    /// Records before `end` were appended, and wait for followers.
    pub fn appended(&mut self, now: Nanos, partition: TopicPartition, end: Offset) {
        if now >= self.next_sample
            && self
                .sample
                .as_ref()
                .is_none_or(|sample| now.ms_since(sample.appended) > REPLICATION_SAMPLE_MS_MAX)
        {
            self.sample =
                Some(Sample { partition, end, appended: now, sent: None, leader_flushed: None });
        }
    }

    /// A follower has read the records in this range.
    pub fn sent(&mut self, now: Nanos, id: TopicPartition, from: Offset, end: Offset) {
        if let Some(sample) = self.reached(id, end).filter(|sample| from < sample.end) {
            sample.sent = Some(now);
        }
    }

    /// The records before `end` are durable on this broker.
    pub fn flushed(&mut self, now: Nanos, id: TopicPartition, end: Offset) {
        if let Some(sample) = self.reached(id, end) {
            sample.leader_flushed.get_or_insert(now);
        }
    }

    /// The high watermark of a partition is at `end`.
    pub fn acknowledged(&mut self, now: Nanos, id: TopicPartition, end: Offset) {
        let Some(&mut Sample { appended, sent, leader_flushed, .. }) = self.reached(id, end) else {
            return;
        };
        self.sample = None;
        self.next_sample = now.plus_ms(REPLICATION_SAMPLE_INTERVAL_MS);
        // Otherwise no follower was in sync, or they have read from disk.
        if let Some((sent, leader_flushed)) = sent.zip(leader_flushed) {
            let after = |time: Nanos| time.0.saturating_sub(appended.0);
            self.totals.samples += 1;
            self.totals.sent_ns += after(sent);
            self.totals.leader_flushed_ns += after(leader_flushed);
            self.totals.acknowledged_ns += after(now);
        }
    }

    fn reached(&mut self, id: TopicPartition, end: Offset) -> Option<&mut Sample> {
        self.sample.as_mut().filter(|sample| sample.partition == id && sample.end <= end)
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::Uuid;

    use super::*;

    const ID: TopicPartition = TopicPartition { topic_id: Uuid(7), partition: 0 };
    const OTHER: TopicPartition = TopicPartition { partition: 1, ..ID };

    #[test]
    fn times_are_those_of_the_sampled_append_and_of_the_last_follower() {
        let mut timeline = Timeline::default();
        timeline.appended(Nanos(100), ID, 10);
        timeline.appended(Nanos(101), ID, 20);
        timeline.sent(Nanos(102), ID, 0, 10);
        timeline.flushed(Nanos(103), OTHER, 10);
        timeline.flushed(Nanos(104), ID, 9);
        timeline.sent(Nanos(105), ID, 0, 20);
        timeline.flushed(Nanos(107), ID, 10);
        timeline.sent(Nanos(108), ID, 10, 20);
        timeline.flushed(Nanos(109), ID, 20);
        timeline.acknowledged(Nanos(110), ID, 9);
        timeline.acknowledged(Nanos(111), ID, 10);
        timeline.acknowledged(Nanos(112), ID, 20);
        let expected =
            ReplicationTimes { samples: 1, sent_ns: 5, leader_flushed_ns: 7, acknowledged_ns: 11 };
        assert_eq!(timeline.totals(), expected);
    }

    #[test]
    fn append_that_is_never_acknowledged_does_not_end_the_sampling() {
        let mut timeline = Timeline::default();
        timeline.appended(Nanos(0), OTHER, 1);
        let later = |ns| Nanos(Nanos(0).plus_ms(REPLICATION_SAMPLE_MS_MAX + 1).0 + ns);
        timeline.appended(later(0), ID, 1);
        timeline.sent(later(1), ID, 0, 1);
        timeline.flushed(later(2), ID, 1);
        timeline.acknowledged(later(3), ID, 1);
        assert_eq!((timeline.totals().samples, timeline.totals().acknowledged_ns), (1, 3));
    }
}
