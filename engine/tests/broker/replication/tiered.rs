//! Logs with a remote part. The tests play the uploader, so there is no store.

use millrace_engine::log::file_names::{FileKind, LogFileName};
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_engine::log::transaction_index::AbortedTransaction;
use millrace_engine::partition::{epochs, producer_snapshot};
use millrace_engine::shard::call::{DeleteRecords, DeleteRecordsItem, TruncateLog};
use millrace_engine::shard::tiering::*;
use millrace_formats::record::builder::single_record;
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};

use super::*;
use crate::broker::disk::write_file;
use crate::broker::harness::read_partition;

type Settings = [(&'static str, &'static str)];

const ENABLE: (&str, &str) = ("remote.storage.enable", "true");
const TIERED: &Settings = &[ENABLE, ("local.retention.bytes", "1")];
const FOLLOWS: Leadership = Leadership { leader: 2, epoch: 5 };
const LEADS: Leadership = Leadership { leader: 1, epoch: 6 };
const ABORTED: AbortedTransaction =
    AbortedTransaction { producer_id: 7, first_offset: 3, last_offset: 8, last_stable_offset: 9 };

fn configured(leadership: Leadership, settings: &Settings) -> Arc<MetadataImage> {
    let mut builder = ImageBuilder::new(&image(leadership));
    for &(name, value) in settings {
        let config = record::Config {
            resource_type: 2,
            resource_name: "orders".into(),
            name: name.into(),
            value: Some(value.into()),
        };
        builder.apply(config.into()).unwrap();
    }
    builder.finish(Provenance { offset: 100, epoch: 1, timestamp_ms: 0 }).image
}

/// The batch at an offset. Segments begin at 0, 2, 4, 6, 9 and 11, and epochs at 0, 4 and 8.
fn history(offset: Offset) -> Bytes {
    let mut options = BatchOptions::default();
    if offset == ABORTED.first_offset {
        (options.producer_id, options.producer_epoch, options.base_sequence) = (7, 0, 0);
        options.transactional = true;
    }
    let abort = EndTransactionMarker { commit: false, coordinator_epoch: 0 };
    let batch = match offset == ABORTED.last_offset {
        true => end_transaction_batch(7, 0, 1_000, abort),
        false => single_record(options, 1_000, None, Some(&[1; 9_000])),
    };
    let mut batch = batch.unwrap().to_vec();
    stamp_leader(batch.first_chunk_mut().unwrap(), offset, offset as i32 / 4);
    batch.into()
}

fn path(name: &str) -> std::path::PathBuf {
    Path::new(DIR).join("orders-0").join(name)
}

impl Node {
    /// A follower with the history before `end`.
    fn with_history(seed: u64, settings: &Settings, end: Offset) -> Self {
        let node = Self::start_with(1, Sim::new(seed), configured(FOLLOWS, settings));
        node.copy(0..end);
        node
    }

    fn copy(&self, offsets: impl IntoIterator<Item = Offset>) {
        for at in offsets {
            let (offset, records) = (self.position().offset, history(at));
            let fetched =
                Fetched::Records { offset, records, high_watermark: at + 1, log_start_offset: 0 };
            self.replicate(5, fetched).unwrap();
        }
        self.wait(60_000);
    }

    fn wait(&self, ms: u64) {
        let env = self.sim.env(0);
        self.sim.run(async move { env.sleep_until(env.now().plus_ms(ms)).await }).unwrap();
    }

    fn log(&self) -> TieredLog {
        *self.call(DescribeLog(PARTITION)).unwrap()
    }

    /// The log start and the local start.
    fn starts(&self) -> (Offset, Offset) {
        let log = self.log();
        (log.offsets.log_start(), log.local_start)
    }

    fn confirm(&self, remote: std::ops::Range<Offset>) {
        let (log, uploaded_end) = (self.log().version, remote.end);
        self.call(ConfirmUploaded { log, uploaded_end, remote_start: remote.min() }).unwrap();
        self.wait(5_000);
    }

