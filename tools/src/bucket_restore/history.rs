//! Chooses the segments of a partition: those of its latest history.

use std::collections::BTreeSet;
use std::ops::Range;

use millrace_engine::partition::epochs::LeaderEpochs;
use millrace_engine::types::{LeaderEpoch, Offset};
use millrace_tiering::catalog::{History, RemoteSegment, Segments};
use millrace_tiering::checkpoint::format::SavedLog;

use super::Result;
use super::bucket::Bucket;
use super::checkpoints::id_of;
use super::plan::{PlannedLog, REWRITER};

#[derive(Default)]
pub(super) struct Chain {
    pub offsets: Range<Offset>,
    pub epochs: LeaderEpochs,
    /// Each with the offset up to which it belongs to the history.
    pub segments: Vec<(RemoteSegment, Offset)>,
    /// The gaps between segments. Reads fail there, so that no consumer skips them unnoticed.
    pub holes: Vec<Range<Offset>>,
    /// The segments that the new cluster deletes.
    pub obsolete: Vec<RemoteSegment>,
}

pub(super) fn last_epoch(segment: &RemoteSegment) -> LeaderEpoch {
    segment.epochs.last().map_or(-1, |it| it.epoch)
}

impl Chain {
    /// `earlier` is the partition in the restore with which the lost cluster began. Of the segments before that, only its own count:
    /// others may have the commits that it has aborted.
    pub async fn read(
        bucket: &Bucket,
        topic: &str,
        saved: &SavedLog,
        found: &[RemoteSegment],
        earlier: Option<&PlannedLog>,
    ) -> Result<Self> {
        let (usable, foreign): (Vec<_>, Vec<_>) = found.iter().cloned().partition(|it| {
            let is_later = earlier.is_none_or(|log| last_epoch(it) >= log.remote.leader_epoch);
            (is_later && it.broker != REWRITER)
                || earlier.is_some_and(|log| log.segments.binary_search(&it.id).is_ok())
        });
        let parse = |text: &[u8]| LeaderEpochs::from_text(&String::from_utf8_lossy(text));
        let mut epochs = parse(&saved.epochs).unwrap_or_default();
        if let Some(newest) = usable.iter().max_by_key(|it| (last_epoch(it), it.end))
            && epochs.latest().is_none_or(|known| known.epoch < last_epoch(newest))
        {
            let segment = bucket.open(&newest.name(id_of(saved), topic)).await?;
            epochs = parse(&segment.indexes().await?.leader_epoch)
                .map_err(|error| segment.corrupt(error))?;
        }
        let mut chain = Self::choose(&Segments::new(topic, usable), &epochs, saved.start);
        // An operator may have put back what the earlier restore lacked. The brokers find it again.
        let gaps: Vec<_> =
            chain.holes.iter().cloned().chain(Some(saved.start..chain.offsets.start)).collect();
        let fills_gap = |it: &RemoteSegment| {
            gaps.iter().any(|gap| it.start.max(gap.start) < it.end.min(gap.end))
        };
        chain
            .obsolete
            .extend(foreign.into_iter().filter(|it| it.broker == REWRITER || !fills_gap(it)));
        Ok(chain)
    }

    pub fn choose(all: &Segments, epochs: &LeaderEpochs, start: Offset) -> Self {
        let mut history = History { epochs: epochs.starts(), start, end: Offset::MAX };
        let shared = all.iter().map(|it| it.shared_with(history)).filter(|it| !it.is_empty());
        history.end = shared.map(|it| it.end).fold(start, Offset::max);
        let mut chain = Self { offsets: start..start, ..Self::default() };
        while chain.offsets.end < history.end {
            let offset = chain.offsets.end;
            if let Some((segment, end)) = all.find(offset, history) {
                chain.segments.push((segment, end));
                chain.offsets.end = end;
                continue;
            }
            let mut later = all.finished_from(offset).map(|it| it.shared_with(history));
            let next = later
                .find(|it| !it.is_empty() && it.start > offset)
                .map_or(history.end, |it| it.start);
            match chain.segments.is_empty() {
                true => chain.offsets.start = next,
                false => chain.holes.push(offset..next),
            }
            chain.offsets.end = next;
        }
        for (segment, end) in &chain.segments {
            for it in segment.epochs.iter().filter(|it| it.start_offset < *end) {
                if chain.epochs.latest().is_none_or(|latest| latest.epoch < it.epoch) {
                    chain.epochs.assign(it.epoch, it.start_offset);
                }
            }
        }
        chain.epochs.truncate_start(chain.offsets.start);
        let used: BTreeSet<_> = chain.segments.iter().map(|(it, _)| it.id).collect();
        let obsolete = all.iter().filter(|it| {
            !used.contains(&it.id) && (it.end <= start || it.end > chain.offsets.start)
        });
        chain.obsolete = obsolete.collect();
        chain
    }
}
