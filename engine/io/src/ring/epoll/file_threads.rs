//! The threads that execute the file operations of one shard.
//!
//! Each [`Class`] of operations has its own threads and queue, so no class waits for another one. The shard owns the queues and hands
//! each thread one job at a time. That needs no locks, and the thread that worked last, whose caches are warm, works next.

#![expect(unsafe_code, reason = "other threads access the memory that operations refer to")]

use std::collections::VecDeque;
use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::thread::{self, JoinHandle};

use crossbeam_queue::ArrayQueue;

use super::system_calls::{run_file_operation, shorten_time_slice};
use crate::ring::operation::{Completion, Completions, DETACHED, FileOperation};
use crate::ring::options::RingOptions;
use crate::ring::sys;
use crate::ring::wake::RingWaker;

const STACK_BYTES: usize = 256 * 1024;

#[derive(Debug, Clone, Copy)]
enum Class {
    /// Writes to the write-ahead log, of which a shard has one in flight.
    Urgent,
    Write,
    Read,
    /// Flushes, and changes of sizes and directories.
    Other,
}

impl Class {
    const ALL: [Self; 4] = [Self::Urgent, Self::Write, Self::Read, Self::Other];

    fn of(operation: FileOperation) -> Self {
        match operation {
            FileOperation::Write { options, .. } | FileOperation::WriteVectored { options, .. } => {
                if options.is_urgent {
                    Self::Urgent
                } else {
                    Self::Write
                }
            }
            FileOperation::Read { .. } => Self::Read,
            _ => Self::Other,
        }
    }

    const fn threads_max(self) -> usize {
        match self {
            Self::Urgent => 1,
            Self::Write => 16,
            Self::Read | Self::Other => 8,
        }
    }

    const fn thread_name(self) -> &'static str {
        match self {
            Self::Urgent => "file-wal",
            Self::Write => "file-write",
            Self::Read => "file-read",
            Self::Other => "file-other",
        }
    }
}

enum Job {
    Run { user_data: u64, fd: RawFd, operation: FileOperation },
    Close(OwnedFd),
    Stop,
}

// SAFETY: the memory that an operation refers to belongs to it until its completion has been taken, whichever thread runs it.
unsafe impl Send for Job {}

/// The result of a job, and the thread that is idle again.
struct Finished {
    class: Class,
    thread: usize,
    user_data: u64,
    result: i32,
}

/// The way back from the threads to the shard.
struct Results {
    /// Has room for one result of every thread.
    finished: ArrayQueue<Finished>,
    /// The shard sets this and then looks at `finished`; a thread adds to `finished` and then looks at this.
    is_shard_asleep: AtomicBool,
    waker: Arc<RingWaker>,
}

struct Worker {
    /// Has room for one job, and for [`Job::Stop`].
    jobs: Arc<ArrayQueue<Job>>,
    thread: JoinHandle<()>,
}

impl Worker {
    fn send(&self, job: Job) {
        assert!(self.jobs.push(job).is_ok(), "a thread has one job at a time");
        self.thread.thread().unpark();
    }
}

/// The threads of one class.
#[derive(Default)]
struct Group {
    workers: Vec<Worker>,
    /// Indexes of `workers`, the most recently used one last.
    idle: Vec<usize>,
    /// The engine limits its jobs, and with them this queue.
    waiting: VecDeque<Job>,
}

/// A bounded pool of threads. It grows when all threads of a class are busy.
pub(super) struct FileThreads {
    /// By [`Class`].
    groups: [Group; Class::ALL.len()],
    results: Arc<Results>,
    options: RingOptions,
}

impl FileThreads {
    /// Starts one thread of each class, so that operations continue even if the process can start no more.
    pub(super) fn new(waker: Arc<RingWaker>, options: RingOptions) -> io::Result<Self> {
        let finished = ArrayQueue::new(Class::ALL.map(Class::threads_max).iter().sum());
        let results = Results { finished, is_shard_asleep: AtomicBool::new(false), waker };
        let mut threads = Self { groups: Default::default(), results: Arc::new(results), options };
        for class in Class::ALL {
            threads.add_thread(class)?;
        }
        Ok(threads)
    }

    fn add_thread(&mut self, class: Class) -> io::Result<()> {
        let group = &mut self.groups[class as usize];
        let (index, results) = (group.workers.len(), Arc::clone(&self.results));
        let jobs = Arc::new(ArrayQueue::new(2));
        let receiver = Arc::clone(&jobs);
        let thread = thread::Builder::new()
            .name(class.thread_name().into())
            .stack_size(STACK_BYTES)
            .spawn(move || work(class, index, &receiver, &results))?;
        group.workers.push(Worker { jobs, thread });
        group.idle.push(index);
        Ok(())
    }