    fn export(&self, index: usize) -> Result<SegmentExport, TieredLogError> {
        let log = self.log();
        self.call(ExportSegment { log: log.version, segment: log.sealed[index] })
    }

    fn aborted(&self) -> Vec<AbortedTransaction> {
        self.call(FindAborted { log: self.log().version, offsets: 2..4 }).unwrap().aborted
    }

    /// Returns whether three rounds suffice.
    fn restore_producers(&self, offset: Offset, snapshot: &[u8]) -> bool {
        let (log, producers) = (self.log().version, producer_snapshot::decode(snapshot).unwrap());
        (0..3).any(|_| {
            let is_done = self.call(RestoreProducers { log, offset, producers: producers.clone() });
            self.call(ListTieredLogs::default());
            self.wait(5_000);
            is_done.unwrap()
        })
    }

    fn restart(self, leadership: Leadership, settings: &Settings) -> Self {
        self.sim.power_cut();
        Self::start_with(self.id, self.sim, configured(leadership, settings))
    }

    fn remove(&self, name: &str) {
        let (env, file) = (self.sim.env(0), path(name));
        let remove = async move {
            env.remove_file(&file).await.unwrap();
            env.sync_dir(file.parent().unwrap()).await.unwrap();
        };
        self.sim.run(remove).unwrap();
    }

    /// Makes a call, and lets so many disk operations happen. Returns false if it needs fewer.
    fn interrupt<C: TypedCall<Call>>(&self, call: C, operations: u64) -> bool {
        let (end, deadline) = (self.sim.disk_ops() + operations, self.sim.now().plus_ms(2_000));
        drop(self.client.call(0, call));
        while self.sim.disk_ops() < end && self.sim.now() < deadline && self.sim.run_steps(1) > 0 {}
        self.sim.now() < deadline && self.sim.disk_ops() >= end
    }
}

/// A follower whose offsets before 6 are only remote.
fn tiered() -> Node {
    let node = Node::with_history(1, TIERED, 12);
    node.confirm(0..7);
    assert_eq!(node.starts(), (0, 6));
    node
}

fn rebuild_at_6() -> Box<Rebuild> {
    let export = Node::with_history(1, TIERED, 12).export(2).unwrap();
    let SegmentExport { epochs, producer_snapshot, .. } = export;
    Box::new(Rebuild { log_start: 1, offset: 6, epochs, producer_snapshot })
}

#[test]
fn no_retention_deletes_records_that_are_not_uploaded() {
    let node = Node::with_history(1, &[ENABLE, ("retention.ms", "1")], 12);
    node.wait(700_000);
    assert_eq!(node.starts(), (0, 0));
    node.confirm(0..11);
    node.wait(700_000);
    assert_eq!((node.starts(), node.log().sealed.len()), ((0, 11), 1), "the rest was rolled");
    node.confirm(0..12);
    let node = node.restart(LEADS, TIERED);
    assert_eq!((node.starts(), node.log().has_transactions), ((0, 12), true));
}

#[test]
fn readers_below_the_local_start_are_referred_to_the_remote_tier() {
    let node = tiered();
    for (offset, local_start) in [(0, Some(6)), (5, Some(6)), (6, None)] {
        let client = node.client.clone();
        let read = async move { read_partition(&client, PARTITION, offset).await };
        let part = node.sim.run(read).unwrap().unwrap();
        assert_eq!(part.remote.map(|remote| remote.local_start), local_start);
        assert_eq!(part.records.is_empty(), local_start.is_some());
    }
}

