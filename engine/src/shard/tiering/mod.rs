//! Tiered logs as a shard sees them. The shard knows no object store: it describes and exports segments, and learns which are uploaded.

mod call;
mod describe;
pub mod job;

use std::ops::Bound;
use std::sync::Arc;

pub use call::*;
use job::{TieringJob, TieringResult, TieringWork};
use millrace_base::limits::{CATALOG_RESERVED_BYTES, INVENTORY_SLICE_ITEMS, TIERED_LIST_SEGMENTS};
use millrace_formats::types::{Clock, TopicPartition};
use millrace_metadata::controller::topic_name::REMOTE_LOG_METADATA;
use millrace_metadata::topic_config::TopicConfig;

use crate::partition::Partition;
use crate::partition::append::index_rules;
use crate::partition::tier::SavedTier;
use crate::shard::call::{Caller, ReplyTo};
use crate::shard::commit::flush::flush_and_trim;
use crate::shard::event::{Effect, Job, Truncation};
use crate::shard::{PartitionState, PendingAppend, Shard, housekeeping};

type Log = Partition<PendingAppend>;

/// Callers that wait until a log start is durable.
#[derive(Debug, Default)]
pub(super) struct PendingRaises(Vec<(LogVersion, ReplyTo<RaiseLogStart>)>);

/// The tiered logs of a shard while it processes an event.
pub(super) struct TieredLogs<'a> {
    shard: &'a mut Shard,
    now: Clock,
    effects: &'a mut Vec<Effect>,
}

impl<'a> TieredLogs<'a> {
    pub fn of(shard: &'a mut Shard, now: Clock, effects: &'a mut Vec<Effect>) -> Self {
        Self { shard, now, effects }
    }

    pub fn on_call(&mut self, caller: Caller, call: TieringCall) {
        let effect = match call {
            TieringCall::ListTieredLogs(call) => caller.of(&call).with(self.list(call)),
            TieringCall::DescribeLog(call) => {
                let described = self.shard.partition(call.0).map(TieredLog::of).map(Box::new);
                caller.of(&call).with(described.ok_or(TieredLogError::Changed))
            }
            TieringCall::ExportSegment(call) => self.export(caller.of(&call), call),
            TieringCall::ReadSegment(call) => match self.log(call.log) {
                Ok(log) if log.segments_through(&call.segment).is_some() => {
                    run(log, TieringWork::Read(caller.of(&call), call))
                }
                _ => caller.of(&call).with(Err(TieredLogError::Changed)),
            },
            TieringCall::MeasureRecords(call) => self.measure(caller.of(&call), call),
            TieringCall::RestoreProducers(call) => self.restore_producers(caller.of(&call), call),
            TieringCall::ContinueRepairedLog(call) => caller.of(&call).with(self.resume(call)),
            TieringCall::ConfirmUploaded(call) => caller.of(&call).with(self.confirm(call)),
            TieringCall::RaiseLogStart(call) => return self.raise(caller.of(&call), call),
            TieringCall::FindAborted(call) => self.find_aborted(caller.of(&call), call),
        };
        self.effects.push(effect);
    }

    /// Results are void if the log has changed while the job ran.
    pub fn on_result(&mut self, version: LogVersion, result: TieringResult) {
        let valid = self.log(version).map(drop);
        let effect = match result {
            TieringResult::Saved(result) => return self.on_saved(version.partition, result),
            TieringResult::Exported(reply, result) => reply.with(valid.and(result)),
            TieringResult::Read(reply, result) => reply.with(valid.and(result)),
            TieringResult::Measured(reply, result) => reply.with(valid.and(result)),
            TieringResult::RestoredProducers(reply, result) => {
                reply.with(valid.and(result).and_then(|remote| {
                    let Some(PartitionState::Open(log)) =
                        self.shard.partitions.get_mut(&version.partition)
                    else {
                        return Err(TieredLogError::Changed);
                    };
                    self.shard.memory.track(log, |log| log.finish_producer_scan(remote));
                    Ok(!log.lacks_remote_producers())
                }))
            }
            TieringResult::FoundAborted(reply, result) => reply.with(valid.and(result)),
        };
        self.effects.push(effect);
    }

    /// Applies the settings of a log that was opened or reconfigured.
    pub fn configure(&mut self, id: TopicPartition) {
        let Some(log) = self.shard.partition_mut(id) else { return };
        if records_uploads(&log.topic, &log.config) {
            log.reserve_space(CATALOG_RESERVED_BYTES.get());
        }
        let was_in_use = log.tier.is_in_use();
        log.apply_tier_config();
        if was_in_use || log.tier.is_on() {
            self.save(id);
        }
    }

