//! Decides whether a broker is in its steady state: it no longer gets faster, and deletes as much as it writes.

use crate::cli::load::LoadArgs;
use crate::compare::stats::median;
use crate::result::RunResult;
use crate::result::rates::{cpu_s_per_gb, has_constant_rate, throughput};

pub const WARMUP_RUNS_MAX: usize = 12;
/// A smaller gain between warm-up runs counts as noise.
const SETTLED_GAIN_MAX: f64 = 1.03;
/// How often a row is measured at most.
pub const ATTEMPTS_MAX: usize = 3;
/// The better of a few noisy runs can exceed all earlier ones by this factor.
const MEASURED_GAIN_MAX: f64 = 1.1;
/// A broker whose median is below this part of its best run has not shown what it can do.
const STABLE_SHARE_MIN: f64 = 0.7;
/// Kafka refuses smaller segments.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// Room for the records that arrive between a retention check and the removal of its files.
const REMOVAL_SLACK_BYTES: u64 = 1 << 30;

/// Higher is better. At a constant rate, only the CPU time can improve.
pub fn speed(run: &RunResult) -> Option<f64> {
    if has_constant_rate(run) { cpu_s_per_gb(run).map(f64::recip) } else { throughput(run) }
}

/// Compares the last two runs with the two before them, so that one slow run does not end a rising series.
pub fn has_settled(speeds: &[f64]) -> bool {
    matches!(speeds, [.., a, b, c, d] if c.max(*d) <= a.max(*b) * SETTLED_GAIN_MAX)
}

/// Why measured runs understate a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unsteadiness {
    Improving,
    Unstable,
}

impl Unsteadiness {
    /// Judges the `measured` speeds by each other, and by all `earlier` ones of the row.
    pub fn of(earlier: &[f64], measured: &[f64]) -> Option<Self> {
        let best = |speeds: &[f64]| speeds.iter().copied().fold(0.0, f64::max);
        let (first, last) = measured.split_at(measured.len().div_ceil(2));
        let before = best(earlier).max(best(first));
        if best(last) > before * MEASURED_GAIN_MAX {
            return Some(Self::Improving);
        }
        (median(measured)? < before * STABLE_SHARE_MIN).then_some(Self::Unstable)
    }

    pub fn describe(self, target: &str) -> String {
        match self {
            Self::Improving => format!("{target} did not settle"),
            Self::Unstable => format!("{target} was unstable"),
        }
    }
}

/// Retention deletes whole segments, so a run in the steady state may delete fewer records than it produces.
pub fn retention_keeps_up(deleted_records: u64, produced_records: u64) -> bool {
    2 * deleted_records >= produced_records
}

/// The retention of the topic of a row.
#[derive(Clone, Copy)]
pub struct Retention {
    /// A topic that occupies more has files that the brokers should have removed.
    pub disk_bytes_max: u64,
}

impl Retention {
    /// Configures the topic of `load` to retain about `bytes`. Settings that `load` already has take precedence.
    pub fn apply(load: &mut LoadArgs, bytes: u64) -> Self {
        // A low rate has to fill the topic within a run, and a replay needs all of its records.
        let half_run = |rate| (rate * load.measured_duration().as_secs_f64() / 2.0) as u64;
        let bytes = bytes.min(load.bytes_per_second().map_or(u64::MAX, half_run));
        let bytes = bytes.max(load.prefill.unwrap_or(0).saturating_mul(3) / 2);
        let partitions = load.partitions.unwrap_or(1) as u64;
        let mut setting = |name: &str, default: u64| {
            if let Some((_, given)) = load.topic_config.iter().find(|(given, _)| given == name) {
                return given.parse().unwrap_or(u64::MAX);
            }
            load.topic_config.push((name.into(), default.to_string()));
            default
        };
        let retained = setting("retention.bytes", bytes / partitions);
        let segment = setting("segment.bytes", (retained / 2).clamp(SEGMENT_BYTES_MIN, 1 << 30));
        // The oldest segment has partly expired, and the newest one may be preallocated.
        let replica = retained.saturating_add(segment.saturating_mul(2));
        let topic = replica.saturating_mul(partitions * load.replication_factor as u64);
        Self { disk_bytes_max: topic.saturating_add(REMOVAL_SLACK_BYTES) }
    }
}

