//! Keeps the space that holds no records in proportion to the free space, so that records can fill the disk. Segments
//! follow it too, so that retention can free a full disk.

use millrace_base::limits::WAL_FILE_BYTES;

use crate::shard::commit::flush::flush_and_trim;
use crate::shard::event::{Effect, Job};
use crate::shard::{PartitionState, Shard};

/// The write-ahead logs of a log directory take at most this part of its free space, and so does the preallocation of its segments.
const FREE_SPACE_DIVISOR: u64 = 4;

impl Job {
    /// About how much disk space the job allocates, if it writes records or a WAL file. Bytes.
    pub(crate) fn allocated_bytes(&self) -> Option<u64> {
        match self {
            Self::Flush { writes, .. } => {
                let grown =
                    writes.iter().filter_map(|it| Some(it.allocate?.saturating_sub(it.position)));
                Some(grown.sum())
            }
            Self::CreateWalFile(_) => Some(2 * WAL_FILE_BYTES.get()),
            _ => None,
        }
    }
}

impl Shard {
    /// The log directory has about this many bytes left.
    pub(in crate::shard) fn follow_free_space(&mut self, bytes: u64, effects: &mut Vec<Effect>) {
        let host = self.log_dirs.first_shard_beside(self.settings.shard);
        let shards = self.log_dirs.guests_of(host, self.settings.shards).count() as u64 + 1;
        // A shard that sleeps keeps its write-ahead log. The first one gets half of the others' space, because partitions are packed on it.
        let halves = if self.settings.shard == host { shards + 1 } else { 1 };
        self.limit_wal(bytes / FREE_SPACE_DIVISOR / (2 * shards) * halves);
        let active = shards.min(self.active_shards as u64);
        self.limit_preallocation(bytes / FREE_SPACE_DIVISOR / active, effects);
    }

    /// Divides this many bytes among the partitions that are being written, and truncates the files that are much further ahead.
    pub(super) fn limit_preallocation(&mut self, bytes: u64, effects: &mut Vec<Effect>) {
        let is_written = |state: &&PartitionState| matches!(state, PartitionState::Open(it) if it.preallocated_bytes() > 0 || it.memory_bytes() > 0);
        let each = bytes / self.partitions.values().filter(is_written).count().max(1) as u64;
        let may_write = !self.is_offline && !self.is_closing;
        for (id, state) in self.partitions.iter_mut() {
            let PartitionState::Open(partition) = state else { continue };
            partition.limit_segments(each);
            if partition.limit_preallocation(each) && may_write {
                effects.push(flush_and_trim(*id, partition));
            }
        }
    }
}
