//! Copies `__consumer_offsets` and `__share_group_state` so that share groups find the state that they count as initialized.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use millrace_coordinators::share::coordinator::record::{self, StateRecord};
use millrace_coordinators::share::state::ShareKey;
use millrace_engine::log::file_names::{FileKind, directory_name};
use millrace_formats::record::batches::RecordBatches;
use millrace_formats::types::Offset;
use millrace_metadata::controller::topic_name::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};

use super::manifest::partition_dirs;
use super::open_log::list_segments;
use super::{ATTEMPTS_MAX, Backup, changes_too_fast};
use crate::directory::{PartitionFiles, with_path};
use crate::segment::SegmentReader;

/// How often both topics are copied if share state is deleted meanwhile.
const ROUNDS_MAX: usize = 5;

/// The share partitions in a copy. Those that were deleted have the offset of the batch with their tombstone.
type ShareKeys = BTreeMap<ShareKey, Option<Offset>>;

impl Backup<'_> {
    /// State is stored before its group counts it as initialized, so it is copied after the groups. But it may be deleted in between,
    /// which a comparison with an earlier copy reveals.
    pub(super) fn copy_groups(&mut self) -> io::Result<()> {
        let mut before = self.copy_share_state()?;
        for round in 1..=ROUNDS_MAX {
            self.remove_partitions(|name| name.topic == CONSUMER_OFFSETS)?;
            self.copy_topics(|topic| topic == CONSUMER_OFFSETS)?;
            let after = self.copy_share_state()?;
            let Some(key) = deleted_between(&before, &after) else { break };
            if round == ROUNDS_MAX {
                self.problems.insert(format!(
                    "share groups such as {:?} may lack their state, which was deleted during the backup: delete or reset their \
                    offsets after a restore",
                    key.group
                ));
            }
            before = after;
        }
        Ok(())
    }

    /// A partition that loses a segment meanwhile is copied again, because the copy may lack the snapshots that replace that segment.
    fn copy_share_state(&mut self) -> io::Result<ShareKeys> {
        let mut names = self.partitions_of(|topic| topic == SHARE_GROUP_STATE)?;
        for _ in 0..ATTEMPTS_MAX {
            if names.is_empty() {
                return self.copied_share_keys();
            }
            self.remove_partitions(|it| names.contains(&directory_name(&it.topic, it.partition)))?;
            let before = self.first_segments(&names)?;
            self.copy_partitions(names.clone())?;
            names = self
                .first_segments(&names)?
                .difference(&before)
                .map(|(name, _)| name.clone())
                .collect();
        }
        Err(changes_too_fast(SHARE_GROUP_STATE))
    }

    /// The base offsets of the first segments that the broker has of these partitions.
    fn first_segments(&self, names: &BTreeSet<String>) -> io::Result<BTreeSet<(String, Offset)>> {
        let mut firsts = BTreeSet::new();
        for name in names {
            for dir in self.source.locate(name)? {
                let bases = list_segments(&self.source.path(&dir), None)?.unwrap_or_default();
                firsts.insert((name.clone(), bases.first().copied().unwrap_or(0)));
            }
        }
        Ok(firsts)
    }

    /// Corrupt records are skipped, because the copy has reported them.
    fn copied_share_keys(&self) -> io::Result<ShareKeys> {
        let (mut keys, dirs) = (ShareKeys::new(), partition_dirs(self.output.written().1));
        for (dir, name) in dirs.into_iter().filter(|(_, name)| name.topic == SHARE_GROUP_STATE) {
            let files = PartitionFiles::read(&self.output.path(&dir), name.topic, name.partition)?;
            for &base in files.segments.keys() {
                let path = files.file_path(base, FileKind::Log);
                let reader =
                    SegmentReader::open(&path).map_err(|error| with_path(&path, &error))?;
                reader.scan(base, &[], |batch| add_keys(&mut keys, batch.bytes))?;
            }
        }
        Ok(keys)
    }
}

fn add_keys(keys: &mut ShareKeys, batches: &[u8]) {
    for batch in RecordBatches::new(batches).flatten() {
        let records = batch.records().map_while(Result::ok);
        keys.extend(records.filter_map(|it| match record::decode(it.key, it.value)? {
            StateRecord::Snapshot(key, _) => Some((key, None)),
            StateRecord::Removed(key) => Some((key, Some(batch.header.base_offset))),
            StateRecord::Update(..) | StateRecord::Unknown => None,
        }));
    }
}

/// A share partition that has a new tombstone, or whose tombstone has been pruned already.
fn deleted_between<'a>(before: &'a ShareKeys, after: &'a ShareKeys) -> Option<&'a ShareKey> {
    let new = after.iter().find(|(key, at)| at.is_some() && before.get(*key) != Some(*at));
    let pruned = || before.iter().find(|(key, at)| at.is_none() && !after.contains_key(*key));
    new.or_else(pruned).map(|(key, _)| key)
}
