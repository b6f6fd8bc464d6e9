//! Recurring work of which at most one run is under way.

use std::cell::Cell;

use millrace_engine::shard::tiering::TieredLogError;

use crate::TieringError;

/// A failure that lasts is logged again after this many runs.
const RUNS_PER_WARNING: u64 = 100;

#[derive(Default)]
pub(crate) struct Job {
    is_running: Cell<bool>,
    /// Consecutive runs that have failed.
    failures: Cell<u64>,
}

impl Job {
    /// Runs `work` unless the previous run is still under way. `action` completes the warning "cannot ...".
    pub async fn run<T>(
        &self,
        action: impl Fn() -> String,
        work: impl Future<Output = Result<T, TieringError>>,
    ) -> Option<T> {
        if self.is_running.replace(true) {
            return None;
        }
        let result = work.await;
        self.is_running.set(false);
        match &result {
            Ok(_) | Err(TieringError::Log(TieredLogError::Changed)) => self.failures.set(0),
            // The lease has logged it.
            Err(TieringError::NotOwner(_) | TieringError::NotAdmitted(_)) => self.failures.set(1),
            Err(error) => {
                let earlier = self.failures.replace(self.failures.get() + 1);
                // Any election can make these fail once.
                let is_common =
                    matches!(error, TieringError::Catalog(_) | TieringError::Unavailable(_));
                if earlier % RUNS_PER_WARNING == u64::from(is_common) || earlier == 1 {
                    tracing::warn!("cannot {}: {error}", action());
                }
            }
        }
        result.ok()
    }

    pub fn is_failing(&self) -> bool {
        self.failures.get() > 0
    }
}
