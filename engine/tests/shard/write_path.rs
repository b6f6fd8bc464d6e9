//! How a shard commits the appends of many clients on disks with different limits. The time is simulated.

use std::collections::VecDeque;

use millrace_base::limits::{BUSY_DISK_WRITES, URGENT_FLUSH_BYTES};
use millrace_engine::partition::commit::SegmentWrite;
use millrace_engine::shard::event::{Job, WritePriority};
use millrace_engine::shard::{CommitStrategy, RecoveredState};
use millrace_formats::types::Uuid;
use millrace_io::memory::AlignedSlice;

use crate::shard::harness::TestShard;

const CLIENTS: u64 = 64;
const BUSY_PARTITIONS: i32 = 6;
const RECORD_BYTES: usize = 4_000;
const LARGE_BYTES: usize = 128 * 1024;
const S: u64 = 1_000_000_000;

/// A disk that writes one thing at a time. A write takes as long as its bytes do, but at least the time of its kind. Nanoseconds.
struct Disk {
    byte: u64,
    wal_write: u64,
    segment_write: u64,
}

/// A tenth of a cloud volume: 12.5 MB/s and 300 operations a second, of which a write to a segment takes two.
const VOLUME: Disk = Disk { byte: 80, wal_write: S / 300, segment_write: S / 150 };

/// Returns the next partition of a client from its previous one and a random number.
type Partitioner = fn(i32, i32) -> i32;
const ROUND_ROBIN: Partitioner = |previous, _| previous + 1;
const RANDOM: Partitioner = |_, random| random;

fn write_bytes(job: &Job) -> u64 {
    match job {
        Job::Commit(commit) => AlignedSlice::total_len(&commit.wal.slices),
        Job::Flush { writes, .. } => writes.iter().map(SegmentWrite::bytes).sum(),
        other => panic!("{other:?}"),
    }
}

/// Clients that wait for each acknowledgement.
struct Load {
    shard: TestShard,
    disk: Disk,
    partitioner: Partitioner,
    now: u64,
    acknowledged_bytes: u64,
    written_bytes: u64,
    next_partitions: Vec<i32>,
}

impl Load {
    /// Runs until the shard has chosen a strategy, and counts the bytes of the next five seconds.
    fn measure(disk: Disk, partitioner: Partitioner) -> Self {
        let shard = TestShard::new(BUSY_PARTITIONS + 1);
        let next_partitions = (0..).take(CLIENTS as usize + 1).collect();
        let mut load = Self {
            shard,
            disk,
            partitioner,
            now: 0,
            acknowledged_bytes: 0,
            written_bytes: 0,
            next_partitions,
        };
        (1..=CLIENTS).for_each(|client| load.send(client));
        for end in [12 * S, 17 * S] {
            (load.acknowledged_bytes, load.written_bytes) = (0, 0);
            while load.now < end {
                load.complete_write();
            }
        }
        load
    }

    fn send(&mut self, client: u64) {
        let next = &mut self.next_partitions[client as usize];
        self.shard.append(self.now, client, &[(*next % BUSY_PARTITIONS, RECORD_BYTES)]);
        let random =
            self.acknowledged_bytes.wrapping_pow(2).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
        *next = (self.partitioner)(*next, random as i32);
    }

    fn complete_write(&mut self) {
        self.shard.end_iteration(self.now);
        let job = &self.shard.pending_writes[0];
        let (bytes, is_segment) = (write_bytes(job), matches!(job, Job::Flush { .. }));
        let nanos_min = if is_segment { self.disk.segment_write } else { self.disk.wal_write };
        self.written_bytes += bytes;
        self.now += nanos_min.max(bytes * self.disk.byte);
        self.shard.complete_oldest_write(self.now);
        // The next commit starts before the clients have their acknowledgements.
        self.shard.end_iteration(self.now);
        for client in 1..=CLIENTS {
            if let Some(offsets) = self.shard.base_offsets(client) {
                assert!(offsets[0].is_ok(), "{offsets:?}");
                self.shard.replies.remove(&client);
                self.acknowledged_bytes += RECORD_BYTES as u64;
                self.send(client);
            }
        }
    }
}

