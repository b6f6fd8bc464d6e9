//! Follows a partition of `__consumer_offsets` or `__share_group_state`. Unlike a coordinator, it holds a transaction back until the round
//! of its decision.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_coordinators::group::record::{self, GroupRecord, StoredOffset};
use millrace_coordinators::share::coordinator::record::{self as share_record, StateRecord};
use millrace_coordinators::share::state::ShareKey;
use millrace_formats::record::batches::{RecordBatch, RecordBatches};
use millrace_formats::record::control::ControlRecord;
use millrace_formats::types::{
    LeaderEpoch, Nanos, Offset, ProducerId, TimestampMs, TopicPartition,
};
use millrace_metadata::controller::topic_name::SHARE_GROUP_STATE;

use super::Round;
use super::format::{SavedGroups, SavedLog, SavedOffset};
use crate::Host;
use crate::host::{Found, Led, Urgency};

const POLL_INTERVAL_MS: u64 = 20;

/// By group, topic and partition.
type Commits = BTreeMap<(String, String, i32), Commit>;

struct Commit {
    /// The offset of its batch. Of two commits, the later one in the log wins.
    position: Offset,
    value: StoredOffset,
    is_transactional: bool,
}

#[derive(Default)]
pub(super) struct GroupOffsets {
    pub is_share_state: bool,
    /// The start offsets of share groups. Acknowledgements beyond them are left out, so those records are delivered again.
    share_starts: BTreeMap<ShareKey, Offset>,
    leader_epoch: LeaderEpoch,
    next_offset: Offset,
    /// The end of the log in the current round.
    end: Offset,
    commits: Commits,
    /// Each with its first offset.
    open: BTreeMap<ProducerId, (Offset, Commits)>,
    /// The transactions that were committed after the current round, by the time of their decision.
    later: BTreeMap<TimestampMs, Commits>,
    /// Compaction may have removed the values of earlier times before they were read.
    exact_from_ms: TimestampMs,
}

/// Brings the offsets of `logs` up to a round. The result lacks those that cannot be read.
pub(super) async fn read(
    host: &dyn Host,
    mut known: BTreeMap<TopicPartition, GroupOffsets>,
    logs: &[SavedLog],
    round: Round,
) -> BTreeMap<TopicPartition, GroupOffsets> {
    let deadline = host.now().plus_ms(round.margin_ms.unsigned_abs());
    let mut all = BTreeMap::new();
    for &SavedLog { topic_id, partition, leader_epoch, start, end, .. } in logs {
        let id = TopicPartition { topic_id, partition };
        let known = known
            .remove(&id)
            .filter(|it| it.leader_epoch == leader_epoch && it.next_offset >= start);
        let mut offsets = known.unwrap_or(GroupOffsets {
            is_share_state: host.image().topics.id_of(SHARE_GROUP_STATE) == Some(topic_id),
            leader_epoch,
            next_offset: start,
            ..GroupOffsets::default()
        });
        offsets.end = end;
        match offsets.catch_up(host, id, round, deadline).await {
            Ok(offsets) => drop(all.insert(id, offsets)),
            Err(error) => tracing::info!(
                %topic_id,
                partition,
                error,
                "a checkpoint lacks the offsets of some groups"
            ),
        }
    }
    all
}

impl GroupOffsets {
    async fn catch_up(
        mut self,
        host: &dyn Host,
        partition: TopicPartition,
        round: Round,
        deadline: Nanos,
    ) -> Result<Self, String> {
        let log = Led { partition, epoch: self.leader_epoch };
        while !self.is_settled() || self.later.range(..=round.time_ms).next().is_some() {
            let from = self.next_offset;
            let Found::Batches(bytes) = host.fetch(log, from).await? else {
                return Err(format!("offset {from} is corrupt or deleted"));
            };
            let latest_ms = host.wall_ms() + round.margin_ms;
            let replay = move || {
                self.replay(&bytes, round.time_ms, latest_ms);
                self
            };
            self = host
                .compute(Urgency::Background, replay)
                .await
                .map_err(|error| error.to_string())?;
            if (self.next_offset == from || self.next_offset >= self.end) && !self.is_settled() {
                if host.now() >= deadline {
                    break;
                }
                host.sleep_ms(POLL_INTERVAL_MS).await;
            }
        }
        if self.next_offset < self.end {
            return Err(format!("offset {} is not committed or not readable", self.next_offset));
        }
        Ok(self)
    }

