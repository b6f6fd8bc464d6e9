//! Divides the file descriptors of a shard's storage between its jobs and the files that stay open.

use millrace_base::limits::CONVERSIONS_MAX;

use super::limits::{
    CONCURRENT_CATCH_UP_WRITES_MAX, CONCURRENT_DIRECTORY_OPERATIONS_MAX, CONCURRENT_OPENS_MAX,
    CONCURRENT_READS_MAX, CONCURRENT_REMOVALS_MAX, CONCURRENT_WRITES_MAX, OPEN_FILES_MAX,
};

/// A job holds a segment, and besides that a small file or a directory.
const PER_JOB: usize = 2;
/// Opening a partition also waits for the helper thread that lists its directory.
const PER_OPEN: usize = 3;
/// For jobs of which few run at a time. 16 are for commits, new WAL files, checkpoint files, snapshots, compaction, scrubs, moves
/// and shared flushes.
const FOR_SINGLE_JOBS: usize =
    16 + CONVERSIONS_MAX + CONCURRENT_REMOVALS_MAX + PER_JOB * CONCURRENT_CATCH_UP_WRITES_MAX;
/// For the jobs that run concurrently, at their highest concurrency.
const FOR_CONCURRENT_JOBS: usize = PER_OPEN * CONCURRENT_OPENS_MAX
    + PER_JOB
        * (CONCURRENT_READS_MAX + CONCURRENT_WRITES_MAX + CONCURRENT_DIRECTORY_OPERATIONS_MAX);

/// How many jobs of each kind run at a time, and how many files stay open between jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DescriptorBudget {
    pub(super) opens: usize,
    pub(super) reads: usize,
    pub(super) writes: usize,
    pub(super) directory_operations: usize,
    pub(super) open_files: usize,
}

impl DescriptorBudget {
    /// The descriptors that a shard's storage can make use of.
    pub const FULL: usize = FOR_SINGLE_JOBS + FOR_CONCURRENT_JOBS + OPEN_FILES_MAX;
    /// The descriptors with which a job of every kind can run at the same time. With fewer, jobs may have to wait for each other's.
    pub const SMALLEST: usize = FOR_SINGLE_JOBS + 2 * (PER_OPEN + 3 * PER_JOB);

    /// Jobs get up to half of the descriptors, and open files the rest.
    pub(super) fn new(descriptors: usize) -> Self {
        let shared = descriptors.clamp(Self::SMALLEST, Self::FULL) - FOR_SINGLE_JOBS;
        let for_jobs = (shared / 2).min(FOR_CONCURRENT_JOBS);
        let scaled = |jobs_max: usize| (jobs_max * for_jobs / FOR_CONCURRENT_JOBS).max(1);
        let mut budget = Self {
            opens: scaled(CONCURRENT_OPENS_MAX),
            reads: scaled(CONCURRENT_READS_MAX),
            writes: scaled(CONCURRENT_WRITES_MAX),
            directory_operations: scaled(CONCURRENT_DIRECTORY_OPERATIONS_MAX),
            open_files: 0,
        };
        budget.open_files = shared - budget.for_concurrent_jobs();
        budget
    }

    const fn for_concurrent_jobs(&self) -> usize {
        PER_OPEN * self.opens + PER_JOB * (self.reads + self.writes + self.directory_operations)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_budget_adds_up_and_keeps_files_open() {
        for descriptors in DescriptorBudget::SMALLEST..=DescriptorBudget::FULL {
            let budget = DescriptorBudget::new(descriptors);
            let used = FOR_SINGLE_JOBS + budget.for_concurrent_jobs() + budget.open_files;
            assert!(used == descriptors && budget.open_files >= 8, "{descriptors}: {budget:?}");
        }
        let full = DescriptorBudget::new(usize::MAX);
        assert_eq!((full.writes, full.open_files), (CONCURRENT_WRITES_MAX, OPEN_FILES_MAX));
        assert_eq!(DescriptorBudget::new(0), DescriptorBudget::new(DescriptorBudget::SMALLEST));
    }
}