/// How one side of a row has departed from the steady state.
#[derive(Default)]
pub struct Departures {
    pub unsteadiness: Option<Unsteadiness>,
    pub runs_without_retention: usize,
    /// The most that the topic has occupied, if that exceeded [`Retention::disk_bytes_max`].
    pub excessive_disk_bytes: Option<u64>,
}

impl Departures {
    pub fn describe(&self, target: &str) -> impl Iterator<Item = String> {
        let runs = self.runs_without_retention;
        let late = |bytes| {
            format!("{target} removed files too slowly ({:.1} GB on disk)", bytes as f64 / 1e9)
        };
        let notes = [
            self.unsteadiness.map(|it| it.describe(target)),
            (runs > 0).then(|| format!("{target} deleted too little in {runs} of its runs")),
            self.excessive_disk_bytes.map(late),
        ];
        notes.into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};

    #[test]
    fn warm_up_ends_only_when_the_speed_stops_rising() {
        assert!(!has_settled(&[100.0; 3]));
        assert!(!has_settled(&[100.0, 102.0, 104.0, 106.0]));
        assert!(!has_settled(&[50.0, 70.0, 90.0, 20.0]));
        assert!(has_settled(&[50.0, 99.0, 100.0, 102.0, 98.0]));
    }

    #[test]
    fn runs_that_rise_or_fall_far_below_the_best_one_are_unsteady() {
        for (earlier, measured, expected) in [
            (&[60.0, 100.0][..], &[90.0, 104.0, 40.0, 98.0, 109.0][..], None),
            (&[60.0, 100.0], &[105.0, 110.0, 125.0], Some(Unsteadiness::Improving)),
            (&[60.0, 100.0], &[40.0, 90.0, 45.0], Some(Unsteadiness::Unstable)),
            (&[], &[100.0, 40.0, 45.0], Some(Unsteadiness::Unstable)),
            (&[50.0], &[100.0, 101.0, 99.0], None),
            (&[], &[100.0], None),
            (&[100.0], &[], None),
        ] {
            assert_eq!(Unsteadiness::of(earlier, measured), expected, "{measured:?}");
        }
    }

    #[test]
    fn retention_must_delete_half_of_what_a_run_produces() {
        assert!(!retention_keeps_up(0, 100) && !retention_keeps_up(49, 100));
        assert!(retention_keeps_up(50, 100) && retention_keeps_up(0, 0));
    }

    #[test]
    fn retention_fits_the_load() {
        for (flags, retained_and_segment_mib) in [
            ("--rate=max", [100, 50]),
            ("--rate=4MiB/s --duration=20s", [10, 5]),
            ("--rate=1", [0, 1]),
            ("--rate=max --prefill=1GiB", [384, 192]),
            ("--rate=max --topic-config=retention.bytes=8388608", [8, 4]),
        ] {
            let line = format!("bench compare --partitions=4 {flags}");
            let Command::Compare(mut args) = Cli::parse_from(line.split(' ')).command else {
                panic!("{line}")
            };
            Retention::apply(&mut args.load, 400 << 20);
            let mib = args.load.topic_config.iter().map(|(_, it)| it.parse::<u64>().unwrap() >> 20);
            assert_eq!(mib.collect::<Vec<_>>(), retained_and_segment_mib, "{flags}");
        }
    }

    #[test]
    fn each_departure_has_a_note() {
        assert_eq!(Departures::default().describe("a").count(), 0);
        let all = Departures {
            unsteadiness: Some(Unsteadiness::Unstable),
            runs_without_retention: 1,
            excessive_disk_bytes: Some(1),
        };
        assert_eq!(all.describe("a").count(), 3);
    }
}
