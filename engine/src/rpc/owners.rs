//! Finds the shards of partitions, which change when partitions move.

use std::any::Any;
use std::rc::Rc;
use std::sync::Arc;

use millrace_base::limits::PACKED_REPLICAS_MAX;
use millrace_formats::types::{ShardId, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::mirrors::Mirror;
use millrace_metadata::owners::{LastMove, Owners};

use super::{Message, ShardClient};
use crate::shard::call::{Call, Caller};
use crate::shard::event::Event;
use crate::shard::stats::ShardMove;
use crate::shard_loads::InventoryGuard;

/// Each shard remembers the owners of this many partitions.
const CACHED_OWNERS_MAX: usize = PACKED_REPLICAS_MAX;
const RECENT_MOVES_MAX: usize = 256;

/// What the server keeps on the shard of a partition, and has to move with it.
pub trait AttachedState {
    /// Makes the server begin no work on the state, or ends that.
    fn hold(&self, partition: TopicPartition, is_held: bool);

    /// Whether the work on the state has ended.
    fn is_at_rest(&self, partition: TopicPartition) -> bool;

    /// Gives the state up, and ends the hold.
    fn take(&self, partition: TopicPartition) -> Box<dyn Any + Send>;

    /// Continues with what another shard has given up.
    fn adopt(&self, state: Box<dyn Any + Send>);
}

impl ShardClient {
    /// The shard that owns a partition.
    #[must_use]
    #[inline]
    pub fn owner(&self, partition: TopicPartition) -> ShardId {
        if self.0.shards == 1 {
            return 0;
        }
        let known = self.0.owners.borrow().get(&partition).copied();
        known.unwrap_or_else(|| self.find_owner(partition))
    }

    #[cold]
    fn find_owner(&self, partition: TopicPartition) -> ShardId {
        let image = self.0.image.borrow();
        let Some(owner) = image.owners.placed(partition) else {
            return image.owners.shard_of(partition);
        };
        let mut owners = self.0.owners.borrow_mut();
        if owners.len() < CACHED_OWNERS_MAX {
            owners.insert(partition, owner);
        }
        owner
    }

    /// The shard of this log directory that has a partition instead of this one, if any partition has moved since the start.
    #[must_use]
    #[inline]
    pub fn moved_to(&self, partition: TopicPartition) -> Option<ShardId> {
        if self.last_move().number == 0 || self.owner(partition) == self.0.shard {
            return None;
        }
        let first = |shard| self.0.log_dirs.borrow().first_shard_beside(shard);
        let owner = self.0.image.borrow().owners.placed(partition);
        owner.filter(|owner| first(*owner) == first(self.0.shard))
    }

    /// The latest move that this shard knows of.
    #[must_use]
    #[inline]
    pub fn last_move(&self) -> LastMove {
        self.0.image.borrow().owners.last_move()
    }

    pub(crate) fn set_owners(&self, owners: Owners) {
        let image = MetadataImage { owners, ..Arc::unwrap_or_clone(self.image()) };
        if Mirror::all(&image.configs).next().is_some() {
            self.0.mirrors_changed.raise();
        }
        self.set_image(Arc::new(image));
    }

    /// Lets the state of the server move with its partitions. Only the first call counts.
    pub fn attach_state(&self, state: Rc<dyn AttachedState>) {
        self.0.attached_state.get_or_init(|| state);
    }

    pub(crate) fn attached_state(&self) -> Option<Rc<dyn AttachedState>> {
        self.0.attached_state.get().cloned()
    }

    /// Waits for the end of a move, and postpones the next one, so that the shards together list each partition once.
    pub async fn begin_inventory(&self) -> InventoryGuard {
        let (inventory, env) = (self.signals().loads.begin_inventory(), self.env());
        let deadline = env.now().plus_ms(InventoryGuard::WAIT_MS_MAX);
        while inventory.must_wait() && env.now() < deadline {
            env.sleep_until(env.now().plus_ms(1)).await;
        }
        inventory
    }

    /// By how many this shard divides a limit of the broker that cannot follow the load. The first shard of a log directory can have all
    /// of its work.
    #[must_use]
    pub fn limit_divisor(&self) -> ShardId {
        let dirs = ShardId::try_from(self.log_dir_count().max(1)).unwrap_or(ShardId::MAX);
        if self.0.shard < dirs { dirs } else { self.0.shards }
    }

    pub(crate) fn remember_move(&self, moved: ShardMove) {
        let mut moves = self.0.recent_moves.borrow_mut();
        if moves.len() == RECENT_MOVES_MAX {
            moves.pop_front();
        }
        moves.push_back(moved);
    }

    /// The latest moves of the broker, the oldest first. Only shard 0 knows them.
    #[must_use]
    pub fn recent_moves(&self) -> Vec<ShardMove> {
        self.0.recent_moves.borrow().iter().copied().collect()
    }

    /// Notes that the running task has used a shard without [`Self::call`]. Only the first 128 shards attract connections.
    #[inline]
    pub fn note_use(&self, shard: ShardId) {
        self.0.used_shards.update(|bits| bits | 1_u128.unbounded_shl(shard.into()));
    }

    /// Takes a bit for each shard that tasks of this one have used since the last time.
    #[must_use]
    #[inline]
    pub fn take_used_shards(&self) -> u128 {
        self.0.used_shards.take()
    }

    /// Passes on a call that was meant for this shard. It does not wait behind the calls that have reached the new one directly.
    pub(crate) fn forward(&self, shard: ShardId, caller: Caller, call: Call) {
        self.send(shard, Message::Forwarded(caller, call));
    }

    /// Whether the inbox has the result of a job.
    pub(crate) fn has_job_results(&self) -> bool {
        self.0.inbox.borrow().iter().any(|event| !matches!(event, Event::Call(..)))
    }
}
