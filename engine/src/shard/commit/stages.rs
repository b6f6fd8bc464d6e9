//! The stages of an append: queued, admitted, being written, flushed.
//!
//! To keep appends cheap, the clock is read twice per iteration of the event loop and not per append. An append is
//! queued when its iteration starts and admitted when the iteration ends. Writes start at the end of an iteration,
//! and appends are flushed at the start of the iteration that processes the end of the write.

use std::collections::{BTreeMap, VecDeque};

use millrace_formats::types::{Nanos, TopicPartition};

use super::shared_wal::CommitMessage;
use crate::shard::event::{Effect, Event, Job};
use crate::shard::pending::PendingAppends;

/// When an append reached each stage. The times never decrease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendTimes {
    /// The iteration that received it started, or what it waited for became available: memory, its partition, or its batch
    /// with the compression of the topic.
    pub queued: Nanos,
    /// Its batches were added to the log in memory, and the iteration ended.
    pub admitted: Nanos,
    /// The write that made its last batch durable started, to the write-ahead log or to a segment.
    pub write_started: Nanos,
    /// That write was durable.
    pub flushed: Nanos,
}

impl AppendTimes {
    /// The times of an append that was queued just now.
    #[must_use]
    pub const fn queued(now: Nanos) -> Self {
        Self { queued: now, admitted: now, write_started: now, flushed: now }
    }
}

/// Times of the iteration and of the writes in progress.
#[derive(Debug, Default)]
pub(in crate::shard) struct Stages {
    /// Number of the first append call that is not part of a finished iteration.
    first: u64,
    /// When each running write to the write-ahead log started, in order.
    commits: VecDeque<Nanos>,
    /// When the running write to each partition's segments started.
    flushes: BTreeMap<TopicPartition, Nanos>,
    /// When the write started whose end is being processed. Zero if unknown.
    ended: Nanos,
    commits_started: u64,
    flushes_started: u64,
}

impl Stages {
    pub(in crate::shard) fn commits_started(&self) -> u64 {
        self.commits_started
    }

    pub(in crate::shard) fn flushes_started(&self) -> u64 {
        self.flushes_started
    }

    /// Ends the iteration: its appends are admitted.
    pub(super) fn admitted(&mut self, now: Nanos, appends: &mut PendingAppends) {
        for times in appends.contexts_from(self.first) {
            times.admitted = now.max(times.queued);
        }
        self.first = appends.next();
    }

    /// Notes which of these effects start writes.
    pub(super) fn begin(&mut self, now: Nanos, effects: &[Effect]) {
        for effect in effects {
            match effect {
                Effect::Run(Job::Commit(_)) => {
                    self.commits.push_back(now);
                    self.commits_started += 1;
                }
                Effect::Run(Job::Flush { partition, .. }) => {
                    self.flushes.insert(*partition, now);
                    self.flushes_started += 1;
                }
                _ => {}
            }
        }
    }

    /// If this event ends a write, the appends that are completed next belong to it.
    pub(in crate::shard) fn end(&mut self, event: &Event) {
        let began = match event {
            Event::Committed(_) => self.commits.pop_front(),
            Event::SegmentsWritten { partition, .. } => self.flushes.remove(partition),
            Event::Told(_, CommitMessage::Logged(logged)) => Some(logged.started),
            _ => return,
        };
        self.ended = began.unwrap_or_default();
    }

    /// The times of an append that the write has just made durable.
    pub(in crate::shard) fn durable(&self, times: AppendTimes, now: Nanos) -> AppendTimes {
        let flushed = now.max(times.admitted);
        AppendTimes { write_started: self.ended.clamp(times.admitted, flushed), flushed, ..times }
    }
}
