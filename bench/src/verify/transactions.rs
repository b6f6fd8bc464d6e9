//! Verifies transactions: runs the workers of `millrace_client::workload`, each in its own thread, and completes their history.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use millrace_client::cluster::{Cluster, ClusterSettings};
use millrace_client::error_code;
use millrace_client::history::{History, Operation};
use millrace_client::metadata::TopicSelection;
use millrace_client::request_error::RequestError;
use millrace_client::transactions::router::Router;
use millrace_client::transactions::transport::complete;
use millrace_client::workload::worker::{TransactionEnd, TransactionWorker};
use millrace_client::workload::{TransactionWorkload, WorkloadError};

use super::PROGRESS_INTERVAL_NS;
use crate::batch::payload::Prng;
use crate::clock::{Clock, sleep};
use crate::sys;

pub const WORKERS: usize = 6;
/// The history is kept in memory, so a run ends after about this many records and polls.
const TICKS_MAX: u64 = 5_000_000;
const TICK_INTERVAL: Duration = Duration::from_millis(10);

/// A run of the workload.
pub struct TransactionRun {
    pub workload: TransactionWorkload,
    pub cluster: ClusterSettings,
    pub duration: Duration,
    pub retry_timeout: Duration,
    pub seed: u64,
}

/// What workers have done.
#[derive(Default)]
pub struct WorkerResults {
    operations: Vec<Operation>,
    /// How often each error code has ended a transaction.
    pub errors: BTreeMap<String, u64>,
    /// Why a worker has given up.
    pub stop_reason: Option<WorkloadError>,
}

/// Returns a client that knows all brokers, so that it does not depend on those in the bootstrap list.
fn connect(settings: &ClusterSettings, retry_timeout: Duration) -> Router<Cluster> {
    let mut cluster = Cluster::new(settings.clone());
    // The first request reports a broker that stays unreachable.
    cluster.refresh_metadata(TopicSelection::Named(&[])).ok();
    Router::new(cluster, retry_timeout)
}

impl TransactionRun {
    /// Runs the workers. Calls `on_iteration` continuously with the nanoseconds since the start, and `log` once a second.
    pub fn write(
        &self,
        (mut on_iteration, mut log): (impl FnMut(u64), impl FnMut(&str)),
    ) -> WorkerResults {
        let (is_over, commits) = (&AtomicBool::new(false), &AtomicU64::new(0));
        std::thread::scope(|scope| {
            let start = |number| scope.spawn(move || self.work(number, is_over, commits));
            let threads: Vec<_> = (0..WORKERS).map(start).collect();
            let (clock, mut progress_ns) = (Clock::start(), PROGRESS_INTERVAL_NS);
            while u128::from(clock.now_ns()) < self.duration.as_nanos()
                && self.workload.ticks() < TICKS_MAX
                && !sys::is_interrupted()
                && !threads.iter().any(|thread| thread.is_finished())
            {
                on_iteration(clock.now_ns());
                if clock.now_ns() >= progress_ns {
                    progress_ns += PROGRESS_INTERVAL_NS;
                    let (seconds, commits) =
                        (clock.now_ns() as f64 / 1e9, commits.load(Ordering::Relaxed));
                    log(&format!("{seconds:>6.1} s  committed {commits:>10}"));
                }
                sleep(TICK_INTERVAL);
            }
            is_over.store(true, Ordering::Relaxed);
            let mut all = WorkerResults::default();
            for thread in threads {
                let results =
                    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                all.operations.extend(results.operations);
                for (name, count) in results.errors {
                    *all.errors.entry(name).or_default() += count;
                }
                all.stop_reason = all.stop_reason.or(results.stop_reason);
            }
            all
        })
    }

    fn work(&self, number: usize, is_over: &AtomicBool, commits: &AtomicU64) -> WorkerResults {
        let mut prng =
            Prng::new(self.seed.wrapping_mul(WORKERS as u64).wrapping_add(number as u64));
        let random = Box::new(move |bound| prng.next_u64() % bound);
        let router = connect(&self.cluster, self.retry_timeout);
        let mut worker = TransactionWorker::new(&self.workload, number, router, random);
        let (mut results, mut since_success) = (WorkerResults::default(), Clock::start());
        // A run without a commit would verify nothing, so the first worker continues until there is one.
        let needs_commit =
            || number == 0 && commits.load(Ordering::Relaxed) == 0 && !sys::is_interrupted();
        while !is_over.load(Ordering::Relaxed) || needs_commit() {
            match complete(worker.run_transaction()) {
                Ok(TransactionEnd::Committed) => {
                    commits.fetch_add(1, Ordering::Relaxed);
                    since_success = Clock::start();
                }
                Ok(TransactionEnd::Abandoned | TransactionEnd::Empty) => {}
                Err(WorkloadError::Request(RequestError::ErrorResponse { code, .. }))
                    if u128::from(since_success.now_ns()) < self.retry_timeout.as_nanos() =>
                {
                    *results.errors.entry(error_code::name(code)).or_default() += 1;
                    sleep(TICK_INTERVAL);
                }
                Err(error) => {
                    results.stop_reason = Some(error);
                    break;
                }
            }
        }
        WorkerResults { operations: worker.finish(), ..results }
    }

    /// Ends the open transactions, and reads all records and offsets.
    pub fn read_back(&self, results: &mut WorkerResults) -> Result<History, WorkloadError> {
        let mut router = connect(&self.cluster, self.retry_timeout);
        match complete(self.workload.fence_workers(&mut router)) {
            // A coordinator that responds but cannot end a transaction leaves it hanging, which the reads show.
            Err(RequestError::TimedOut { last, .. }) if last.code().is_some() => {
                results.stop_reason.get_or_insert((*last).into());
            }
            fenced => fenced?,
        }
        let mut history = self.workload.history(std::mem::take(&mut results.operations));
        complete(self.workload.read_all(&mut router, &mut history))?;
        Ok(history)
    }
}
