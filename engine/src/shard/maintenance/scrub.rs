//! Schedules the scrub, which reads all sealed segments and finds corruption.

use std::sync::Arc;

use millrace_formats::types::{Nanos, TimestampMs};

use crate::partition::append::Clock;
use crate::shard::event::{Effect, Job, ScrubLog, ScrubSummary};
use crate::shard::{PartitionState, Shard};

/// When and how fast to verify sealed segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubSettings {
    /// Time between the end of one pass and the start of the next; 0 disables verification. Milliseconds.
    pub interval_ms: u64,
    /// Maximum read rate of a shard.
    pub bytes_per_second: u64,
}

/// The state of the background verification.
#[derive(Debug, Default)]
pub struct Scrubbing {
    at: Option<Nanos>,
    pub(super) wants_turn: bool,
    pub(super) is_running: bool,
    /// Bytes that were read since the start.
    bytes: u64,
    /// Wall-clock time at which the last pass ended.
    last_ms: Option<TimestampMs>,
}

impl Scrubbing {
    pub(in crate::shard) const fn ask_for_turn(&mut self) {
        (self.at, self.wants_turn) = (None, true);
    }

    pub(in crate::shard) fn scrubbed_bytes(&self) -> u64 {
        self.bytes
    }

    pub(in crate::shard) fn last_pass_ms(&self) -> Option<TimestampMs> {
        self.last_ms
    }

    /// When the next pass starts.
    #[must_use]
    pub fn next(&self) -> Nanos {
        self.at.filter(|_| !self.wants_turn && !self.is_running).unwrap_or(Nanos::NEVER)
    }

    /// When a partition that leaves has to be verified. A running pass may not have reached it.
    pub(in crate::shard) fn due(&self, now: Nanos) -> Option<Nanos> {
        if self.wants_turn || self.is_running { Some(now) } else { self.at }
    }

    /// Otherwise a partition that moves with the time of day could miss the passes of both shards.
    pub(in crate::shard) fn adopt(&mut self, due: Option<Nanos>) {
        if !self.wants_turn {
            self.at = self.at.into_iter().chain(due).min();
        }
    }
}

impl Shard {
    pub(in crate::shard) fn schedule_scrub(&mut self, now: Clock) {
        let interval_ms = self.settings.scrub.interval_ms;
        let Scrubbing { at, wants_turn, is_running, .. } = self.scrubbing;
        let is_idle = at.is_none() && !wants_turn && !is_running;
        if interval_ms > 0 && is_idle && !self.partitions.is_empty() {
            self.scrubbing.at = Some(now.monotonic.plus_ms(interval_ms));
        }
    }

    pub(super) fn begin_scrub(&mut self, effects: &mut Vec<Effect>) {
        (self.scrubbing.wants_turn, self.scrubbing.is_running) = (false, true);
        let open = self.partitions.values().filter_map(|slot| match slot {
            PartitionState::Open(partition) if !partition.sealed().is_empty() => Some(ScrubLog {
                dir: Arc::clone(&partition.dir),
                segments: partition.sealed().to_vec(),
                epochs: partition.epochs.clone(),
            }),
            _ => None,
        });
        let logs = open.collect();
        let bytes_per_second = self.settings.scrub.bytes_per_second;
        effects.push(Effect::Run(Job::Scrub { logs, bytes_per_second }));
    }

    pub(in crate::shard) fn on_scrubbed(&mut self, now: Clock, done: ScrubSummary) {
        let ScrubSummary { segments, bytes, indexes, snapshots, failures } = done;
        tracing::info!(
            segments,
            bytes,
            indexes,
            snapshots,
            failures,
            "scrub completed; corrupt records were logged when they were found"
        );
        self.scrubbing.is_running = false;
        self.scrubbing.bytes += bytes;
        self.scrubbing.last_ms = Some(now.wall_ms);
        self.schedule_scrub(now);
    }
}