#[test]
fn most_small_appends_are_written_once_and_use_the_bandwidth_of_a_slow_volume() {
    let Load { acknowledged_bytes, written_bytes, .. } = Load::measure(VOLUME, ROUND_ROBIN);
    assert!(acknowledged_bytes * VOLUME.byte >= 4 * S, "{acknowledged_bytes}");
    assert!(
        written_bytes * 10 <= acknowledged_bytes * 13,
        "{written_bytes} for {acknowledged_bytes}"
    );
}

#[test]
fn small_appends_use_the_log_if_writes_to_segments_take_long() {
    let disk = Disk { byte: 1, wal_write: S / 200, segment_write: S / 40 };
    let Load { acknowledged_bytes, written_bytes, .. } = Load::measure(disk, RANDOM);
    assert!(
        written_bytes * 10 >= acknowledged_bytes * 18,
        "{written_bytes} for {acknowledged_bytes}"
    );
}

#[test]
fn busy_partitions_do_not_starve_a_quiet_one() {
    let mut load = Load::measure(VOLUME, RANDOM);
    load.shard.append(load.now, 1_000, &[(BUSY_PARTITIONS, 10)]);
    // Some commits have several writes.
    (0..2 * BUSY_PARTITIONS).for_each(|_| load.complete_write());
    assert_eq!(load.shard.base_offsets(1_000), Some(vec![Ok(0)]));
}

/// The partition of each write that has not ended, or `None` for the log.
fn pending_targets(shard: &TestShard) -> Vec<Option<i32>> {
    let target = |job: &Job| match job {
        Job::Flush { partition, .. } => Some(partition.partition),
        _ => None,
    };
    shard.pending_writes.iter().map(target).collect()
}

#[test]
fn pinned_strategy_decides_how_medium_appends_are_committed() {
    for (strategy, commits) in [
        (CommitStrategy::Wal, &[&[None][..]][..]),
        (CommitStrategy::Direct, &[&[Some(0), Some(2), Some(3), Some(4), None]]),
        // In order of arrival, and whole requests. The small append shares the turn of the next one.
        (CommitStrategy::Mixed, &[&[Some(2), Some(4)], &[Some(3), None], &[Some(0)]]),
    ] {
        let mut shard = TestShard::with_commit_strategy(5, Some(strategy));
        shard.append(0, 1, &[(2, 40_000), (4, 40_000)]);
        for (call, batch) in (2..).zip([(1, 10), (3, 50_000), (0, 60_000)]) {
            shard.append(0, call, &[batch]);
        }
        for expected in commits {
            shard.end_iteration(0);
            assert_eq!(pending_targets(&shard), *expected, "{strategy:?}");
            expected.iter().for_each(|_| shard.complete_oldest_write(0));
        }
        assert_eq!(shard.base_offsets(1), Some(vec![Ok(0); 2]));
        assert!((2..5).all(|call| shard.base_offsets(call) == Some(vec![Ok(0)])));
    }
}

/// Eight producers have five requests in flight, each with compressed batches for the next six partitions. Returns the share of a volume
/// with 125 MB/s and 3,000 operations a second that their records fill, in percent.
fn share_of_cloud_volume(partitions: i32, strategy: CommitStrategy) -> u64 {
    const BATCH_BYTES: usize = 4_200;
    let mut shard = TestShard::with_commit_strategy(partitions, Some(strategy));
    let mut producers: Vec<_> = (0..8).map(|i| (i * partitions / 8, VecDeque::new())).collect();
    let (mut requests, mut stored, mut written, mut operations) = (0, 0, 0, 0);
    while requests < 1_500 {
        // The next commit starts before the producers have their responses, which arrive in order.
        shard.end_iteration(0);
        for (next, in_flight) in &mut producers {
            while in_flight.pop_front_if(|call| shard.replies.remove(call).is_some()).is_some() {}
            while in_flight.len() < 5 {
                let batches = [0, 1, 2, 3, 4, 5].map(|i| ((*next + i) % partitions, BATCH_BYTES));
                (*next, requests) = (*next + 6, requests + 1);
                shard.append(0, requests, &batches);
                in_flight.push_back(requests);
            }
        }
        while let Some(job) = shard.pending_writes.first() {
            let bytes = write_bytes(job);
            let is_segment = matches!(job, Job::Flush { .. });
            written += bytes;
            operations += 1 + u64::from(is_segment);
            stored += if is_segment { bytes.saturating_sub(4_096) } else { 0 };
            shard.complete_oldest_write(0);
        }
    }
    100 * stored / written.max(operations * 125_000_000 / 3_000)
}

