//! The flags that switch off the checks of a plan.

use clap::Args;
use millrace_admin::reassignment::planner::Overrides;

#[derive(Args, Clone, Copy)]
pub(super) struct OverrideArgs {
    /// Accept moves that put all replicas of a partition in one rack.
    #[arg(long)]
    pub allow_single_rack: bool,
    /// Accept moves for which a disk seems too small.
    #[arg(long)]
    pub allow_full_disk: bool,
}

impl From<OverrideArgs> for Overrides {
    fn from(OverrideArgs { allow_single_rack, allow_full_disk }: OverrideArgs) -> Self {
        Self { allow_single_rack, allow_full_disk }
    }
}