    /// # Safety
    /// See [`crate::ring::queues::Queues::push`].
    pub(super) unsafe fn push(&mut self, user_data: u64, fd: RawFd, operation: FileOperation) {
        self.enqueue(Class::of(operation), Job::Run { user_data, fd, operation });
    }

    /// Opens wait in the same queue, so descriptors that wait to be closed cannot pile up.
    pub(super) fn close(&mut self, fd: OwnedFd) {
        self.enqueue(Class::Other, Job::Close(fd));
    }

    fn enqueue(&mut self, class: Class, job: Job) {
        let group = &mut self.groups[class as usize];
        group.waiting.push_back(job);
        if group.idle.is_empty()
            && group.workers.len() < self.options.threads_max(class.threads_max())
            && let Err(error) = self.add_thread(class)
        {
            tracing::debug!(%error, ?class, "cannot start another file thread");
        }
        self.groups[class as usize].dispatch();
    }

    /// Makes the next result wake the shard. Returns false if there is one already.
    pub(super) fn prepare_to_sleep(&self) -> bool {
        self.results.is_shard_asleep.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        self.results.finished.is_empty()
    }

    pub(super) fn mark_awake(&self) {
        self.results.is_shard_asleep.store(false, Ordering::Relaxed);
    }

    /// Takes the results, and gives their threads the next jobs.
    pub(super) fn collect(&mut self, completions: &mut Completions) {
        while let Some(Finished { class, thread, user_data, result }) = self.results.finished.pop()
        {
            completions.push_back((user_data, Completion::new(result)));
            let group = &mut self.groups[class as usize];
            group.idle.push(thread);
            group.dispatch();
        }
    }

    /// Waits for running jobs, ends the threads, and closes the descriptors that wait for that.
    pub(super) fn stop(&mut self) {
        let workers = self.groups.iter_mut().flat_map(|group| std::mem::take(group).workers);
        let workers: Vec<_> = workers.collect();
        workers.iter().for_each(|worker| worker.send(Job::Stop));
        for Worker { thread, .. } in workers {
            if thread.join().is_err() {
                tracing::error!("a file thread has panicked");
            }
        }
        while self.results.finished.pop().is_some() {}
    }
}

impl Drop for FileThreads {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Group {
    /// Starts the oldest job if a thread is idle.
    fn dispatch(&mut self) {
        if let Some(&index) = self.idle.last()
            && let Some(job) = self.waiting.pop_front()
        {
            self.idle.pop();
            self.workers[index].send(job);
        }
    }
}

/// The body of a thread.
fn work(class: Class, thread: usize, jobs: &ArrayQueue<Job>, results: &Results) {
    // The disk is idle while a thread waits for the processor of a busy shard.
    for prepare in [sys::use_all_processors, shorten_time_slice] {
        if let Err(error) = prepare() {
            tracing::debug!(%error, "a file thread may have to wait for its shard's processor");
        }
    }
    loop {
        let Some(job) = jobs.pop() else {
            thread::park();
            continue;
        };
        let (user_data, result) = match job {
            Job::Run { user_data, fd, operation } => {
                // SAFETY: jobs get here through `push` only, whose callers guarantee it.
                (user_data, unsafe { run_file_operation(fd, operation) })
            }
            Job::Close(fd) => {
                drop(fd);
                (DETACHED, 0)
            }
            Job::Stop => return,
        };
        let pushed = results.finished.push(Finished { class, thread, user_data, result });
        assert!(pushed.is_ok(), "a thread has one job at a time");
        fence(Ordering::SeqCst);
        if results.is_shard_asleep.swap(false, Ordering::SeqCst) {
            results.waker.interrupt_sleep();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_of_a_disk_divide_its_threads() {
        for (shards_per_disk, expected) in [(1, 33), (7, 33), (31, 9), (127, 7)] {
            let options = RingOptions { shards_per_disk, ..RingOptions::default() };
            let mut pool = FileThreads::new(Arc::new(RingWaker::new().unwrap()), options).unwrap();
            // A thread is busy until its result has been collected.
            for class in Class::ALL.repeat(20) {
                pool.enqueue(class, Job::Close(sys::eventfd().unwrap().into()));
            }
            assert_eq!(pool.groups.iter().map(|it| it.workers.len()).sum::<usize>(), expected);
        }
    }
}
