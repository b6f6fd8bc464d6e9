//! Disk baseline: throughput of sequential direct writes, and latency of small writes with a flush.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::direct_io::{AlignedBuffer, DirectWriter};
use crate::clock::Clock;
use crate::measure::latency::{LatencySummary, new_histogram};
use crate::sys;

/// The file is preallocated and then overwritten repeatedly, like a write-ahead log.
pub const FILE_BYTES: u64 = 64 << 20;
const SEQUENTIAL_BYTES: usize = 1 << 20;
const SEQUENTIAL_QUEUE_DEPTH: u32 = 4;

/// Removed when this value is dropped.
pub struct ScratchFile(PathBuf);

impl Drop for ScratchFile {
    fn drop(&mut self) {
        fs::remove_file(&self.0).ok();
    }
}

/// A file whose blocks have all been written, opened for direct I/O.
pub fn create_scratch_file(directory: &Path) -> io::Result<(ScratchFile, File)> {
    let path = directory.join(format!("millrace-bench-baseline-{}", std::process::id()));
    let scratch = ScratchFile(path);
    let filler = vec![1_u8; SEQUENTIAL_BYTES];
    let plain = File::create(&scratch.0)?;
    for offset in (0..FILE_BYTES).step_by(SEQUENTIAL_BYTES) {
        plain.write_all_at(&filler, offset)?;
    }
    plain.sync_all()?;
    let direct =
        OpenOptions::new().write(true).custom_flags(libc::O_DIRECT).open(&scratch.0).map_err(
            |error| {
                io::Error::new(
                    error.kind(),
                    format!("{} does not support direct I/O: {error}", directory.display()),
                )
            },
        )?;
    Ok((scratch, direct))
}

/// Bytes per second.
pub fn sequential_throughput(directory: &Path, duration: Duration) -> io::Result<f64> {
    let (_scratch, file) = create_scratch_file(directory)?;
    let buffer = AlignedBuffer::new(SEQUENTIAL_BYTES);
    let mut writes = DirectWriter::new(file, &buffer, SEQUENTIAL_QUEUE_DEPTH);
    let (clock, end_ns) = (Clock::start(), duration.as_nanos() as u64);
    let (mut offset, mut done) = (0, 0_u64);
    while clock.now_ns() < end_ns && !sys::is_interrupted() {
        while writes.in_flight() < SEQUENTIAL_QUEUE_DEPTH as usize {
            writes.write(offset, 0)?;
            offset = (offset + SEQUENTIAL_BYTES as u64) % FILE_BYTES;
        }
        writes.wait()?;
        done += SEQUENTIAL_BYTES as u64;
    }
    Ok(done as f64 / (clock.now_ns() as f64 / 1e9))
}

pub fn flush_latency(
    directory: &Path,
    size: usize,
    duration: Duration,
) -> io::Result<LatencySummary> {
    let (_scratch, file) = create_scratch_file(directory)?;
    let buffer = AlignedBuffer::new(size);
    let mut writes = DirectWriter::new(file, &buffer, 2);
    let (clock, end_ns) = (Clock::start(), duration.as_nanos() as u64);
    let mut latencies = new_histogram();
    let mut offset = 0;
    while clock.now_ns() < end_ns && !sys::is_interrupted() {
        let start_ns = clock.now_ns();
        writes.write(offset, 0)?;
        writes.wait()?;
        writes.flush(0)?;
        writes.wait()?;
        latencies.saturating_record(clock.now_ns() - start_ns);
        offset = (offset + size as u64) % FILE_BYTES;
    }
    Ok(LatencySummary::of(&latencies))
}
