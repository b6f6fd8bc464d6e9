//! What the commands that move replicas share: the state of the cluster, the planner and the requests.

pub(super) mod planner;
pub(super) mod requests;
pub(super) mod snapshot;

use clap::Args;

use super::error::CommandError;

impl From<planner::Refusal> for CommandError {
    fn from(refusal: planner::Refusal) -> Self {
        Self::Invalid(refusal.to_string())
    }
}

/// The flags that switch off the checks of a plan.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(super) struct Overrides {
    /// Accept moves that put all replicas of a partition in one rack.
    #[arg(long)]
    pub allow_single_rack: bool,
    /// Accept moves for which a disk seems too small.
    #[arg(long)]
    pub allow_full_disk: bool,
}

/// A size for people, such as `1.5 GiB`.
pub(super) fn show_bytes(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}

/// The ending of a noun for this number of things.
pub(super) const fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}
