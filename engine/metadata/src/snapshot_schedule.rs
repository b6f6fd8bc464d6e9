//! When a snapshot of the metadata is written, and how long old ones are kept, by the rules of Kafka.

use millrace_formats::record::control::ControlRecord;
use millrace_formats::types::{Nanos, Offset, TimestampMs};

use super::loader::LoadedMetadata;
use super::snapshot::SnapshotId;

/// The newest snapshots, which are always kept. Kafka keeps only one. With two, a corrupt snapshot can be replaced by the one
/// before it and the log after that.
const SNAPSHOTS_MIN: usize = 2;

/// Settings for snapshots of the metadata log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotSettings {
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub record_bytes_max: u64,
    /// `metadata.log.max.snapshot.interval.ms`; 0 for any time.
    pub interval_ms: u64,
    /// `metadata.max.retention.bytes`; negative for any size.
    pub retention_bytes: i64,
    /// `metadata.max.retention.ms`; negative for any time.
    pub retention_ms: i64,
}

impl Default for SnapshotSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            record_bytes_max: 20 << 20,
            interval_ms: 3_600_000,
            retention_bytes: 100 << 20,
            retention_ms: 604_800_000,
        }
    }
}

/// A snapshot on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotFile {
    /// Its id.
    pub id: SnapshotId,
    /// Its size in bytes.
    pub bytes: u64,
    /// When it was written.
    pub written_ms: TimestampMs,
}

impl SnapshotSettings {
    /// The number of snapshots to delete, oldest first. `log_bytes` is the size of the log if it starts at an offset: segments before
    /// the oldest snapshot are not needed.
    #[must_use]
    pub fn count_expired(
        &self,
        snapshots: &[SnapshotFile],
        log_bytes: impl Fn(Offset) -> u64,
        now_ms: TimestampMs,
    ) -> usize {
        let deletable = snapshots.len().saturating_sub(SNAPSHOTS_MIN);
        let mut snapshot_bytes: u64 = snapshots.iter().map(|snapshot| snapshot.bytes).sum();
        let is_expired = |oldest: &&SnapshotFile| {
            let total = snapshot_bytes + log_bytes(oldest.id.end_offset);
            snapshot_bytes -= oldest.bytes;
            u64::try_from(self.retention_bytes).is_ok_and(|max| total > max)
                || (self.retention_ms >= 0
                    && now_ms.saturating_sub(oldest.written_ms) > self.retention_ms)
        };
        snapshots.iter().take(deletable).take_while(is_expired).count()
    }
}

/// Decides when the next snapshot is due.
#[derive(Debug)]
pub struct SnapshotSchedule {
    settings: SnapshotSettings,
    /// Size of the records that no snapshot had when the broker started.
    loaded_bytes: u64,
    /// The size of all appended records at the last snapshot.
    appended_bytes: u64,
    /// The time of the last snapshot, or of the first change after the start.
    last: Option<Nanos>,
    is_running: bool,
    /// The control records that describe the quorum.
    quorum: Vec<ControlRecord>,
}

impl SnapshotSchedule {
    /// Starts after a log has been loaded.
    #[must_use]
    pub fn new(settings: SnapshotSettings, loaded: &LoadedMetadata) -> Self {
        Self {
            settings,
            loaded_bytes: loaded.bytes,
            appended_bytes: 0,
            last: None,
            is_running: false,
            quorum: loaded.quorum_records(),
        }
    }

    /// Starts with metadata that no snapshot has to repeat.
    #[must_use]
    pub const fn of_observer(settings: SnapshotSettings) -> Self {
        Self {
            settings,
            loaded_bytes: 0,
            appended_bytes: 0,
            last: None,
            is_running: false,
            quorum: Vec::new(),
        }
    }

    /// The control records that describe the quorum, which are part of each snapshot.
    #[must_use]
    pub fn quorum(&self) -> &[ControlRecord] {
        &self.quorum
    }

