//! Decides when a disk hangs, so that other brokers should take over its partitions.
//!
//! A disk stalls while writes wait for it and none of them progresses. Moving partitions helps only if the disks of other brokers do better,
//! so brokers compare their stalls through their heartbeats. Time counts only while this thread runs: a paused process blames no disk.

use millrace_formats::types::Nanos;
use millrace_io::write_progress::{WriteKind, WriteProgress};

/// A disk that stalls for this long is slow. All times are in milliseconds.
const SLOW_MS: u64 = 1_000;
/// A disk that stalls for this long hangs, if those of the other brokers are known not to be slow.
const HANGING_MS: u64 = 4_000;
/// The same if the controllers do not compare stalls, as Kafka's. Storage that is slow for all brokers must not reach it.
const UNCOMPARED_HANGING_MS: u64 = 30_000;
/// How much longer a write may stall that no append waits for. Idle brokers write every 5 s, so they notice a common stall meanwhile.
const BACKGROUND_GRACE_MS: u64 = 6_000;
/// For how long a disk must not hang until its replicas return.
const RECOVERY_MS: u64 = 5_000;
/// For how long a completed write shows that a disk works. A write from before a common stall must not count when that lasts [`HANGING_MS`].
const EVIDENCE_MS: u64 = 2_500;
/// For how long a stall is reported after its end, because the stalls of slow disks do not coincide.
const REMEMBERED_MS: u64 = 10_000;
/// The longest time between two observations that counts.
const GAP_MS_MAX: u64 = 250;

const KINDS: [WriteKind; 3] = [WriteKind::Wal, WriteKind::Segment, WriteKind::Background];

/// The writes of one kind on one shard.
#[derive(Debug, Clone, Copy, Default)]
struct Writes {
    steps: u64,
    stall_ms: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct LogDir {
    /// When any write has last progressed.
    progressed_at: Option<u64>,
    /// The longest current stall of writes that appends wait for, and of the others.
    append_stall_ms: u64,
    background_stall_ms: u64,
    /// The longest recent stall, and when it was observed.
    longest: (u64, u64),
    /// While its replicas are withdrawn, when it was last seen hanging.
    hung_at: Option<u64>,
}

impl LogDir {
    fn stall_ms(&self) -> u64 {
        self.append_stall_ms.max(self.background_stall_ms)
    }
}

/// The stalls of a broker's log directories.
#[derive(Debug, Default)]
pub struct HangingDisks {
    observed_at: Nanos,
    /// The time that has counted so far.
    clock_ms: u64,
    shards: Vec<[Writes; 3]>,
    log_dirs: Vec<LogDir>,
}

impl HangingDisks {
    /// Looks at the writes of all shards, each with the index of its log directory.
    pub fn observe<'a>(
        &mut self,
        now: Nanos,
        shards: impl Iterator<Item = (usize, &'a WriteProgress)>,
    ) {
        let gap_ms = now.ms_since(std::mem::replace(&mut self.observed_at, now)).min(GAP_MS_MAX);
        self.clock_ms += gap_ms;
        for dir in &mut self.log_dirs {
            (dir.append_stall_ms, dir.background_stall_ms) = (0, 0);
        }
        for (shard, (index, progress)) in shards.enumerate() {
            let dir = entry(&mut self.log_dirs, index);
            for (kind, writes) in KINDS.into_iter().zip(entry(&mut self.shards, shard)) {
                let (is_running, steps) = progress.get(kind);
                let has_progressed = std::mem::replace(&mut writes.steps, steps) != steps;
                let is_stalled = is_running && !has_progressed;
                writes.stall_ms = if is_stalled { writes.stall_ms + gap_ms } else { 0 };
                dir.progressed_at = has_progressed.then_some(self.clock_ms).or(dir.progressed_at);
                let longest = match kind {
                    WriteKind::Wal | WriteKind::Segment => &mut dir.append_stall_ms,
                    WriteKind::Background => &mut dir.background_stall_ms,
                };
                *longest = writes.stall_ms.max(*longest);
            }
        }
        for dir in &mut self.log_dirs {
            // Background writes give way to others, and may wait for the journal of a busy file system.
            let quiet_ms = self.clock_ms - dir.progressed_at.unwrap_or(0);
            dir.background_stall_ms = dir.background_stall_ms.min(quiet_ms);
            let (longest_ms, at) = dir.longest;
            if dir.stall_ms() >= longest_ms || self.clock_ms - at > REMEMBERED_MS {
                dir.longest = (dir.stall_ms(), self.clock_ms);
            }
        }
    }

    /// Whether a disk is slow or hangs, so that the broker needs frequent news of the others.
    pub fn is_slow(&self) -> bool {
        self.log_dirs.iter().any(|dir| dir.longest.0 >= SLOW_MS)
    }

    /// The longest recent stall of the disks whose replicas are not withdrawn. `None` if nothing recent is known about them.
    pub fn reported_stall_ms(&self) -> Option<u64> {
        let is_known = |dir: &&LogDir| {
            dir.longest.0 >= SLOW_MS
                || dir.progressed_at.is_some_and(|at| self.clock_ms - at <= EVIDENCE_MS)
        };
        let in_use = self.log_dirs.iter().filter(|dir| dir.hung_at.is_none());
        in_use.filter(is_known).map(|dir| dir.longest.0).max()
    }

