//! Throughput of sequential direct writes that are flushed, which limits every broker that flushes before it acknowledges.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::direct_io::{ALIGN, AlignedBuffer, DirectWriter};
use super::disk::{FILE_BYTES, create_scratch_file};
use crate::clock::Clock;
use crate::measure::latency::{LatencySummary, new_histogram};
use crate::sys;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FlushMethod {
    /// While writes continue, one `fdatasync` after the other covers all writes that have completed.
    Group,
    /// Each write is flushed by itself (`RWF_DSYNC`).
    EachWrite,
}

/// The state of the blocks that are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Blocks {
    /// As in a recycled file.
    #[default]
    Written,
    /// As in a new segment. Each flush also has to record new extents.
    Reserved,
    /// Reserved, and filled with large writes just before their use. Those bytes do not count.
    FilledAhead,
}

/// How the writes of one measurement are made.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct WritePattern {
    pub write_bytes: usize,
    /// Number of writes in flight.
    pub queue_depth: u32,
    pub flush: FlushMethod,
    #[serde(default)]
    pub blocks: Blocks,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FlushedWrites {
    #[serde(flatten)]
    pub pattern: WritePattern,
    pub bytes_per_s: f64,
    /// Of an `fdatasync`, or of a write that is flushed by itself.
    pub flush_us: LatencySummary,
}

const SIZES: [usize; 5] = [4 << 10, 16 << 10, 128 << 10, 512 << 10, 1 << 20];
const QUEUE_DEPTHS: [u32; 2] = [1, 8];
const APPEND_QUEUE_DEPTH: u32 = 8;
/// For the comparison of all kinds of blocks.
const APPEND_BYTES: usize = 256 << 10;
const APPEND_QUEUE_DEPTHS: [u32; 3] = [1, APPEND_QUEUE_DEPTH, 32];
/// Limits the disk space of a measurement.
const APPENDS_MAX: u64 = 2048;
/// How many writes go to the blocks that are filled together.
const FILLED_WRITES: u64 = 32;

/// The patterns that usually reach the limit of a disk.
pub fn fastest_patterns() -> Vec<WritePattern> {
    let (queue_depth, blocks) = (8, Blocks::Written);
    vec![
        WritePattern { write_bytes: 512 << 10, queue_depth, flush: FlushMethod::Group, blocks },
        WritePattern { write_bytes: 128 << 10, queue_depth, flush: FlushMethod::EachWrite, blocks },
    ]
}

pub fn all_patterns() -> Vec<WritePattern> {
    let mut patterns = Vec::new();
    for flush in [FlushMethod::Group, FlushMethod::EachWrite] {
        for write_bytes in SIZES {
            let blocks = Blocks::Written;
            let with_depth = |queue_depth| WritePattern { write_bytes, queue_depth, flush, blocks };
            patterns.extend(QUEUE_DEPTHS.map(with_depth));
        }
    }
    for queue_depth in APPEND_QUEUE_DEPTHS {
        let (write_bytes, flush) = (APPEND_BYTES, FlushMethod::EachWrite);
        let with_blocks = |blocks| WritePattern { write_bytes, queue_depth, flush, blocks };
        patterns.extend([Blocks::Written, Blocks::Reserved, Blocks::FilledAhead].map(with_blocks));
    }
    patterns
}

/// The highest rate of these measurements, bytes per second.
pub fn limit(writes: &[FlushedWrites]) -> f64 {
    writes.iter().map(|writes| writes.bytes_per_s).fold(0.0, f64::max)
}

/// Measures the [`limit`] of the fastest patterns.
pub fn measure_limit(directory: &Path, duration: Duration) -> io::Result<f64> {
    let run = |pattern| measure(directory, pattern, duration);
    Ok(limit(&fastest_patterns().into_iter().map(run).collect::<io::Result<Vec<_>>>()?))
}

pub fn measure(
    directory: &Path,
    pattern: WritePattern,
    duration: Duration,
) -> io::Result<FlushedWrites> {
    let (_scratch, file) = create_scratch_file(directory)?;
    let offsets = offsets(&file, pattern)?;
    let buffer = AlignedBuffer::new(pattern.write_bytes);
    // One more operation for the flush.
    let writes = DirectWriter::new(file, &buffer, pattern.queue_depth + 1);
    let end_ns = duration.as_nanos() as u64;
    match pattern.flush {
        FlushMethod::Group => flush_in_groups(writes, pattern, offsets, end_ns),
        FlushMethod::EachWrite => flush_each_write(writes, pattern, offsets, end_ns),
    }
}

/// Where to write. It fills blocks before it returns the first of them, if the pattern asks for that.
type Offsets = Box<dyn Iterator<Item = io::Result<u64>>>;

