//! Watches the disks, the store and `__remote_log_metadata`: no segment may leave a disk before its upload is complete and recorded.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use millrace_formats::types::{NodeId, Offset, TopicPartition, Uuid};
use millrace_metadata::controller::topic_name::REMOTE_LOG_METADATA;
use millrace_store::format::Manifest;
use millrace_tiering::catalog::{Change, RemoteSegment, SegmentState, batches};

use super::super::clients::Route;
use super::TieredRun;
use super::expected::{ExpectedLog, first_uncovered};
use super::readers::LATEST;
use super::situations::Situation;
use super::topics::Policy;

const READ_INTERVAL_MS: u64 = 100;

/// An upload that `__remote_log_metadata` has.
pub struct Recorded {
    pub partition: TopicPartition,
    pub segment: RemoteSegment,
    was_finished: bool,
}

#[derive(Default)]
pub struct Uploads {
    pub recorded: RefCell<BTreeMap<Uuid, Recorded>>,
    /// The offsets that brokers have lacked since the topic was last read.
    unchecked: RefCell<Vec<LocalDeletion>>,
}

struct LocalDeletion {
    log: Rc<ExpectedLog>,
    broker: NodeId,
    offsets: Range<Offset>,
}

impl Uploads {
    /// The offsets of the segments that are finished, or were before their deletion.
    fn finished(&self, id: TopicPartition) -> Vec<Range<Offset>> {
        let recorded = self.recorded.borrow();
        let finished = recorded.values().filter(|it| it.partition == id && it.was_finished);
        finished.map(|it| it.segment.start..it.segment.end).collect()
    }
}

impl TieredRun {
    pub fn note_manifest(&self, manifest: &Manifest) {
        let summary = manifest.segment.as_ref().expect("a restore needs the summary");
        let id =
            TopicPartition { topic_id: summary.name.topic_id, partition: summary.name.partition };
        if let Some(log) = self.log(id) {
            log.uploaded.borrow_mut().push(summary.name.start_offset..summary.end_offset + 1);
        }
        if manifest.chunks.compressed_chunk_bytes().is_some() {
            self.count(Situation::Compressed);
        }
    }

    /// Looks at the files of each replica.
    pub fn check_disks(&self, log: &Rc<ExpectedLog>) {
        let name = log.to_string();
        for machine in self.clients.machines.iter().filter(|it| it.client().is_some()) {
            let (broker, Some(start)) = (machine.id, machine.first_segment(&name, log.id.topic_id))
            else {
                continue;
            };
            let before = log.local_starts.borrow_mut().insert(broker, start);
            if before == Some(start) {
                continue;
            }
            self.trace(|| format!("{log}: the disk of broker {broker} starts at {start}"));
            let offsets = log.retained_start(self.latest_wall_ms())..start;
            if !offsets.is_empty() {
                self.count(Situation::LocalDeletion);
                let deletion = LocalDeletion { log: Rc::clone(log), broker, offsets };
                self.check_deletion(&deletion, log.uploaded.borrow().clone(), "complete");
                self.uploads.unchecked.borrow_mut().push(deletion);
            }
        }
    }

    fn check_deletion(&self, deletion: &LocalDeletion, segments: Vec<Range<Offset>>, state: &str) {
        let LocalDeletion { log, broker, offsets } = deletion;
        if let Some(offset) = first_uncovered(offsets, segments) {
            let details = format!("broker {broker} lacks {offset}..{}", offsets.end);
            self.report(
                format!("{log} has LOST local records before their upload was {state}"),
                details,
            );
        }
    }

    /// A deletion is judged by the first read to the end that begins after it.
    pub async fn follow_metadata(self: Rc<Self>) {
        let topic = self
            .clients
            .history
            .image()
            .topics
            .by_name(REMOTE_LOG_METADATA)
            .cloned()
            .expect("it was awaited");
        let (mut route, mut positions) = (Route::default(), vec![0; topic.partitions.len()]);
        loop {
            let deletions = self.uploads.unchecked.take();
            for (partition, position) in (0..).zip(&mut positions) {
                let id = TopicPartition { topic_id: topic.id, partition };
                while self.read_metadata(&mut route, id, position).await.is_none() {
                    self.clients.back_off().await;
                }
            }
            for deletion in deletions {
                self.check_deletion(&deletion, self.uploads.finished(deletion.log.id), "recorded");
            }
            self.clients.pause(READ_INTERVAL_MS).await;
        }
    }

    async fn read_metadata(
        &self,
        route: &mut Route,
        id: TopicPartition,
        position: &mut Offset,
    ) -> Option<()> {
        let term = self.term(id)?;
        let end = self.list_offset(route, id, term, LATEST).await?;
        while *position < end {
            let part = self.clients.fetch(route, Some(term.leader), id, *position).await?;
            let decoded = batches::decode(&part.records?.into_bytes());
            *position = decoded.last()?.header.next_offset();
            for change in decoded.into_iter().flat_map(|batch| batch.changes) {
                self.apply(change);
            }
        }
        Some(())
    }

    fn apply(&self, change: Change) -> Option<()> {
        let mut recorded = self.uploads.recorded.borrow_mut();
        let (update, state) = match change {
            Change::Update(update, state) => (update, state),
            Change::Add(key, segment) => {
                self.trace(|| {
                    format!("recorded {}-{} {}: {segment:?}", key.topic, key.index, segment.id)
                });
                let partition = TopicPartition { topic_id: key.topic_id, partition: key.index };
                recorded.entry(segment.id).or_insert(Recorded {
                    partition,
                    segment,
                    was_finished: false,
                });
                return Some(());
            }
        };
        let upload = recorded.get_mut(&update.key.id).filter(|it| it.segment.state < state)?;
        let (log, start, end) =
            (self.log(upload.partition)?, upload.segment.start, upload.segment.end);
        self.trace(|| {
            format!(
                "recorded {log} {}: {start}..{end} {state:?} by broker {}",
                update.key.id, update.broker
            )
        });
        upload.segment.state = state;
        upload.was_finished |= state == SegmentState::CopyFinished;
        let was_finished = upload.was_finished;
        drop(recorded);
        let overlaps =
            || self.uploads.finished(log.id).iter().filter(|it| it.contains(&start)).count() > 1;
        self.count(match (state, log.policy) {
            (SegmentState::CopyFinished, _) if overlaps() => Situation::Overlap,
            (SegmentState::CopyFinished, _) => Situation::Uploaded,
            (SegmentState::CopyStarted | SegmentState::DeleteFinished, _) => return None,
            _ if !was_finished => Situation::FailedUpload,
            (_, Policy::Trimmed | Policy::UncleanTrimmed) => Situation::DeletedByClient,
            (_, Policy::Size) => Situation::DeletedBySize,
            (_, Policy::Time) => Situation::DeletedByTime,
            (_, Policy::Switched) => Situation::TurnedOff,
            (_, Policy::Replaced) if !self.exists(&log) => Situation::TopicDeleted,
            _ => return None,
        });
        Some(())
    }
}