// KAFKA-15351
#[test]
fn a_power_cut_during_local_deletion_keeps_the_remote_part() {
    for operations in 0.. {
        let node = Node::with_history(operations, TIERED, 12);
        let before = node.log();
        let call = ConfirmUploaded { log: before.version, uploaded_end: 6, remote_start: Some(0) };
        let is_interrupted = node.interrupt(call, operations);
        let node = node.restart(FOLLOWS, TIERED);
        assert_eq!((node.starts().0, node.log().epochs), (0, before.epochs));
        // A segment may outlast its snapshot, because their renames are flushed together.
        if let TieredLog { lacks_remote_producers: true, local_start: offset, .. } = node.log() {
            let uploaded =
                Node::with_history(1, TIERED, 12).export(offset as usize / 2 - 1).unwrap();
            assert!(node.restore_producers(offset, &uploaded.producer_snapshot));
        }
        assert_eq!(node.aborted(), [ABORTED]);
        if !is_interrupted {
            return assert_eq!(node.starts(), (0, 6));
        }
    }
}

// KAFKA-16146
#[test]
fn a_raised_log_start_is_durable() {
    let node = tiered();
    let raise = |node: &Node| node.call(RaiseLogStart { log: node.log().version, offset: 2 });
    assert_eq!(raise(&node), Err(TieredLogError::Changed), "it is a follower");
    node.replicate(5, records(12, Bytes::new(), 1)).unwrap();
    node.wait(1_000);
    let node = node.restart(LEADS, TIERED);
    assert_eq!((node.starts(), raise(&node)), ((1, 6), Ok(2)));
    let mut node = node.restart(LEADS, TIERED);
    assert_eq!(node.starts(), (2, 6));
    for (before_offset, starts, segments) in [(5, (5, 6), 2), (10, (10, 10), 1)] {
        let item = DeleteRecordsItem { partition: PARTITION, before_offset, timeout_ms: 1_000 };
        assert_eq!(node.call(DeleteRecords(vec![item])), [Ok(before_offset)]);
        node.wait(1_000);
        node = node.restart(LEADS, TIERED);
        assert_eq!((node.starts(), node.log().sealed.len()), (starts, segments));
    }
}

#[test]
fn missing_snapshots_and_indexes_are_rebuilt_for_an_export() {
    let exports = |node: &Node| [3, 0, 1, 2].map(|index| node.export(index).unwrap());
    let expected = exports(&Node::with_history(1, TIERED, 12));
    assert_eq!(expected[0].transaction_index, AbortedTransaction::encode_index(&[ABORTED]));
    let mut node = Node::with_history(1, &[], 12).restart(FOLLOWS, &[]);
    node.replicate(5, records(12, Bytes::new(), 0)).unwrap();
    for offset in [2, 4, 6, 9] {
        for kind in [FileKind::ProducerSnapshot, FileKind::TimeIndex] {
            node.remove(&LogFileName::live(offset, kind).to_string());
        }
    }
    node.apply_image(configured(FOLLOWS, TIERED));
    assert_eq!(exports(&node), expected);
}

#[test]
fn only_stable_segments_of_an_unchanged_log_are_exported() {
    let node = Node::with_history(1, TIERED, 7);
    assert_eq!(node.export(1), Err(TieredLogError::Changed), "a transaction is open");
    let TieredLog { version: log, sealed, .. } = node.log();
    let read =
        |position| node.call(ReadSegment { log, segment: sealed[0], position, bytes_max: 5_000 });
    let pieces = (0..5).map(|piece| read(piece * 5_000).unwrap());
    assert!(pieces.collect::<Vec<_>>().concat() == [history(0), history(1)].concat());
    node.call(TruncateLog { partition: PARTITION, end_offset: 5 }).unwrap();
    assert_eq!(read(0), Err(TieredLogError::Changed));
}

#[test]
fn an_idle_segment_is_rolled_for_its_upload() {
    let node = Node::with_history(1, &[ENABLE], 1);
    for sealed in [0, 1, 1] {
        assert_eq!(node.call(ListTieredLogs::default()).len(), 1);
        node.wait(node.log().config.upload_roll_ms().unwrap().unsigned_abs());
        assert_eq!(node.log().sealed.len(), sealed);
    }
}

