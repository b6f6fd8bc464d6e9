//! Executes several simulations in parallel. Each runs in its own thread, because a simulation is
//! single-threaded. Results are processed in the order of the jobs, so they do not depend on
//! timing.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{Scope, available_parallelism, scope};

use millrace_base::fault_injection::{active_fault, set_active_fault};

/// Returns the number of available processors.
pub fn default_threads() -> NonZero<usize> {
    available_parallelism().unwrap_or(NonZero::<usize>::MIN)
}

struct JobResult<T> {
    thread: usize,
    job_index: usize,
    result: std::thread::Result<T>,
}

/// Runs `jobs` with `work` on several threads. Passes the results to `take` in the order of the
/// jobs until it returns false.
///
/// # Errors
/// Returns the errors of `take`.
pub fn run_parallel<J: Send, T: Send, E>(
    threads: NonZero<usize>,
    jobs: impl IntoIterator<Item = J>,
    work: impl Fn(J) -> T + Sync,
    mut take: impl FnMut(T) -> Result<bool, E>,
) -> Result<(), E> {
    let mut jobs = jobs.into_iter().enumerate();
    scope(|scope| {
        let (sender, results) = channel();
        let start = |thread| spawn_worker(scope, thread, &work, sender.clone());
        let queues: Vec<Sender<(usize, J)>> = (0..threads.get()).map(start).collect();
        let mut running = 0;
        let mut start_next = |thread: usize, running: &mut usize| {
            if let Some(job) = jobs.next() {
                queues[thread].send(job).expect("workers run until their queue is closed");
                *running += 1;
            }
        };
        (0..threads.get()).for_each(|thread| start_next(thread, &mut running));
        let (mut waiting, mut next) = (BTreeMap::new(), 0);
        while running > 0 {
            let done: JobResult<T> =
                results.recv().expect("the receiver's own sender keeps the channel open");
            running -= 1;
            waiting.insert(done.job_index, done.result);
            while let Some(result) = waiting.remove(&next) {
                next += 1;
                if !take(result.unwrap_or_else(|panic| resume_unwind(panic)))? {
                    return Ok(());
                }
            }
            start_next(done.thread, &mut running);
        }
        Ok(())
    })
}

/// Starts a worker that runs jobs until its queue is closed.
fn spawn_worker<'scope, J: Send + 'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    thread: usize,
    work: &'scope (impl Fn(J) -> T + Sync),
    results: Sender<JobResult<T>>,
) -> Sender<(usize, J)> {
    let (sender, jobs): (_, Receiver<(usize, J)>) = channel();
    let fault = active_fault();
    scope.spawn(move || {
        set_active_fault(fault);
        for (job_index, what) in jobs {
            let result = catch_unwind(AssertUnwindSafe(|| work(what)));
            // The receiver is gone once `take` has returned false.
            if results.send(JobResult { thread, job_index, result }).is_err() {
                return;
            }
        }
    });
    sender
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[test]
    fn results_are_taken_in_order_until_take_stops() {
        for threads in [1, 2, 5].map(|threads| NonZero::new(threads).unwrap()) {
            let mut taken = Vec::new();
            let slow_one =
                |job: u64| (0..(job % 7) * 10_000).fold(job, |sum, _| std::hint::black_box(sum));
            run_parallel(threads, 0.., slow_one, |job| {
                taken.push(job);
                Ok::<_, Infallible>(taken.len() < 100)
            })
            .unwrap();
            assert_eq!(taken, (0..100).collect::<Vec<_>>());
            let mut all = Vec::new();
            run_parallel(threads, 0..3, slow_one, |job| {
                all.push(job);
                Ok::<_, Infallible>(true)
            })
            .unwrap();
            assert_eq!(all, [0, 1, 2]);
        }
    }

    #[test]
    fn panics_and_errors_stop_all_workers() {
        let work = |job: u64| assert!(job < 5, "job {job} failed");
        let all = || run_parallel(default_threads(), 0.., work, |()| Ok::<_, Infallible>(true));
        assert!(catch_unwind(AssertUnwindSafe(all)).is_err());
        assert_eq!(
            run_parallel(
                default_threads(),
                0..,
                |job| job,
                |job| if job < 3 { Ok(true) } else { Err(job) }
            ),
            Err(3)
        );
    }
}