#[test]
fn mixed_strategy_fills_most_of_a_cloud_volume_with_compressed_batches() {
    let [wal, direct, mixed] = CommitStrategy::ALL.map(|it| share_of_cloud_volume(24, it));
    assert!(wal <= 50 && direct <= 60 && mixed >= 65, "{wal} {direct} {mixed}");
}

#[test]
fn background_flush_that_falls_behind_is_followed_by_an_urgent_one() {
    let mut shard = TestShard::new(1);
    for number in 1..=2 * URGENT_FLUSH_BYTES.get() / 10_000 {
        shard.append(0, number, &[(0, 10_000)]);
        shard.end_iteration(0);
        shard.pending_writes.sort_by_key(|write| matches!(write, Job::Flush { .. }));
        shard.complete_oldest_write(0);
    }
    for expected in [WritePriority::Background, WritePriority::Urgent] {
        assert!(
            matches!(shard.pending_writes[..], [Job::Flush { priority, .. }] if priority == expected)
        );
        shard.complete_oldest_write(0);
    }
}

#[test]
fn large_appends_wait_for_a_busy_disk_and_then_start_together() {
    let mut shard = TestShard::new(10);
    for index in 0..9 {
        shard.append(0, 1 + index as u64, &[(index, LARGE_BYTES)]);
        shard.end_iteration(0);
    }
    assert_eq!(shard.pending_writes.len(), BUSY_DISK_WRITES);
    shard.append(0, 100, &[(9, 10)]);
    shard.end_iteration(0);
    assert!(matches!(shard.pending_writes.pop(), Some(Job::Commit(_))), "small ones do not wait");
    shard.complete_oldest_write(0);
    shard.end_iteration(0);
    assert_eq!(shard.pending_writes.len(), 8);
}

#[test]
fn large_appends_are_flushed_in_large_parts_unless_small_ones_are_expected() {
    let mut shard = TestShard::new(2);
    shard.append(0, 1, &[(0, 10)]);
    shard.commit_all(0);
    for (at, expected) in [(S / 100, WritePriority::Urgent), (S, WritePriority::Bulk)] {
        shard.append(at, at, &[(1, LARGE_BYTES)]);
        shard.end_iteration(at);
        assert!(
            matches!(shard.pending_writes[..], [Job::Flush { priority, .. }] if priority == expected)
        );
        shard.commit_all(at);
    }
}

#[test]
fn small_appends_wait_for_a_full_log_only_if_it_has_its_own_volume() {
    for (wal_id, direct_writes) in [(None, 1), (Some(Uuid(5)), 0)] {
        let recovered = RecoveredState { wal_id, ..RecoveredState::default() };
        let mut shard = TestShard::after_restart(2, recovered);
        (0..2).for_each(|index| shard.open(0, index));
        // The write to the segment of partition 0 never ends, so that it fills the log.
        for number in 1.. {
            shard.append(0, number, &[(0, 60_000)]);
            shard.end_iteration(0);
            let is_commit = |job: &Job| matches!(job, Job::Commit(_));
            let Some(commit) = shard.pending_writes.iter().position(is_commit) else { break };
            shard.pending_writes.swap(0, commit);
            shard.complete_oldest_write(0);
        }
        shard.append(0, 0, &[(1, RECORD_BYTES)]);
        shard.end_iteration(0);
        assert_eq!(shard.pending_writes.len(), 1 + direct_writes);
        shard.commit_all(0);
        assert_eq!(shard.base_offsets(0), Some(vec![Ok(0)]));
    }
}
