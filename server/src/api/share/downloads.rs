//! Downloads the remote records of share partitions.
//!
//! A group with many partitions has only a few downloads at a time. Otherwise a slow one would fill the queue and the cache with records
//! that it does not collect, and all other readers would wait for these to expire.

use std::rc::Rc;

use millrace_engine::io::Env;
use millrace_engine::types::{Nanos, TopicPartition};
use millrace_tiering::read::{PROTECTION_MS, RemoteFetch};

use super::hosted::{Hosted, settle};
use crate::api::Broker;
use crate::remote_reads;

/// The downloads of a group that have not been collected, on all shards together.
const TURNS_MAX: usize = 8;

/// What one fetch may download on one shard.
pub(super) struct Downloads<'a> {
    partitions: &'a [TopicPartition],
    turns_max: usize,
    /// Counted when the fetch first needs one.
    free_turns: Option<usize>,
}

impl<'a> Downloads<'a> {
    pub fn new<E: Env>(broker: &Broker<E>, partitions: &'a [TopicPartition]) -> Self {
        let turns_max = TURNS_MAX.div_ceil(broker.client.shards().into());
        Self { partitions, turns_max, free_turns: None }
    }

    pub const fn takes_turns(&self) -> bool {
        self.partitions.len() > self.turns_max
    }

    /// Keeps fetches away from a partition until its records have arrived. Returns false if it has to wait for a turn.
    pub fn start<E: Env>(
        &mut self,
        broker: &Rc<Broker<E>>,
        hosted: &Rc<Hosted>,
        remote: RemoteFetch,
    ) -> bool {
        if self.takes_turns() && !self.take_turn(broker, hosted) {
            return false;
        }
        hosted.is_reading.set(true);
        hosted.turn_end.set(Nanos::NEVER);
        let (own, hosted) = (Rc::clone(broker), Rc::clone(hosted));
        let remote = remote.taking_turns(self.takes_turns());
        broker.client.env().spawn(async move {
            remote_reads::wait(&own.client, vec![remote]).await;
            hosted.is_reading.set(false);
            hosted.turn_end.set(own.client.env().now().plus_ms(PROTECTION_MS));
            settle(&own, &hosted);
        });
        true
    }

    fn take_turn<E: Env>(&mut self, broker: &Broker<E>, hosted: &Hosted) -> bool {
        let now = broker.client.env().now();
        let has_turn = |it: &Hosted| it.turn_end.get() > now;
        if has_turn(hosted) {
            return true;
        }
        let free = self.free_turns.unwrap_or_else(|| {
            let all = self
                .partitions
                .iter()
                .filter_map(|id| broker.share.partitions.get(&hosted.key.group, *id));
            self.turns_max.saturating_sub(all.filter(|it| has_turn(it)).count())
        });
        self.free_turns = Some(free.saturating_sub(1));
        free > 0
    }
}
