//! With the mixed strategy, a few partitions of the whole log directory write at a time. If each shard let one of its own do that,
//! many shards would make the writes small.

use std::collections::BTreeMap;

use millrace_base::limits::MIXED_TURNS;
use millrace_formats::types::ShardId;

use super::write_path::Arrival;

/// The partitions of a shard that wait for a direct write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TurnClaim {
    pub(super) partitions: usize,
    pub(super) oldest: Arrival,
}

impl TurnClaim {
    /// How many of them a turn writes.
    pub(super) fn writes(self) -> usize {
        self.partitions.div_ceil(MIXED_TURNS)
    }
}

/// How far a shard has come with its request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Turn {
    #[default]
    None,
    Requested,
    Granted,
    /// Its writes have started.
    Running,
}

/// Gives the shards of a log directory their turns, on the first of them.
#[derive(Debug, Default)]
pub(super) struct Turns {
    /// The last request of each shard, and whether it was granted.
    requests: BTreeMap<ShardId, (TurnClaim, bool)>,
}

impl Turns {
    /// Ends the turn or the request of a shard, which may ask for the next one.
    pub fn replace(&mut self, shard: ShardId, request: Option<TurnClaim>) {
        match request {
            Some(request) => self.requests.insert(shard, (request, false)),
            None => self.requests.remove(&shard),
        };
    }

    /// Whether no shard has a turn or wants one.
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Returns a shard that may write now. The oldest appends come first, because that completes whole requests.
    pub fn grant(&mut self) -> Option<ShardId> {
        let (mut partitions, mut writes) = (0, 0);
        for (request, is_granted) in self.requests.values() {
            partitions += request.partitions;
            writes += if *is_granted { request.writes() } else { 0 };
        }
        if writes >= partitions.div_ceil(MIXED_TURNS) {
            return None;
        }
        let waiting = self.requests.iter_mut().filter(|(_, (_, is_granted))| !is_granted);
        let (shard, (_, is_granted)) = waiting.min_by_key(|(_, (request, _))| request.oldest)?;
        *is_granted = true;
        Some(*shard)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_partitions_write_as_on_one_shard_and_the_oldest_first() {
        let mut turns = Turns::default();
        let request = |oldest| Some(TurnClaim { partitions: 3, oldest });
        (0..16).for_each(|shard| turns.replace(shard, request(100 - u64::from(shard))));
        let granted = |turns: &mut Turns| Vec::from_iter(std::iter::from_fn(|| turns.grant()));
        assert_eq!(granted(&mut turns), [15, 14, 13, 12]);
        turns.replace(14, request(200));
        assert_eq!(granted(&mut turns), [11]);
        turns.replace(10, None);
        turns.replace(15, None);
        assert_eq!(granted(&mut turns), [9]);
    }
}
