//! One round of reads. It calls only the shards of partitions that contribute to the response, and answers the others from their views.

use std::collections::BTreeMap;

use millrace_engine::shard::call::{Read, ReadItem, Reader};
use millrace_engine::shard::log_state::LogState;
use millrace_formats::types::{ShardId, TopicPartition};

use super::plan::{Allowance, Expected, divide, starves_others};
use super::{Bounds, FetchReader, ReadResults, enforce_limits};
use crate::limits::FETCH_SURPLUS_BYTES;

/// What is known of a partition before it is read.
pub(super) struct Source<'a> {
    item: &'a ReadItem,
    owner: ShardId,
    state: Option<LogState>,
    expected: Expected,
}

impl Source<'_> {
    /// Its shard, if that has to read from disk, or else if `counts_unknown` and there is no view.
    pub fn disk_reader(&self, counts_unknown: bool) -> Option<ShardId> {
        let is_cold = matches!(self.expected, Expected::Disk(_));
        (is_cold || (counts_unknown && self.state.is_none())).then_some(self.owner)
    }

    fn may_have_records(&self) -> bool {
        self.expected != Expected::Nothing
    }
}

/// The most that the partitions can return, apart from an oversized batch.
pub(super) fn wanted_bytes(sources: &[Source<'_>]) -> usize {
    let is_remote = |it: &Source<'_>| it.state.is_some_and(|log| it.item.offset < log.local_start);
    let limits = sources
        .iter()
        .filter(|it| it.may_have_records() || is_remote(it))
        .map(|it| it.item.bytes_max);
    limits.fold(0, usize::saturating_add)
}

/// Lets each shard apply the limit of the response by itself.
fn undivided(sources: &[Source<'_>]) -> Vec<Allowance> {
    let allow = |it: &Source<'_>| match it.may_have_records() {
        true => Allowance::whole(it.item.bytes_max),
        false => Allowance::NONE,
    };
    sources.iter().map(allow).collect()
}

/// Replaces the results of a read. Only the first one after a change tells a follower that its high watermark is new.
fn superseding(earlier: ReadResults, mut results: ReadResults) -> ReadResults {
    for pair in earlier.iter().zip(&mut results) {
        if let ((_, Ok(earlier)), (_, Ok(part))) = pair {
            part.has_new_high_watermark |= earlier.has_new_high_watermark;
        }
    }
    results
}

impl FetchReader<'_> {
    /// Looks at the views of all partitions.
    pub(super) fn sources(&self) -> Vec<Source<'_>> {
        let sources = self.items().map(|item| {
            let owner = self.client.owner(item.partition);
            let state = self.client.subscriptions().log_state(item.partition, owner);
            let expected = Expected::of(state.as_ref(), item, self.bounds.isolation);
            Source { item, owner, state, expected }
        });
        sources.collect()
    }

    /// Reads at most `bytes_max` bytes, or one larger batch.
    pub(super) async fn read<'s>(
        &'s self,
        mut sources: Vec<Source<'s>>,
        bytes_max: usize,
    ) -> ReadResults {
        let mut owners = sources.iter().filter(|it| it.may_have_records()).map(|it| it.owner);
        if owners.next().is_none_or(|first| owners.all(|owner| owner == first)) {
            return self.call(&sources, undivided(&sources), bytes_max).await;
        }
        let mut earlier = ReadResults::new();
        if wanted_bytes(&sources) > bytes_max && sources.iter().any(|it| it.state.is_none()) {
            earlier = self.read_offsets(&sources).await;
            sources = self.sources();
        }
        let allowances =
            divide(sources.iter().map(|it| (it.expected, it.item.bytes_max)), bytes_max);
        let results = superseding(earlier, self.call(&sources, allowances, bytes_max).await);
        let promised = sources.iter().zip(&results).filter(|(it, _)| it.expected.has_records());
        if !starves_others(promised.map(|(_, (_, part))| part.as_ref().ok().map(|part| part.bytes)))
        {
            return results;
        }
        let again = self.call(&sources, undivided(&sources), bytes_max.min(FETCH_SURPLUS_BYTES));
        superseding(results, again.await)
    }

    /// Reads no records. The replies come with the missing views.
    pub(super) async fn read_offsets(&self, sources: &[Source<'_>]) -> ReadResults {
        self.call(sources, vec![Allowance::NONE; sources.len()], 0).await
    }

    /// Reads from all shards at the same time, and reduces the results to `bytes_max`.
    async fn call(
        &self,
        sources: &[Source<'_>],
        allowances: Vec<Allowance>,
        bytes_max: usize,
    ) -> ReadResults {
        let Bounds { isolation, ref reader, .. } = self.bounds;
        let mut reads = BTreeMap::new();
        let mut known = Vec::with_capacity(sources.len());
        for (Source { item, owner, state, .. }, allowance) in sources.iter().zip(allowances) {
            let state = state.as_ref().filter(|state| {
                allowance == Allowance::NONE && !self.needs_owner(item.partition, state)
            });
            let result = state.and_then(|state| state.read_nothing(item, isolation));
            if result.is_none() {
                let new = || Read {
                    items: Vec::new(),
                    bytes_max,
                    needs_one: false,
                    isolation,
                    reader: reader.clone(),
                };
                let read = reads.entry(*owner).or_insert_with(new);
                read.items.push(ReadItem { bytes_max: allowance.bytes_max, ..**item });
                read.needs_one |= allowance.needs_one;
            }
            known.push(result);
        }
        let owners = Vec::from_iter(reads.keys().copied());
        let mut replies = Vec::with_capacity(owners.len());
        for (owner, call) in owners.iter().zip(self.client.call_all(reads.into_iter().collect())) {
            self.awaited_shard.set(*owner);
            replies.push(call.await.into_iter());
        }
        let results =
            self.targets.iter().zip(sources).zip(known).map(|((target, source), known)| {
                let read = || replies[owners.binary_search(&source.owner).ok()?].next();
                (target.index, known.or_else(read).expect("a reply has one result per item"))
            });
        let mut results = results.collect();
        if owners.len() > 1 {
            enforce_limits(self.items(), &mut results, bytes_max);
        }
        results
    }

    /// Whether a read matters even without records: it reports the progress of a follower, or may refer a consumer to one.
    fn needs_owner(&self, id: TopicPartition, state: &LogState) -> bool {
        let rack = match &self.bounds.reader {
            Reader::Follower(_) => return true,
            Reader::Consumer { rack: Some(rack) } if state.phase.is_leader => rack,
            Reader::Consumer { .. } => return false,
        };
        self.client.with_image(|image| {
            let is_near = |id: &_| {
                image.cluster.broker(*id).is_some_and(|it| it.rack.as_deref() == Some(rack))
            };
            image
                .topics
                .partition(id)
                .is_none_or(|it| !is_near(&it.leader) && it.isr.iter().any(is_near))
        })
    }
}
