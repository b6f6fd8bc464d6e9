//! Lets other brokers lead the partitions of a broker whose disk is full.
//!
//! Such a broker still serves reads, but rejects appends. While others can take over, it asks the controllers to fence it. It does not if a
//! partition would lose its last in-sync replica: when all disks are full, clients can still read and delete records.

use millrace_formats::types::{Nanos, NodeId};
use millrace_metadata::MetadataImage;
use millrace_metadata::controller::topic_name::REMOTE_LOG_METADATA;
use millrace_metadata::support::is_tiered;
use millrace_metadata::topics::PartitionImage;

use crate::limits::{FULL_DISK_MS_MAX, FULL_DISK_RECOVERY_MS};

/// Long enough for uploads to free a disk.
const STAY_FOR_UPLOADS_MS: u64 = 300_000;

/// Decides when to hand partitions over because the disk is full.
#[derive(Debug, Default)]
pub struct FullDisk {
    failed_writes: u64,
    /// When writes began to fail, and when the latest failure was noticed.
    failing: Option<(Nanos, Nanos)>,
    is_handing_over: bool,
    /// When uploads last needed this broker, since its disk is full.
    needed_at: Option<Nanos>,
}

impl FullDisk {
    /// Whether the broker wants to be fenced. `failed_writes` is the number of writes that have failed since the start because a disk was
    /// full. They are repeated while this lasts.
    pub fn wants_fence<'a>(
        &mut self,
        now: Nanos,
        failed_writes: u64,
        node_id: NodeId,
        mut partitions: impl Iterator<Item = &'a PartitionImage>,
    ) -> bool {
        if std::mem::replace(&mut self.failed_writes, failed_writes) != failed_writes {
            let began = self.failing.map_or(now, |(began, _)| began);
            self.failing = Some((began, now));
        }
        self.failing = self.failing.filter(|(_, at)| now.ms_since(*at) < FULL_DISK_RECOVERY_MS);
        let is_full =
            self.failing.is_some_and(|(began, at)| at.ms_since(began) >= FULL_DISK_MS_MAX);
        let mut leads_replicated = false;
        let is_needed = is_full
            && partitions.any(|partition| {
                let has_others = partition.is_in_sync_elsewhere(node_id);
                leads_replicated |= partition.leader == node_id && has_others;
                partition.replicas.len() > 1 && partition.isr.contains(&node_id) && !has_others
            });
        self.is_handing_over = is_full && !is_needed && (self.is_handing_over || leads_replicated);
        self.is_handing_over
    }

    /// Whether the broker stays nevertheless, so that uploads can free the disks. That outlasts the need, or all brokers would leave and
    /// return together.
    pub fn stays_for_uploads(&mut self, now: Nanos, is_needed: impl FnOnce() -> bool) -> bool {
        self.needed_at = match self.failing {
            Some(_) if is_needed() => Some(now),
            Some(_) => self.needed_at.filter(|at| now.ms_since(*at) < STAY_FOR_UPLOADS_MS),
            None => None,
        };
        self.needed_at.is_some()
    }
}

/// Whether a tiered partition has no other replica, or `__remote_log_metadata` has too few others in sync.
pub(super) fn is_needed_for_uploads(image: &MetadataImage, node_id: NodeId) -> bool {
    let Some(catalog) = image.topics.by_name(REMOTE_LOG_METADATA) else { return false };
    let settings = image.configs.get_topic(REMOTE_LOG_METADATA);
    let in_sync_min: Option<usize> =
        settings.and_then(|it| it.get("min.insync.replicas")?.parse().ok());
    let blocks_catalog = catalog.partitions.iter().any(|it| {
        let others = it.isr.iter().filter(|id| **id != node_id).count();
        it.replicas.contains(&node_id) && others < in_sync_min.unwrap_or(it.replicas.len() / 2 + 1)
    });
    let mut tiered = image.topics.iter().filter(|it| is_tiered(&image.configs, &it.name));
    tiered.any(|topic| blocks_catalog || topic.partitions.iter().any(|it| it.replicas == [node_id]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(leader: NodeId, in_sync: &[NodeId]) -> PartitionImage {
        let partition = millrace_metadata::record::Partition {
            replicas: vec![1, 2, 3],
            isr: in_sync.to_vec(),
            leader,
            ..Default::default()
        };
        PartitionImage::from_record(partition)
    }

    /// Lets writes of broker 1 fail every second until `seconds`, and returns whether it wants to be fenced then.
    fn after(
        disk: &mut FullDisk,
        seconds: std::ops::Range<u64>,
        partitions: &[PartitionImage],
    ) -> bool {
        let results = seconds.map(|second| {
            disk.wants_fence(Nanos(0).plus_ms(second * 1000), second, 1, partitions.iter())
        });
        results.last().unwrap()
    }

    #[test]
    fn partitions_are_handed_over_while_the_disk_is_full() {
        let mut disk = FullDisk::default();
        let before = [partition(1, &[1, 2, 3]), partition(2, &[1, 2, 3])];
        assert!(!after(&mut disk, 1..2, &before), "space may become free at once");
        assert!(after(&mut disk, 2..10, &before));
        let fenced = [partition(2, &[2, 3]), partition(2, &[2, 3])];
        assert!(after(&mut disk, 10..20, &fenced));
        let mut wants_fence = |ms| disk.wants_fence(Nanos(0).plus_ms(ms), 19, 1, fenced.iter());
        assert!(wants_fence(19_500));
        assert!(!wants_fence(19_000 + FULL_DISK_RECOVERY_MS));
    }

    #[test]
    fn the_last_in_sync_replica_stays() {
        let mut disk = FullDisk::default();
        let partitions = [partition(1, &[1, 2]), partition(1, &[1])];
        assert!(!after(&mut disk, 1..10, &partitions));
        assert!(after(&mut disk, 10..11, &partitions[..1]));
        // All others were fenced at the same time, and the partition has no leader.
        assert!(!after(&mut disk, 11..12, &[partition(-1, &[1])]));
    }

    #[test]
    fn a_broker_stays_for_a_while_after_uploads_have_needed_it() {
        let mut disk = FullDisk::default();
        assert!(!disk.stays_for_uploads(Nanos(0), || true), "the disk has space");
        assert!(after(&mut disk, 1..10, &[partition(1, &[1, 2])]));
        let mut stays = |ms, is_needed| disk.stays_for_uploads(Nanos(0).plus_ms(ms), || is_needed);
        assert!(!stays(0, false) && stays(1, true) && stays(STAY_FOR_UPLOADS_MS, false));
        assert!(!stays(STAY_FOR_UPLOADS_MS + 1, false));
    }

    #[test]
    fn a_follower_is_not_fenced() {
        assert!(!after(&mut FullDisk::default(), 1..10, &[partition(2, &[1, 2, 3])]));
    }
}