#[test]
fn turning_tiering_off_drops_the_remote_part_and_its_confirmations() {
    let mut node = tiered();
    let late = ConfirmUploaded { log: node.log().version, uploaded_end: 11, remote_start: Some(0) };
    node.apply_image(configured(FOLLOWS, &[]));
    node.apply_image(configured(FOLLOWS, TIERED));
    assert_eq!(node.call(late), Err(TieredLogError::Changed));
    node.wait(700_000);
    assert_eq!(node.restart(FOLLOWS, TIERED).starts(), (6, 6));
    assert_eq!(tiered().restart(FOLLOWS, &[]).starts(), (6, 6));
}

#[test]
fn without_copying_local_segments_expire_after_the_remote_ones() {
    let settings = [ENABLE, ("remote.log.copy.disable", "true"), ("retention.bytes", "1")];
    let node = tiered().restart(LEADS, &settings);
    node.wait(700_000);
    assert_eq!(node.starts(), (0, 6));
    node.call(RaiseLogStart { log: node.log().version, offset: 6 }).unwrap();
    node.wait(700_000);
    assert_eq!((node.starts(), node.log().sealed.len()), ((11, 11), 0));
}

#[test]
fn truncation_keeps_the_log_start_and_the_open_transactions() {
    for (end_offset, end) in [(7, 7), (6, 6), (5, 0)] {
        let node = tiered();
        assert_eq!(node.call(TruncateLog { partition: PARTITION, end_offset }), Ok(end));
        node.copy(end..12);
        assert_eq!(node.aborted(), [ABORTED]);
        assert_eq!(node.restart(FOLLOWS, TIERED).starts(), (0, end.min(6)));
    }
}

#[test]
fn a_rebuild_survives_a_power_cut_at_every_disk_operation() {
    let (rebuild, mut ends) = (rebuild_at_6(), std::collections::BTreeSet::new());
    for seed in 0.. {
        let node = Node::with_history(seed, TIERED, 3);
        let is_interrupted =
            node.interrupt(replicate(5, Fetched::Tiered(rebuild.clone())), seed / 3);
        let node = node.restart(FOLLOWS, TIERED);
        ends.insert((node.starts(), node.position().offset));
        let position = node.replicate(5, Fetched::Tiered(rebuild.clone())).unwrap();
        assert_eq!((position.offset, position.last_epoch, node.starts()), (6, 1, (1, 6)));
        assert_eq!((node.log().offsets.last_stable(), node.log().epochs.epoch_of(1)), (3, Some(0)));
        node.copy(6..9);
        assert_eq!(node.aborted(), [ABORTED]);
        if !is_interrupted {
            break;
        }
    }
    assert_eq!(Vec::from_iter(ends), [((0, 0), 3), ((1, 1), 1), ((1, 6), 6)]);
}

#[test]
fn a_rebuild_checks_its_input_and_continues_across_a_gap() {
    let (node, rebuild) = (Node::with_history(1, TIERED, 3), rebuild_at_6());
    let invalid = Rebuild { producer_snapshot: Bytes::new(), ..*rebuild.clone() };
    assert!(node.replicate(5, Fetched::Tiered(Box::new(invalid))).is_err());
    assert_eq!(node.position().offset, 3);
    node.replicate(5, Fetched::Tiered(rebuild)).unwrap();
    node.copy([8, 11]);
    assert_eq!((node.starts(), node.aborted()), ((1, 6), vec![ABORTED]));
}

#[test]
fn a_start_that_was_not_stored_is_bounded_by_the_remote_segments() {
    let node = tiered();
    let text = PartitionMetadata::new(PARTITION.topic_id, 0).to_text();
    write_file(&node.sim, path(PARTITION_METADATA), text);
    let node = node.restart(LEADS, TIERED);
    assert_eq!((node.starts(), node.log().settled_start), ((0, 6), 0));
    node.confirm(2..6);
    let node = node.restart(LEADS, TIERED);
    node.confirm(0..0);
    assert_eq!(node.starts(), (2, 6), "a stored start outlives the list of remote segments");

    let node = Node::with_history(1, &[("retention.bytes", "1")], 12);
    node.wait(700_000);
    let node = node.restart(LEADS, TIERED);
    node.confirm(0..0);
    assert_eq!(node.starts(), (11, 11));
}