fn offsets(
    file: &File,
    WritePattern { write_bytes, blocks, .. }: WritePattern,
) -> io::Result<Offsets> {
    if blocks == Blocks::Written {
        return Ok(Box::new((0..FILE_BYTES).step_by(write_bytes).cycle().map(Ok)));
    }
    match fallocate(file, FallocateFlags::empty(), FILE_BYTES, APPENDS_MAX * write_bytes as u64) {
        Err(Errno::OPNOTSUPP) => {}
        allocated => allocated?,
    }
    let (file, filler_bytes) = (file.try_clone()?, FILLED_WRITES as usize * write_bytes);
    let filler = (blocks == Blocks::FilledAhead).then(|| AlignedBuffer::new(filler_bytes));
    Ok(Box::new((0..APPENDS_MAX).map(move |number| {
        let offset = FILE_BYTES + number * write_bytes as u64;
        let due = filler.as_ref().filter(|_| number % FILLED_WRITES == 0);
        due.map_or(Ok(()), |filler| file.write_all_at(filler.as_ref(), offset)).map(|()| offset)
    })))
}

/// Bytes per second of flushed writes to reserved blocks. This limits a broker that writes each byte once, if its producers wait for
/// responses when `bytes_in_flight` are not acknowledged.
pub fn append_throughput(
    directory: &Path,
    bytes_in_flight: usize,
    duration: Duration,
) -> io::Result<f64> {
    let pattern = WritePattern {
        write_bytes: (bytes_in_flight / APPEND_QUEUE_DEPTH as usize).next_multiple_of(ALIGN),
        queue_depth: APPEND_QUEUE_DEPTH,
        flush: FlushMethod::EachWrite,
        blocks: Blocks::Reserved,
    };
    Ok(measure(directory, pattern, duration)?.bytes_per_s)
}

fn flush_in_groups(
    mut writes: DirectWriter<'_>,
    pattern: WritePattern,
    mut offsets: Offsets,
    end_ns: u64,
) -> io::Result<FlushedWrites> {
    const WRITE: u64 = 0;
    const FLUSH: u64 = 1;
    let mut latencies = new_histogram();
    let (clock, write_bytes) = (Clock::start(), pattern.write_bytes as u64);
    let mut in_flight = 0;
    // Bytes that no flush covers yet, that the running flush covers, and that have been flushed.
    let (mut written, mut flushing, mut flushed) = (0, 0, 0);
    let mut flush_start_ns = 0;
    while clock.now_ns() < end_ns && !sys::is_interrupted() {
        while in_flight < pattern.queue_depth
            && let Some(offset) = offsets.next()
        {
            writes.write(offset?, WRITE)?;
            in_flight += 1;
        }
        if flushing == 0 && written > 0 {
            flush_start_ns = clock.now_ns();
            writes.flush(FLUSH)?;
            flushing = std::mem::take(&mut written);
        }
        if writes.in_flight() == 0 {
            break;
        }
        match writes.wait()? {
            Some(WRITE) => {
                in_flight -= 1;
                written += write_bytes;
            }
            Some(_) => {
                latencies.saturating_record(clock.now_ns() - flush_start_ns);
                flushed += std::mem::take(&mut flushing);
            }
            None => {}
        }
    }
    Ok(FlushedWrites {
        pattern,
        bytes_per_s: flushed as f64 / (clock.now_ns() as f64 / 1e9),
        flush_us: LatencySummary::of(&latencies),
    })
}

/// Writes at `offsets` until they or the time run out.
fn flush_each_write(
    mut writes: DirectWriter<'_>,
    pattern: WritePattern,
    mut offsets: Offsets,
    end_ns: u64,
) -> io::Result<FlushedWrites> {
    let mut latencies = new_histogram();
    let (clock, write_bytes) = (Clock::start(), pattern.write_bytes as u64);
    let mut flushed = 0;
    // Writes that can be started, and when the others were.
    let mut idle: Vec<u64> = (0..u64::from(pattern.queue_depth)).collect();
    let mut start_ns = vec![0; idle.len()];
    while clock.now_ns() < end_ns && !sys::is_interrupted() {
        while let Some(slot) = idle.pop()
            && let Some(offset) = offsets.next()
        {
            start_ns[slot as usize] = clock.now_ns();
            writes.write_durably(offset?, slot)?;
        }
        if writes.in_flight() == 0 {
            break;
        }
        if let Some(slot) = writes.wait()? {
            latencies.saturating_record(clock.now_ns() - start_ns[slot as usize]);
            flushed += write_bytes;
            idle.push(slot);
        }
    }
    Ok(FlushedWrites {
        pattern,
        bytes_per_s: flushed as f64 / (clock.now_ns() as f64 / 1e9),
        flush_us: LatencySummary::of(&latencies),
    })
}
