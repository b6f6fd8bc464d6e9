//! Tests of share state in backups. The logs change just before a certain file is copied.

use std::fs;
use std::path::Path;

use millrace_coordinators::coordinator::{CoordinatorRecord, to_batch};
use millrace_coordinators::share::coordinator::record::{StateValue, snapshot, tombstone};
use millrace_coordinators::share::state::ShareKey;
use millrace_engine::boot::METADATA_DIR;
use millrace_engine::log::file_names::FileKind;
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_formats::record::batch::stamp_leader;
use millrace_formats::types::{TopicPartition, Uuid};
use millrace_offline::backup::backup;

use crate::backup::{Before, VERBOSE};
use crate::test_log_dir::{TestLogDir, segment_file_name};

const GROUPS: &str = "__consumer_offsets-0";
const STATE: &str = "__share_group_state-0";
/// It precedes both in the order of names.
const RECORDS: &str = "Jobs-0";

fn key() -> ShareKey {
    ShareKey { group: "g".into(), partition: TopicPartition { topic_id: Uuid(900), partition: 0 } }
}

fn write_segment(data: &Path, log: &str, base: i64, record: CoordinatorRecord) {
    let mut batch = to_batch(&[record]).to_vec();
    stamp_leader(batch.first_chunk_mut().unwrap(), base, 0);
    fs::write(data.join(log).join(segment_file_name(base, FileKind::Log)), batch).unwrap();
}

fn append(data: &Path, log: &str, base: i64) {
    let state = StateValue {
        snapshot_epoch: 0,
        summary: Default::default(),
        batches: [].into(),
        log_epoch: -1,
    };
    write_segment(data, log, base, snapshot(&key(), &state, 0));
}

/// Passes the output of a backup to two observers. The second one starts when the first has acted.
struct Then<F: FnOnce(), G: FnOnce()>(Before<F>, Before<G>);

impl<F: FnOnce(), G: FnOnce()> std::io::Write for Then<F, G> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if self.0.1.is_some() { self.0.write(bytes) } else { self.1.write(bytes) }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Makes a change while the groups or a later log are copied. Returns the segments of the groups, the state and the records in the backup.
fn copied_segments(during: &str, change: impl FnOnce(&Path)) -> [Vec<i64>; 3] {
    let (data, room) = (TestLogDir::new(), TestLogDir::new());
    data.remove_clean_shutdown_marker();
    fs::create_dir(data.path.join(METADATA_DIR)).unwrap();
    for (id, log) in (900..).zip([RECORDS, GROUPS, STATE]) {
        fs::create_dir(data.path.join(log)).unwrap();
        let metadata = PartitionMetadata::new(Uuid(id), 0).to_text();
        fs::write(data.path.join(log).join(PARTITION_METADATA), metadata).unwrap();
        append(&data.path, log, 0);
    }
    let target = room.path.join("backup");
    let change = Before(during.to_owned(), Some(|| change(&data.path)));
    let mut out = Then(Before(GROUPS.to_owned(), Some(|| ())), change);
    let summary = backup(std::slice::from_ref(&data.path), &target, VERBOSE, &mut out).unwrap();
    assert!(summary.problems.is_empty() && out.1.1.is_none(), "{summary:?}");
    [GROUPS, STATE, RECORDS].map(|log| {
        let dir = target.join("log-dir-0").join(log);
        (0..2).filter(|base| dir.join(segment_file_name(*base, FileKind::Log)).exists()).collect()
    })
}

#[test]
fn share_state_is_neither_behind_its_groups_nor_ahead_of_the_records() {
    let progress =
        |data: &Path| [RECORDS, STATE, GROUPS].iter().for_each(|log| append(data, log, 1));
    assert_eq!(copied_segments(GROUPS, progress), [vec![0], vec![0, 1], vec![0, 1]]);
    assert_eq!(copied_segments(STATE, progress), [vec![0], vec![0], vec![0, 1]]);
    assert_eq!(copied_segments(RECORDS, progress), [[0], [0], [0]]);
}

#[test]
fn groups_are_copied_again_if_share_state_is_deleted_meanwhile() {
    let copied = copied_segments(GROUPS, |data| {
        append(data, GROUPS, 1);
        write_segment(data, STATE, 1, tombstone(&key(), 0));
    });
    assert_eq!(copied, [vec![0, 1], vec![0, 1], vec![0]]);
}

#[test]
fn share_state_is_copied_again_if_it_is_pruned_meanwhile() {
    let copied = copied_segments(STATE, |data| {
        append(data, STATE, 1);
        fs::remove_file(data.join(STATE).join(segment_file_name(0, FileKind::Log))).unwrap();
    });
    assert_eq!(copied, [[0], [1], [0]]);
}
