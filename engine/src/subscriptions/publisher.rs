//! The owner's side: keeps the views of its logs current, and sends notices.

use std::sync::Arc;

use millrace_base::inject_fault;
use millrace_formats::types::ShardId;

use super::view::{LogView, News, Notice};
use crate::partition_map::PartitionMap;
use crate::shard::Shard;
use crate::shard::log_state::{Audience, LogChanges, LogState};

/// Publishes the logs of one shard that have been read.
#[derive(Debug)]
pub struct Publisher {
    shard: ShardId,
    shards: ShardId,
    logs: PartitionMap<Published>,
    /// Empty between two iterations.
    changes: LogChanges,
}

#[derive(Debug)]
struct Published {
    state: LogState,
    view: Arc<LogView>,
    /// The shards that have the view.
    holders: Vec<ShardId>,
    /// The shards whose followers have read since the last append.
    followers: Vec<ShardId>,
}

/// Adds a shard to a sorted list. Returns whether it is new.
fn add(shards: &mut Vec<ShardId>, shard: ShardId) -> bool {
    shards.binary_search(&shard).inspect_err(|at| shards.insert(*at, shard)).is_err()
}

impl Publisher {
    /// The publisher of `shard`, which is one of `shards`.
    #[must_use]
    pub fn new(shard: ShardId, shards: ShardId) -> Self {
        Self { shard, shards, logs: PartitionMap::default(), changes: LogChanges::default() }
    }

    /// Publishes what an iteration has changed. This must precede its replies, so that no client sees a view that is older than a reply.
    pub fn publish(&mut self, shard: &mut Shard, send: &mut dyn FnMut(ShardId, Notice)) {
        shard.take_log_changes(&mut self.changes);
        let LogChanges { read, touched, unconfirmed } = &mut self.changes;
        let owner = self.shard;
        for (id, reader, audience) in read.drain(..) {
            // A read in the iteration in which the log has opened needs the new view.
            if self.logs.get(&id).is_some_and(|known| known.state.phase.is_opening)
                && shard.log_state(id).is_some_and(|state| !state.phase.is_opening)
                && let Some(known) = self.logs.remove(&id)
            {
                known.close(owner, |shard, news| send(shard, Notice::of(id, news)));
            }
            let log = match self.logs.get_mut(&id) {
                Some(known) => known,
                None => {
                    let Some(state) = shard.log_state(id) else {
                        send(reader, Notice::of(id, News::View(owner, None)));
                        continue;
                    };
                    let view = Arc::new(LogView::new(state, self.shards));
                    let (holders, followers) = Default::default();
                    self.logs.get_or_insert_with(id, || Published {
                        state,
                        view,
                        holders,
                        followers,
                    })
                }
            };
            if add(&mut log.holders, reader) {
                send(reader, Notice::of(id, News::View(owner, Some(Arc::clone(&log.view)))));
            }
            if audience == Audience::Followers {
                add(&mut log.followers, reader);
            }
        }
        for id in touched.drain(..) {
            let Some(log) = self.logs.get_mut(&id) else { continue };
            let mut send = |shard, news| send(shard, Notice::of(id, news));
            if let Some(state) = shard.log_state(id).filter(|state| state.phase == log.state.phase)
            {
                let mut has_readers = false;
                log.update(state, |shard, news| {
                    has_readers = true;
                    send(shard, news);
                });
                if has_readers {
                    shard.note_waiting_reader(id);
                }
            } else {
                log.close(owner, send);
                self.logs.remove(&id);
            }
        }
        for id in unconfirmed.drain(..) {
            let followers = self.logs.get(&id).into_iter().flat_map(|log| &log.followers);
            // Producers wait for these offsets.
            followers
                .for_each(|shard| send(*shard, Notice::of(id, News::Records(Audience::Followers))));
        }
    }
}

impl Published {
    fn close(&self, owner: ShardId, mut send: impl FnMut(ShardId, News)) {
        self.view.close();
        self.holders.iter().for_each(|holder| send(*holder, News::View(owner, None)));
    }

    fn update(&mut self, state: LogState, mut send: impl FnMut(ShardId, News)) {
        if state == self.state {
            return;
        }
        let earlier = std::mem::replace(&mut self.state, state);
        debug_assert!(
            earlier.high_watermark <= state.high_watermark && earlier.log_end <= state.log_end
        );
        self.view.store(state);
        let is_committed = state.high_watermark != earlier.high_watermark;
        if (is_committed || state.last_stable != earlier.last_stable)
            && !(inject_fault!(LoseConsumerWakeUp) && state.high_watermark % 4 == 0)
        {
            self.view.take_waiting(|shard| send(shard, News::Records(Audience::Consumers)));
        }
        if state.log_end != earlier.log_end {
            if inject_fault!(LoseFollowerWakeUp) && state.log_end % 4 == 0 {
                self.followers.clear();
            }
            // They may read the records before these are durable here, so that all replicas write them at the same time.
            self.followers
                .drain(..)
                .for_each(|shard| send(shard, News::Records(Audience::Followers)));
        } else if is_committed || state.log_start != earlier.log_start {
            self.followers.iter().for_each(|shard| send(*shard, News::Offsets));
        }
    }
}
