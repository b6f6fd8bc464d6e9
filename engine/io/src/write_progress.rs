//! Counts the writes of a shard, so that another thread can tell whether its disk hangs.

use std::sync::atomic::{AtomicU64, Ordering};

/// Writes that progress independently of the others. The write-ahead log may be on another volume than the segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    /// A commit to the write-ahead log.
    Wal,
    /// A write to a segment that appends wait for.
    Segment,
    /// A write that no append waits for.
    Background,
}

/// The writes of one shard. It has cache lines of its own, because it changes with each commit.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct WriteProgress([Counts; 3]);

#[derive(Debug, Default)]
struct Counts {
    running: AtomicU64,
    steps: AtomicU64,
}

/// Counts a write as running until it is dropped, whether it has succeeded or not.
#[derive(Debug)]
pub struct RunningWrite<'a>(&'a Counts);

impl WriteProgress {
    /// Notes that a write begins.
    #[must_use]
    pub fn begin(&self, kind: WriteKind) -> RunningWrite<'_> {
        let counts = self.counts(kind);
        counts.running.fetch_add(1, Ordering::Relaxed);
        RunningWrite(counts)
    }

    /// Whether a write of this kind is running, and a number that grows whenever one makes progress.
    #[must_use]
    pub fn get(&self, kind: WriteKind) -> (bool, u64) {
        let Counts { running, steps } = self.counts(kind);
        (running.load(Ordering::Relaxed) > 0, steps.load(Ordering::Relaxed))
    }

    const fn counts(&self, kind: WriteKind) -> &Counts {
        let [wal, segment, background] = &self.0;
        match kind {
            WriteKind::Wal => wal,
            WriteKind::Segment => segment,
            WriteKind::Background => background,
        }
    }
}

impl RunningWrite<'_> {
    /// Notes that a part has been written.
    pub fn step(&self) {
        self.0.steps.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for RunningWrite<'_> {
    fn drop(&mut self) {
        self.step();
        self.0.running.fetch_sub(1, Ordering::Relaxed);
    }
}
