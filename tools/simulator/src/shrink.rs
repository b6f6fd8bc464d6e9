//! Reduces a failing run to a shorter one with the same failure: fewer incarnations, fewer kinds of
//! clients, fewer steps.

use std::io::{self, Write};

use clap::ValueEnum;

use super::{Outcome, RunConfig};

/// Seeds to try for each smaller configuration. Leaving something out changes all random decisions.
const SEEDS_PER_CANDIDATE: u64 = 30;
/// Two failures are considered the same if this many leading words are equal.
const SIGNATURE_WORDS: usize = 6;
/// Default limit of client steps per incarnation.
pub const STEPS_MAX_DEFAULT: u64 = 16_000;

/// A part of the workload that can be disabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Feature {
    /// Failing, slow and full disks.
    DiskFaults,
    /// Creating, extending, altering and deleting topics, and deleting records.
    Administration,
    Groups,
    Reads,
    Idempotence,
    Appends,
    Shards,
    LogDirs,
    Compaction,
    /// Write-ahead logs on other volumes.
    WalDirs,
    /// Repairs, backups, old copies of volumes, and changes of the durability and of the log directories.
    Operator,
    /// The operator's backups and copies of volumes.
    Backups,
    /// A transactional producer, in the runs that have an operator.
    Transactions,
}

/// The enabled parts of the workload, and its length.
#[derive(Debug, Clone, Copy)]
pub struct Workload {
    disabled_features: u16,
    /// Maximum number of client steps per incarnation.
    pub steps_max: u64,
}

impl Default for Workload {
    fn default() -> Self {
        Self::new(STEPS_MAX_DEFAULT)
    }
}

impl Workload {
    /// Enables all features, with the given limit of steps.
    pub fn new(steps_max: u64) -> Self {
        Self { disabled_features: 0, steps_max }
    }

    pub fn has(self, part: Feature) -> bool {
        self.disabled_features & (1 << part as u8) == 0
    }

    /// Returns the workload without a feature.
    pub fn without(self, part: Feature) -> Self {
        Self { disabled_features: self.disabled_features | 1 << part as u8, ..self }
    }

    /// Formats the command-line arguments of this workload, with a leading space unless there are
    /// none.
    pub fn arguments(self) -> String {
        let left_out = Feature::value_variants().iter().filter(|part| !self.has(**part));
        let names =
            left_out.filter_map(|part| Some(part.to_possible_value()?.get_name().to_owned()));
        let names = names.collect::<Vec<_>>().join(",");
        let without = if names.is_empty() { names } else { format!(" --without {names}") };
        let steps = self.steps_max;
        let steps =
            if steps == STEPS_MAX_DEFAULT { String::new() } else { format!(" --steps {steps}") };
        without + &steps
    }
}

/// Shrinks a failing run as far as possible and prints each step. The failure stays of the same
/// kind. `run` executes a configuration. Returns the smallest failing run.
///
/// # Errors
/// If nothing can be written to `out`.
pub fn shrink(
    config: RunConfig,
    outcome: Outcome,
    run: &dyn Fn(RunConfig) -> Outcome,
    out: &mut dyn Write,
) -> io::Result<(RunConfig, Outcome)> {
    let wanted = outcome.failure.as_deref().map(failure_signature).unwrap_or_default();
    let fails = |config: RunConfig| {
        let outcome = run(config);
        let is_it =
            outcome.failure.as_deref().is_some_and(|text| failure_signature(text) == wanted);
        is_it.then(|| (drop_later_incarnations(config, &outcome), outcome))
    };
    let mut best = (drop_later_incarnations(config, &outcome), outcome);
    loop {
        let Some(next) = smaller_runs(best.0).find_map(fails) else { return Ok(best) };
        best = next;
        let what = best.1.failure.as_deref().unwrap_or_default();
        writeln!(out, "reduced: {}: {what}", best.0.replay_arguments(&best.1))?;
    }
}

/// Returns the first words of a failure, without names and numbers.
fn failure_signature(failure: &str) -> Vec<String> {
    let words = failure.split(|char: char| char.is_whitespace() || ":,;()".contains(char));
    let is_plain = |word: &&str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_lowercase());
    words.filter(is_plain).take(SIGNATURE_WORDS).map(ToOwned::to_owned).collect()
}

/// Removes the incarnations after the one that failed.
fn drop_later_incarnations(config: RunConfig, outcome: &Outcome) -> RunConfig {
    RunConfig { incarnations: outcome.stats.incarnations.max(1), ..config }
}

/// Returns configurations that do less work.
fn smaller_runs(config: RunConfig) -> impl Iterator<Item = RunConfig> {
    let limits = config.workload;
    let parts = Feature::value_variants().iter().filter(move |part| limits.has(**part));
    let without = parts.map(move |part| RunConfig { workload: limits.without(*part), ..config });
    let fewer = (config.incarnations > 1)
        .then(|| RunConfig { incarnations: config.incarnations - 1, ..config });
    let steps_max = limits.steps_max / 2;
    let less = (steps_max > 0)
        .then_some(RunConfig { workload: Workload { steps_max, ..limits }, ..config });
    let all = fewer.into_iter().chain(without).chain(less);
    all.flat_map(|config| {
        (0..SEEDS_PER_CANDIDATE)
            .map(move |more| RunConfig { seed: config.seed.wrapping_add(more), ..config })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabled_features_appear_in_the_arguments() {
        let limits = Workload::default();
        assert_eq!(limits.arguments(), "");
        let limits =
            Workload { steps_max: 500, ..limits.without(Feature::Groups).without(Feature::Shards) };
        assert_eq!(limits.arguments(), " --without groups,shards --steps 500");
        assert!(!limits.has(Feature::Groups) && limits.has(Feature::Reads));
    }

    #[test]
    fn shrinking_preserves_the_kind_of_failure() {
        let run = |config: RunConfig| {
            let RunConfig { seed, incarnations, workload, .. } = config;
            let failure = if seed % 3 != 1 {
                None
            } else if workload.has(Feature::Groups)
                && incarnations >= 2
                && workload.steps_max >= 100
            {
                Some(format!("batch {seed} of t1-{seed} is LOST"))
            } else {
                Some("the broker does not stop".to_owned())
            };
            let stats = super::super::RunStats { incarnations, ..Default::default() };
            let (trace_hash, simulated_ns) = (seed, 0);
            Outcome {
                trace_hash,
                stats,
                power_cuts: 0,
                disk_states: std::collections::BTreeSet::new(),
                replay_fork: 0,
                acked_batches: 0,
                simulated_ns,
                failure,
            }
        };
        let config = RunConfig::new(1, 20, 0);
        let mut output = Vec::new();
        let (config, outcome) = shrink(config, run(config), &run, &mut output).unwrap();
        assert!(outcome.failure.is_some_and(|text| text.ends_with("is LOST")));
        assert_eq!((config.incarnations, config.workload.steps_max), (2, STEPS_MAX_DEFAULT >> 7));
        let kept: Vec<_> =
            Feature::value_variants().iter().filter(|part| config.workload.has(**part)).collect();
        assert_eq!(kept, [&Feature::Groups]);
        assert!(String::from_utf8(output).unwrap().lines().count() > 20);
    }
}