    /// A transaction that is open at the end of the log may have been decided already.
    fn is_settled(&self) -> bool {
        self.next_offset >= self.end && self.open.values().all(|(first, _)| *first >= self.end)
    }

    /// Applies batches, and the transactions that were decided until `time_ms`. No clock of the cluster has reached `latest_ms`.
    pub(super) fn replay(&mut self, bytes: &[u8], time_ms: TimestampMs, latest_ms: TimestampMs) {
        for batch in RecordBatches::new(bytes).map_while(Result::ok) {
            let next_offset = batch.header.next_offset();
            if next_offset > self.next_offset {
                if next_offset - self.next_offset != i64::from(batch.header.record_count) {
                    self.exact_from_ms = latest_ms;
                }
                self.next_offset = next_offset;
                self.apply(&batch);
            }
        }
        while let Some(due) = self.later.first_entry().filter(|it| *it.key() <= time_ms) {
            merge(&mut self.commits, due.remove());
        }
    }

    /// Skips malformed records, as the coordinator does.
    fn apply(&mut self, batch: &RecordBatch<'_>) {
        let header = &batch.header;
        for found in batch.records().map_while(Result::ok) {
            if header.is_control() {
                if let Ok(ControlRecord::EndTransaction(end)) = ControlRecord::parse(&found)
                    && let Some((_, commits)) = self.open.remove(&header.producer_id)
                    && end.commit
                {
                    merge(self.later.entry(header.max_timestamp).or_default(), commits);
                }
                continue;
            }
            if self.is_share_state {
                self.apply_share(share_record::decode(found.key, found.value));
                continue;
            }
            let [key, value] = [found.key, found.value].map(|it| it.map(Bytes::copy_from_slice));
            let Ok(GroupRecord::Offset { group_id, topic, partition, value }) =
                record::decode(key.as_ref(), value.as_ref())
            else {
                continue;
            };
            let key = (group_id, topic, partition);
            let Some(value) = value else {
                let open = self.open.values_mut().map(|(_, commits)| commits);
                for commits in open.chain(self.later.values_mut()).chain([&mut self.commits]) {
                    commits.remove(&key);
                }
                continue;
            };
            let (position, is_transactional) = (header.base_offset, header.is_transactional());
            let commits = match is_transactional {
                true => {
                    &mut self.open.entry(header.producer_id).or_insert((position, Commits::new())).1
                }
                false => &mut self.commits,
            };
            commits.insert(key, Commit { position, value, is_transactional });
        }
    }

    fn apply_share(&mut self, record: Option<StateRecord>) {
        match record {
            Some(StateRecord::Update(_, value)) if value.summary.start_offset < 0 => {}
            Some(StateRecord::Snapshot(key, value) | StateRecord::Update(key, value)) => {
                self.share_starts.insert(key, value.summary.start_offset);
            }
            Some(StateRecord::Removed(key)) => {
                self.share_starts.remove(&key);
            }
            Some(StateRecord::Unknown) | None => {}
        }
    }

    pub(super) fn save(&self, partition: i32, time_ms: TimestampMs) -> SavedGroups {
        let offsets = self.commits.iter().map(|((group, topic, partition), commit)| SavedOffset {
            group: group.as_str().into(),
            topic: topic.as_str().into(),
            topic_id: commit.value.topic_id,
            partition: *partition,
            offset: commit.value.offset,
            metadata: commit.value.metadata.as_str().into(),
            is_transactional: commit.is_transactional,
        });
        let shares = self.share_starts.iter().map(|(key, &offset)| SavedOffset {
            group: (*key.group).into(),
            topic_id: key.partition.topic_id,
            partition: key.partition.partition,
            offset,
            ..SavedOffset::default()
        });
        let is_exact = self.is_settled() && time_ms >= self.exact_from_ms;
        SavedGroups { partition, is_exact, offsets: offsets.chain(shares).collect() }
    }
}

fn merge(all: &mut Commits, new: Commits) {
    for (key, commit) in new {
        if all.get(&key).is_none_or(|known| known.position < commit.position) {
            all.insert(key, commit);
        }
    }
}