    /// Starts to write what the files of a tiered log lack.
    pub fn save(&mut self, id: TopicPartition) {
        let is_frozen = self.is_frozen(id);
        let Some(PartitionState::Open(log)) = self.shard.partitions.get_mut(&id) else { return };
        if is_frozen || !log.tier.is_in_use() {
            return;
        }
        // Kafka takes the start of a tiered log from the checkpoint file alone.
        let (log_id, start) = (log.log_id(), log.offsets.log_start());
        if self.shard.log_starts.offsets().get(&log_id).copied().unwrap_or(0) < start {
            self.shard.log_starts.set(log_id, start);
        }
        if let Some(save) = log.begin_tier_save() {
            self.effects.push(run(log, TieringWork::Save(save)));
        }
    }

    fn on_saved(&mut self, id: TopicPartition, result: Result<SavedTier, TieredLogError>) {
        if let Err(TieredLogError::Storage(failure)) = &result {
            tracing::error!(%failure, "cannot record the state of a tiered log: its segments stay on this disk");
            if !failure.is_corruption && !failure.is_read_error && !failure.is_full {
                self.shard.on_failure(failure, self.effects);
            }
        }
        // A log is opened again only after the jobs of its predecessor have ended.
        let log = self.shard.partition_mut(id);
        let has_progress = log.is_some_and(|log| log.tier.finish_save(result.ok()));
        if !self.is_frozen(id) {
            housekeeping::delete_expired(self.shard, self.now, id, self.effects);
        }
        // Otherwise the next confirmation or check of retention tries again.
        if has_progress {
            self.save(id);
        }
        self.answer_raises(id);
    }

    /// Whether the files of a log must not change.
    fn is_frozen(&self, id: TopicPartition) -> bool {
        self.shard.is_offline || self.shard.is_closing || self.shard.must_keep_log(id)
    }

    fn log(&mut self, version: LogVersion) -> Result<&mut Log, TieredLogError> {
        let log = self.shard.partition_mut(version.partition);
        log.filter(|log| LogVersion::of(log) == version).ok_or(TieredLogError::Changed)
    }

    fn list(&mut self, call: ListTieredLogs) -> Vec<TieredLog> {
        let after = call.after.map_or(Bound::Unbounded, Bound::Excluded);
        let (mut logs, mut segments) = (Vec::new(), 0);
        for (_, state) in self.shard.partitions.range((after, Bound::Unbounded)) {
            let PartitionState::Open(log) = state else { continue };
            if log.tier.is_on() || log.config.remote_log_delete_on_disable {
                logs.push(TieredLog::of(log));
                segments += log.sealed().len();
            }
            if logs.len() >= INVENTORY_SLICE_ITEMS.get() || segments >= TIERED_LIST_SEGMENTS.get() {
                break;
            }
        }
        for id in logs.iter().map(|log| log.version.partition) {
            // If a write is running or due, its end seals the segment.
            if self.shard.refusal(id).is_none()
                && let Some(log) = self.shard.partition_mut(id)
                && log.roll_for_upload(self.now.wall_ms)
                && log.can_write()
                && !log.is_dirty()
            {
                self.effects.push(flush_and_trim(id, log));
            }
        }
        logs
    }

    fn export(&mut self, reply: ReplyTo<ExportSegment>, call: ExportSegment) -> Effect {
        if !self.is_frozen(call.log.partition)
            && let Ok(log) = self.log(call.log)
            && !log.lacks_remote_producers()
            && let Some(segments) = log.segments_through(&call.segment)
        {
            let mut epochs = log.epochs.clone();
            epochs.truncate_end(call.segment.next_offset);
            return run(log, TieringWork::Export(reply, segments.to_vec(), epochs));
        }
        reply.with(Err(TieredLogError::Changed))
    }

    fn measure(&mut self, reply: ReplyTo<MeasureRecords>, call: MeasureRecords) -> Effect {
        let Ok(log) = self.log(call.log) else { return reply.with(Err(TieredLogError::Changed)) };
        let open = log
            .open_segments()
            .map(|it| it.to_sealed().bytes_at_least(&call.offsets, Some(it.index.offsets())));
        let sealed = log.sealed().iter().filter(|it| it.overlaps(&call.offsets));
        let (bytes, sealed) = (open.sum(), sealed.copied().collect());
        run(log, TieringWork::Measure(reply, call, sealed, bytes))
    }