    /// Returns the log directories that have begun to hang (`true`), or work again. `others_ms` is what the other brokers report, and
    /// `is_uncompared` whether the active controller never passes that on.
    pub fn judge(&mut self, others_ms: Option<u64>, is_uncompared: bool) -> Vec<(usize, bool)> {
        // If all disks stall, the limit grows faster than the stall. Without news of the others, it is 8 s.
        let limit_ms = match others_ms.unwrap_or(SLOW_MS) {
            _ if is_uncompared => UNCOMPARED_HANGING_MS,
            ..SLOW_MS => HANGING_MS,
            others_ms => others_ms.saturating_mul(4).saturating_add(HANGING_MS),
        };
        let mut changes = Vec::new();
        for (index, dir) in self.log_dirs.iter_mut().enumerate() {
            let background_ms = dir.background_stall_ms.saturating_sub(BACKGROUND_GRACE_MS);
            let was_withdrawn = dir.hung_at.is_some();
            let hangs = match was_withdrawn {
                true => dir.stall_ms() >= HANGING_MS,
                false => dir.append_stall_ms.max(background_ms) >= limit_ms,
            };
            let recent = dir.hung_at.filter(|at| self.clock_ms - at < RECOVERY_MS);
            dir.hung_at = hangs.then_some(self.clock_ms).or(recent);
            if dir.hung_at.is_some() != was_withdrawn {
                changes.push((index, !was_withdrawn));
            }
        }
        changes
    }
}

fn entry<T: Default>(all: &mut Vec<T>, index: usize) -> &mut T {
    if all.len() <= index {
        all.resize_with(index + 1, T::default);
    }
    &mut all[index]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two log directories with two shards each.
    type Shards = [WriteProgress; 4];

    fn observe(disks: &mut HangingDisks, shards: &Shards, after_ms: u64) {
        let shards = shards.iter().enumerate().map(|(shard, writes)| (shard % 2, writes));
        disks.observe(disks.observed_at.plus_ms(after_ms), shards);
    }

    /// The second of the first change within a minute, and that change. `others` gets the time that has passed.
    fn next_change(
        disks: &mut HangingDisks,
        shards: &Shards,
        others: impl Fn(u64) -> Option<u64>,
    ) -> Option<(u64, (usize, bool))> {
        (100..60_000).step_by(100).find_map(|ms| {
            observe(disks, shards, 100);
            Some((ms / 1_000, disks.judge(others(ms), false).pop()?))
        })
    }

    #[test]
    fn a_disk_is_withdrawn_while_it_hangs() {
        for (kind, others_ms, seconds) in [
            (WriteKind::Wal, Some(0), 4),
            (WriteKind::Segment, Some(900), 4),
            (WriteKind::Wal, None, 8),
            (WriteKind::Background, Some(0), 10),
        ] {
            let (disks, shards) = (&mut HangingDisks::default(), &Shards::default());
            let write = shards[3].begin(kind);
            assert_eq!(next_change(disks, shards, |_| others_ms), Some((seconds, (1, true))));
            assert_eq!(next_change(disks, shards, Some), None);
            assert_eq!(disks.reported_stall_ms(), None, "it must not keep others from leaving");
            drop(write);
            assert_eq!(next_change(disks, shards, |_| None), Some((5, (1, false))));
        }
    }

    #[test]
    fn a_disk_gets_half_a_minute_if_the_controllers_do_not_compare() {
        let (mut disks, shards) = (HangingDisks::default(), Shards::default());
        let _write = shards[0].begin(WriteKind::Wal);
        let change = (100..60_000).step_by(100).find_map(|ms| {
            observe(&mut disks, &shards, 100);
            Some((ms / 1_000, disks.judge(None, true).pop()?))
        });
        assert_eq!(change, Some((30, (0, true))));
    }

    #[test]
    fn a_stall_of_all_brokers_withdraws_nothing() {
        // Idle brokers notice it up to 5 s later, and their reports take time.
        for delay_ms in [1_500, 6_500] {
            let (disks, shards) = (&mut HangingDisks::default(), &Shards::default());
            let _write = shards[0].begin(WriteKind::Wal);
            let others = |ms: u64| ms.checked_sub(delay_ms).filter(|ms| *ms >= SLOW_MS);
            assert_eq!(next_change(disks, shards, others), None);
            assert_eq!(disks.reported_stall_ms(), Some(59_900));
        }
    }

    #[test]
    fn progress_on_the_same_disk_excuses_only_background_writes() {
        for (kind, expected) in
            [(WriteKind::Background, None), (WriteKind::Wal, Some((4, (0, true))))]
        {
            let (disks, shards) = (&mut HangingDisks::default(), &Shards::default());
            let (_stuck, busy) = (shards[0].begin(kind), shards[2].begin(WriteKind::Segment));
            let others = |_| {
                busy.step();
                Some(0)
            };
            assert_eq!(next_change(disks, shards, others), expected);
        }
    }

    #[test]
    fn a_pause_of_the_process_is_no_stall_and_old_writes_are_no_evidence() {
        let (disks, shards) = (&mut HangingDisks::default(), &Shards::default());
        let write = shards[0].begin(WriteKind::Wal);
        observe(disks, shards, 60_000);
        assert!(disks.judge(Some(0), false).is_empty() && !disks.is_slow());
        drop(write);
        observe(disks, shards, 100);
        assert_eq!(disks.reported_stall_ms(), Some(GAP_MS_MAX));
        (0..30).for_each(|_| observe(disks, shards, 100));
        assert_eq!(disks.reported_stall_ms(), None);
    }
}