    /// The settings.
    #[must_use]
    pub const fn settings(&self) -> &SnapshotSettings {
        &self.settings
    }

    /// Notes that the metadata have changed. `appended_bytes` is the size of all records since the start. Returns whether to write a
    /// snapshot now.
    #[must_use]
    pub fn on_change(&mut self, now: Nanos, appended_bytes: u64) -> bool {
        let SnapshotSettings { record_bytes_max, interval_ms, .. } = self.settings;
        let last = *self.last.get_or_insert(now);
        let bytes = self.loaded_bytes + appended_bytes.saturating_sub(self.appended_bytes);
        let is_due =
            bytes >= record_bytes_max || (interval_ms > 0 && now.ms_since(last) >= interval_ms);
        if !is_due || self.is_running {
            return false;
        }
        (self.loaded_bytes, self.appended_bytes) = (0, appended_bytes);
        (self.last, self.is_running) = (Some(now), true);
        true
    }

    /// Makes a snapshot due with the next change.
    pub const fn make_due(&mut self) {
        self.loaded_bytes = self.settings.record_bytes_max;
    }

    /// Notes that the snapshot has been written, or could not be.
    pub const fn on_finished(&mut self) {
        self.is_running = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loader::MetadataLoader;

    const SETTINGS: SnapshotSettings = SnapshotSettings {
        record_bytes_max: 1_000,
        interval_ms: 60_000,
        retention_bytes: 500,
        retention_ms: 10_000,
    };

    fn at(ms: u64) -> Nanos {
        Nanos(0).plus_ms(ms)
    }

    #[test]
    fn a_snapshot_is_due_after_enough_records_or_time() {
        let loaded = LoadedMetadata { bytes: 300, ..MetadataLoader::new().finish() };
        let mut schedule = SnapshotSchedule::new(SETTINGS, &loaded);
        assert!(!schedule.on_change(at(5), 699));
        assert!(schedule.on_change(at(6), 700));
        assert!(!schedule.on_change(at(7), 5_000), "one at a time");
        schedule.on_finished();
        assert!(schedule.on_change(at(8), 5_000));
        schedule.on_finished();
        assert!(!schedule.on_change(at(60_007), 5_999));
        assert!(schedule.on_change(at(60_008), 5_999));
        let settings = SnapshotSettings { interval_ms: 0, ..SETTINGS };
        let mut schedule = SnapshotSchedule::new(settings, &loaded);
        assert!(!schedule.on_change(at(0), 1) && !schedule.on_change(at(1 << 40), 2));
    }

    #[test]
    fn old_snapshots_expire_by_size_and_age() {
        let snapshots = [0, 10, 20, 30].map(|end_offset| SnapshotFile {
            id: SnapshotId { end_offset, epoch: 1 },
            bytes: 50,
            written_ms: end_offset * 1_000,
        });
        // Ten bytes for each offset up to 40.
        let count = |settings: SnapshotSettings, snapshots: &[SnapshotFile], now_ms| {
            settings.count_expired(snapshots, |start| 10 * (40 - start as u64), now_ms)
        };
        let unlimited = SnapshotSettings { retention_bytes: -1, retention_ms: -1, ..SETTINGS };
        assert_eq!(count(unlimited, &snapshots, i64::MAX), 0);
        for (retention_bytes, expired) in [(600, 0), (599, 1), (450, 1), (449, 2), (0, 2)] {
            let settings = SnapshotSettings { retention_bytes, ..unlimited };
            assert_eq!(count(settings, &snapshots, 0), expired, "{retention_bytes} bytes");
        }
        let settings = SnapshotSettings { retention_ms: 10_000, ..unlimited };
        for (now_ms, expired) in [(10_000, 0), (10_001, 1), (20_001, 2), (90_000, 2)] {
            assert_eq!(count(settings, &snapshots, now_ms), expired, "at {now_ms}");
        }
        assert_eq!(count(settings, &snapshots[..1], 90_000), 0);
    }
}
