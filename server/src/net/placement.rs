//! Finds the shard on which a connection needs the fewest calls to other shards.

use millrace_engine::boot::ShardLoads;
use millrace_formats::splitmix;
use millrace_formats::types::{Nanos, ShardId};

/// A new connection is placed after this many uses of shards.
const FIRST_USES: u32 = 4;
/// Later decisions need more uses, and this time.
const USES_MIN: u32 = 32;
const INTERVAL_MS: u64 = 250;
/// One in so many decisions on an overloaded shard moves its connection away.
const RELIEF_ODDS: u64 = 8;

/// Counts which shards the requests of a connection use.
#[derive(Debug)]
pub(super) struct Placement {
    /// Ranks the shards, so that connections which use several of them are spread evenly.
    seed: u64,
    /// Since the last decision.
    uses: Vec<(ShardId, u32)>,
    total: u32,
    decided: Option<Nanos>,
    /// Whether it has left a shard that it uses, because that was overloaded.
    is_displaced: bool,
}

impl Placement {
    pub const fn new(seed: u64) -> Self {
        Self { seed, uses: Vec::new(), total: 0, decided: None, is_displaced: false }
    }

    /// Counts one use of each shard whose bit is set.
    #[inline]
    pub fn count(&mut self, mut shards: u128) {
        self.total = self.total.saturating_add(u32::from(shards != 0));
        while shards != 0 {
            let shard = shards.trailing_zeros() as ShardId;
            shards &= shards - 1;
            match self.uses.iter_mut().find(|(known, _)| *known == shard) {
                Some((_, count)) => *count = count.saturating_add(1),
                None => self.uses.push((shard, 1)),
            }
        }
    }

    /// Decides if that is due. One partition can have more clients than its shard can serve, so an overloaded shard gives some away.
    #[inline]
    pub fn better_shard(
        &mut self,
        own: ShardId,
        now: Nanos,
        loads: &ShardLoads,
    ) -> Option<ShardId> {
        let best = self.most_used(own, now)?;
        let relief = Vec::from_iter(loads.relief_for(own, now));
        let random = splitmix::mix(self.seed ^ now.0);
        if !relief.is_empty() && random.is_multiple_of(RELIEF_ODDS) {
            self.is_displaced = true;
            return Some(relief[(random / RELIEF_ODDS) as usize % relief.len()]);
        }
        self.is_displaced = self.is_displaced && best != own && loads.lacks_room(best, now);
        (best != own && !self.is_displaced && loads.relief_for(best, now).next().is_none())
            .then_some(best)
    }

    /// `None` unless a decision is due. The candidates are the shards with half as many uses as the most used one. `own` needs a quarter,
    /// so that chance does not move a connection back and forth.
    #[inline]
    fn most_used(&mut self, own: ShardId, now: Nanos) -> Option<ShardId> {
        let is_due = self.decided.map_or(self.total >= FIRST_USES, |decided| {
            self.total >= USES_MIN && now.ms_since(decided) >= INTERVAL_MS
        });
        if !is_due {
            return None;
        }
        (self.total, self.decided) = (0, Some(now));
        let most = self.uses.iter().map(|(_, count)| *count).max()?;
        let is_candidate = |&(shard, count): &(ShardId, u32)| {
            count >= most.div_ceil(if shard == own { 4 } else { 2 })
        };
        let candidates = self.uses.drain(..).filter(is_candidate).map(|(shard, _)| shard);
        candidates.max_by_key(|shard| splitmix::mix(self.seed ^ u64::from(*shard)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shards on which a connection is after each second in which it makes these uses, beginning on shard 9.
    fn shards(seed: u64, seconds: &[&[(u128, u32)]]) -> Vec<ShardId> {
        let (mut placement, mut own) = (Placement::new(seed), 9);
        let after = |(second, uses): (u64, &&[(u128, u32)])| {
            uses.iter().for_each(|(bits, count)| (0..*count).for_each(|_| placement.count(*bits)));
            own = placement.most_used(own, Nanos(0).plus_ms(1_000 * second)).unwrap_or(own);
            own
        };
        (0..).zip(seconds).map(after).collect()
    }

    #[test]
    fn connection_follows_the_shard_that_it_mostly_uses() {
        let uses: [&[_]; 4] = [&[(1, 3)], &[(1, 1)], &[(1, 10), (4, 10)], &[(4, 100)]];
        assert_eq!(shards(7, &uses), [9, 0, 0, 2]);
    }

    #[test]
    fn connections_that_use_two_shards_are_spread_and_stay() {
        let uses: [&[_]; 3] = [&[(3, 100)], &[(3, 40), (1, 60)], &[(3, 40), (2, 60)]];
        let all = Vec::from_iter((0..1_000).map(|seed| shards(splitmix::mix(seed), &uses)));
        assert!(all.iter().all(|it| it[0] == it[1] && it[1] == it[2]));
        assert!((450..550).contains(&all.iter().filter(|it| it[0] == 0).count()));
    }
}