    fn restore_producers(
        &mut self,
        reply: ReplyTo<RestoreProducers>,
        call: RestoreProducers,
    ) -> Effect {
        let is_frozen = self.is_frozen(call.log.partition);
        match self.log(call.log) {
            Ok(log)
                if !is_frozen
                    && log.lacks_remote_producers()
                    && log.local_start() == call.offset =>
            {
                match log.begin_producer_scan(&call.producers) {
                    Some(segments) => {
                        run(log, TieringWork::RestoreProducers(reply, call, segments))
                    }
                    None => reply.with(Ok(false)),
                }
            }
            _ => reply.with(Err(TieredLogError::Changed)),
        }
    }

    fn resume(&mut self, call: ContinueRepairedLog) -> Result<(), TieredLogError> {
        let id = call.log.partition;
        let is_frozen = self.is_frozen(id) || self.shard.moves.is_closed(id);
        let log = self.log(call.log)?;
        let is_invalid = call.after.as_ref().is_some_and(|it| it.check(log.leader_epoch).is_err());
        if is_frozen || is_invalid || !log.awaits_remote_end() {
            return Err(TieredLogError::Changed);
        }
        let Some(rebuild) = call.after else {
            log.tier.is_lost_end_checked = true;
            return Ok(());
        };
        let truncation = Truncation {
            first_segment: log.first_segment(),
            end_offset: rebuild.log_start,
            is_restart: true,
            rebuild: Some(Box::new(rebuild)),
            ..Truncation::default()
        };
        self.shard.reopen_truncated(self.now, None, id, truncation, self.effects);
        Ok(())
    }

    fn confirm(&mut self, call: ConfirmUploaded) -> Result<(), TieredLogError> {
        let is_frozen = self.is_frozen(call.log.partition);
        let log = self.log(call.log)?;
        if is_frozen || !log.tier.is_on() {
            return Err(TieredLogError::Changed);
        }
        log.confirm_uploaded(call.uploaded_end, call.remote_start);
        self.shard.delete_expired_segments(self.now, call.log.partition, self.effects);
        Ok(())
    }

    fn raise(&mut self, reply: ReplyTo<RaiseLogStart>, call: RaiseLogStart) {
        let id = call.log.partition;
        let is_frozen = self.is_frozen(id) || self.shard.moves.is_closed(id);
        if is_frozen || !self.log(call.log).is_ok_and(|log| log.is_leader()) {
            return self.effects.push(reply.with(Err(TieredLogError::Changed)));
        }
        self.shard.advance_log_start(self.now, id, call.offset, self.effects);
        self.save(id);
        self.shard.raises.0.push((call.log, reply));
        self.answer_raises(id);
    }

    fn answer_raises(&mut self, id: TopicPartition) {
        if self.shard.partition(id).is_some_and(|log| log.tier.is_saving()) {
            return;
        }
        let waiting = self.shard.raises.0.extract_if(.., |(log, _)| log.partition == id);
        for (version, reply) in waiting.collect::<Vec<_>>() {
            let start = self.log(version).map(|log| log.settled_start());
            self.effects.push(reply.with(start));
        }
    }

    fn find_aborted(&mut self, reply: ReplyTo<FindAborted>, call: FindAborted) -> Effect {
        match self.log(call.log) {
            Ok(log) if log.lacks_remote_producers() => reply.with(Err(TieredLogError::Changed)),
            Ok(log) => {
                let aborted = log.recently_aborted(call.offsets.clone());
                let found = LocalAborted { aborted, local_start: log.local_start() };
                run(log, TieringWork::FindAborted(reply, call, found))
            }
            Err(error) => reply.with(Err(error)),
        }
    }
}

/// Whether the logs of a topic must take appends on a full disk, because no tiered log can shrink without them.
pub(crate) fn records_uploads(topic: &str, config: &TopicConfig) -> bool {
    config.has_store && topic == REMOTE_LOG_METADATA
}

fn run(log: &Log, work: TieringWork) -> Effect {
    let (dir, index_rules) = (Arc::clone(&log.dir), index_rules(&log.config));
    let job = TieringJob { log: LogVersion::of(log), dir, index_rules, work };
    Effect::Run(Job::Tiering(Box::new(job)))
}