#[test]
fn lost_or_wrong_epochs_do_not_raise_the_log_start() {
    for (text, epoch) in [("garbage", None), ("0\n3\n0 0\n1 4\n3 8\n", Some(0))] {
        let node = tiered();
        write_file(&node.sim, path(epochs::FILE_NAME), text);
        let node = node.restart(LEADS, TIERED).restart(LEADS, TIERED);
        node.confirm(0..6);
        let epochs = node.log().epochs;
        assert_eq!(
            (node.starts(), epochs.epoch_of(0), epochs.epoch_of(9)),
            ((0, 6), epoch, Some(2))
        );
    }
}

#[test]
fn uploads_free_a_full_disk_as_far_as_the_stored_epochs_reach() {
    for (text, local_start) in [("0\n3\n0 0\n1 4\n2 8\n", 6), ("0\n1\n0 0\n", 4)] {
        let mut node = Node::with_history(1, &[], 12);
        write_file(&node.sim, path(epochs::FILE_NAME), text);
        node.sim.set_disk_capacity(Some(0));
        node.apply_image(configured(FOLLOWS, TIERED));
        node.export(2).unwrap();
        node.confirm(0..6);
        assert_eq!(node.starts(), (0, local_start));
        node.sim.set_disk_capacity(None);
        let node = node.restart(FOLLOWS, TIERED);
        assert_eq!((node.starts().0, node.log().epochs.epoch_of(4)), (0, Some(1)));
    }
}

#[test]
fn a_segment_that_precedes_a_lost_one_is_not_exported() {
    let node = Node::with_history(1, TIERED, 12).restart(FOLLOWS, TIERED);
    node.wait(700_000);
    node.remove(&LogFileName::live(4, FileKind::Log).to_string());
    let node = node.restart(LEADS, TIERED).restart(LEADS, TIERED);
    assert_eq!(node.log().sealed[1].next_offset, 6, "it stands for the lost offsets");
    assert!(node.export(0).is_ok());
    assert!(matches!(node.export(1), Err(TieredLogError::Storage(it)) if it.is_corruption));
}

#[test]
fn records_are_never_measured_larger_than_they_are() {
    let node = Node::with_history(1, TIERED, 12);
    let measure = |offsets| node.call(MeasureRecords { log: node.log().version, offsets }).unwrap();
    let size = |offsets: std::ops::Range<Offset>| offsets.map(|at| history(at).len() as u64).sum();
    for offsets in (0..12).flat_map(|start| (start..=12).map(move |end| start..end)) {
        assert!(measure(offsets.clone()) <= size(offsets.clone()), "{offsets:?}");
    }
    assert_eq!(measure(2..12), size(2..12));
    assert!(measure(1..8) >= size(2..6));
}

#[test]
fn lost_snapshots_hide_no_aborted_transaction_of_the_remote_part() {
    let remote = rebuild_at_6().producer_snapshot;
    // The marker is in a sealed segment, in the active one, or has yet to arrive.
    for end in [12, 9, 8] {
        let node = Node::with_history(1, TIERED, 0);
        node.replicate(5, Fetched::Tiered(rebuild_at_6())).unwrap();
        node.copy(6..end);
        for offset in [6, 9, 11].into_iter().filter(|offset| *offset < end) {
            node.remove(&LogFileName::live(offset, FileKind::ProducerSnapshot).to_string());
        }
        let node = node.restart(FOLLOWS, TIERED);
        let log = node.log().version;
        assert_eq!(node.call(FindAborted { log, offsets: 2..4 }), Err(TieredLogError::Changed));
        node.confirm(1..end);
        assert_eq!(node.starts(), (1, 6));
        if end == 8 {
            assert!(!node.restore_producers(6, &remote));
            node.copy(8..9);
        }
        assert!(node.restore_producers(6, &remote), "{end}");
        assert_eq!(node.aborted(), [ABORTED]);
        assert_eq!(node.restart(FOLLOWS, TIERED).aborted(), [ABORTED]);
    }
}
