//! The cores that a thread may run on.

use std::io;

pub use rustix::thread::CpuSet;
use rustix::thread::{sched_getaffinity, sched_setaffinity};

/// How many cores the calling thread can use, also under a CPU quota.
pub fn available_cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Pins the calling thread to one core.
pub fn pin_to_core(core: usize) -> io::Result<()> {
    if core >= CpuSet::MAX_CPU {
        return Err(io::Error::other(format!("core {core} does not exist")));
    }
    let mut cores = CpuSet::new();
    cores.set(core);
    set_thread_affinity(&cores)
}

/// The cores that the calling thread may run on.
pub fn thread_affinity() -> io::Result<CpuSet> {
    Ok(sched_getaffinity(None)?)
}

/// Lets the calling thread run on `cores` only.
pub fn set_thread_affinity(cores: &CpuSet) -> io::Result<()> {
    Ok(sched_setaffinity(None, cores)?)
}
