//! Measures what this machine can do without a broker: disk, loopback, CRC and memory. It is the upper bound for any
//! broker.

mod commit_latency;
mod cross_core;
pub mod direct_io;
pub mod disk;
pub mod flushed_writes;
pub mod loopback;
mod wake_ups;
mod write_threads;

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use millrace_formats::record::crc;
use serde::{Deserialize, Serialize};

use self::cross_core::CrossCoreCall;
use self::flushed_writes::{Blocks, FlushMethod, FlushedWrites, WritePattern};
use crate::measure::latency::LatencySummary;
use crate::sys;
use crate::units::format;

/// Duration per measurement if the baseline is part of another command.
pub const QUICK_DURATION: Duration = Duration::from_millis(700);

/// As much as the producers of the scenario bulk-produce have in flight.
const APPEND_BYTES_IN_FLIGHT: usize = 2 << 20;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Baseline {
    pub seconds_per_measurement: f64,
    pub directory: String,
    pub file_system: String,
    /// Direct writes of 1 MiB, four in flight, without flushes.
    pub disk_sequential_bytes_per_s: f64,
    /// The highest rate of `disk_flushed_writes`: the limit of a broker that flushes before it acknowledges.
    #[serde(default)]
    pub disk_flushed_bytes_per_s: f64,
    #[serde(default)]
    pub disk_flushed_writes: Vec<FlushedWrites>,
    /// Flushed writes to blocks that were not written before, 2 MiB in flight.
    #[serde(default)]
    pub disk_append_bytes_per_s: f64,
    /// A direct write of 4 KiB followed by a flush.
    pub disk_flush_4k_us: LatencySummary,
    /// A direct write of 128 KiB followed by a flush.
    pub disk_flush_128k_us: LatencySummary,
    /// From the time at which a record is due until it is flushed, at a constant rate and without a broker.
    #[serde(default)]
    pub commit_latency_us: LatencySummary,
    /// How late sleeping threads wake up.
    #[serde(default)]
    pub wake_up_idle_us: LatencySummary,
    /// The same while another thread writes and flushes 4 KiB at a time.
    #[serde(default)]
    pub wake_up_flushing_us: LatencySummary,
    /// If these threads were paused regularly, the time from one pause to the next.
    pub pause_period_us: Option<f64>,
    /// Waking a thread on another core, and being woken by its reply. Null with one core.
    pub cross_core_call: Option<CrossCoreCall>,
    /// 64 bytes in each direction over TCP.
    pub loopback_round_trip_us: LatencySummary,
    /// One connection, one direction, writes of 1 MiB.
    pub loopback_bytes_per_s: f64,
    /// CPU time of the thread that sends them.
    #[serde(default)]
    pub loopback_send_cpu_s_per_gb: f64,
    /// CRC-32C over 128 KiB, one core.
    pub crc32c_bytes_per_s: f64,
    /// A copy larger than the CPU caches, one core.
    pub copy_bytes_per_s: f64,
}

/// Creates temporary files in `directory`. Each measurement takes `duration`.
pub fn measure(
    directory: &Path,
    duration: Duration,
    patterns: &[WritePattern],
) -> io::Result<Baseline> {
    if !directory.is_dir() {
        let text = format!("{} is not a directory", directory.display());
        return Err(io::Error::new(io::ErrorKind::NotFound, text));
    }
    let throughput_of = |measure: fn(&Path, Duration) -> io::Result<f64>| {
        unless_interrupted(|| measure(directory, duration))
    };
    let flush_latency =
        |size| unless_interrupted(|| disk::flush_latency(directory, size, duration));
    let disk_flushed_writes = patterns
        .iter()
        .map(|pattern| {
            unless_interrupted(|| flushed_writes::measure(directory, *pattern, duration))
        })
        .collect::<io::Result<Vec<_>>>()?;
    let stream = unless_interrupted(|| loopback::stream(duration))?;
    let flushing = wake_ups::measure_during(duration, || flush_latency(4 << 10).map(drop))?;
    Ok(Baseline {
        disk_flushed_bytes_per_s: flushed_writes::limit(&disk_flushed_writes),
        disk_flushed_writes,
        seconds_per_measurement: duration.as_secs_f64(),
        directory: directory.display().to_string(),
        file_system: crate::target::filesystem::filesystem_type(directory).unwrap_or_default(),
        disk_sequential_bytes_per_s: throughput_of(disk::sequential_throughput)?,
        disk_append_bytes_per_s: throughput_of(|directory, duration| {
            flushed_writes::append_throughput(directory, APPEND_BYTES_IN_FLIGHT, duration)
        })?,
        commit_latency_us: unless_interrupted(|| commit_latency::measure(directory, duration))?,
        disk_flush_4k_us: flush_latency(4 << 10)?,
        disk_flush_128k_us: flush_latency(128 << 10)?,
        loopback_round_trip_us: unless_interrupted(|| loopback::round_trip_latency(duration))?,
        loopback_bytes_per_s: stream.bytes_per_s,
        loopback_send_cpu_s_per_gb: stream.send_cpu_s_per_gb,
        wake_up_idle_us: wake_ups::measure_during(duration, || Ok(()))?.delay_us,
        wake_up_flushing_us: flushing.delay_us,
        pause_period_us: flushing.pause_period_us,
        cross_core_call: unless_interrupted(|| cross_core::measure(duration))?,
        crc32c_bytes_per_s: throughput_of(|_, duration| Ok(crc_throughput(duration)))?,
        copy_bytes_per_s: throughput_of(|_, duration| Ok(copy_throughput(duration)))?,
    })
}

fn unless_interrupted<T>(measure: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let interrupted = || io::Error::other("interrupted");
    if sys::is_interrupted() {
        return Err(interrupted());
    }
    // Interrupted measurements end early, so their result is wrong.
    let result = measure();
    if sys::is_interrupted() { Err(interrupted()) } else { result }
}

#[expect(clippy::disallowed_methods, reason = "the measurement itself")]
fn throughput(duration: Duration, bytes: usize, mut work: impl FnMut()) -> f64 {
    let start = Instant::now();
    let mut rounds = 0;
    while start.elapsed() < duration && !sys::is_interrupted() {
        work();
        rounds += 1;
    }
    (rounds * bytes) as f64 / start.elapsed().as_secs_f64()
}

fn crc_throughput(duration: Duration) -> f64 {
    let bytes = vec![0x5a_u8; 128 << 10];
    let mut sum = 0;
    let rate =
        throughput(duration, bytes.len(), || sum ^= crc::append(0, std::hint::black_box(&bytes)));
    std::hint::black_box(sum);
    rate
}

fn copy_throughput(duration: Duration) -> f64 {
    let from = vec![0x5a_u8; 64 << 20];
    let mut to = vec![0_u8; from.len()];
    throughput(duration, from.len(), || std::hint::black_box(&mut to).copy_from_slice(&from))
}

pub fn format_lines(baseline: &Baseline) -> Vec<String> {
    let percentiles = |name: &str, summary: &LatencySummary| {
        let [p50, p99, p999, max] =
            [summary.p50, summary.p99, summary.p999, summary.max].map(format::micros);
        format!("{name:<34} p50 {p50:<9} p99 {p99:<9} p99.9 {p999:<9} max {max:<9}")
    };
    let latency = |name: &str, summary: &LatencySummary| {
        let rate = if summary.mean > 0.0 { 1e6 / summary.mean } else { 0.0 };
        format!("{} {rate:.0}/s", percentiles(name, summary))
    };
    let mut lines = vec![
        format!("disk at {} ({})", baseline.directory, baseline.file_system),
        format!(
            "{:<34} {}",
            "direct 1 MiB writes, no flush",
            format::byte_rate(baseline.disk_sequential_bytes_per_s)
        ),
        format!(
            "{:<34} {}",
            "limit of flushed writes",
            format::byte_rate(baseline.disk_flushed_bytes_per_s)
        ),
    ];
    lines.extend(baseline.disk_flushed_writes.iter().map(format_flushed_writes));
    lines.extend([
        format!(
            "{:<34} {}",
            "flushed appends, 256 KiB x 8",
            format::byte_rate(baseline.disk_append_bytes_per_s)
        ),
        latency("direct 4 KiB write and flush", &baseline.disk_flush_4k_us),
        latency("direct 128 KiB write and flush", &baseline.disk_flush_128k_us),
        percentiles("group commit, open loop, 2000/s", &baseline.commit_latency_us),
        percentiles("wake-up, idle disk", &baseline.wake_up_idle_us),
        percentiles("wake-up, during flushes", &baseline.wake_up_flushing_us),
        latency("loopback round trip, 64 bytes", &baseline.loopback_round_trip_us),
        format!(
            "{:<34} {}, sender CPU {:.2} s/GB",
            "loopback, one connection",
            format::byte_rate(baseline.loopback_bytes_per_s),
            baseline.loopback_send_cpu_s_per_gb
        ),
        format!("{:<34} {}", "CRC-32C, one core", format::byte_rate(baseline.crc32c_bytes_per_s)),
        format!("{:<34} {}", "memory copy, one core", format::byte_rate(baseline.copy_bytes_per_s)),
    ]);
    lines.extend(baseline.cross_core_call.map(|CrossCoreCall { cpu_us, elapsed_us, sleeps }| {
        let name = "wake-up of another core and reply";
        format!("{name:<34} CPU {cpu_us:.1} µs in both threads, {elapsed_us:.1} µs elapsed, {sleeps:.1} sleeps")
    }));
    lines.extend(baseline.pause_period_us.map(|period| {
        let period = format::micros(period);
        format!("note: during flushes, threads were paused every {period}; a CPU quota of the host or container is the likely cause")
    }));
    lines
}

fn format_flushed_writes(writes: &FlushedWrites) -> String {
    let WritePattern { write_bytes, queue_depth, flush, blocks } = writes.pattern;
    let flush = match (blocks, flush) {
        (Blocks::Written, FlushMethod::Group) => "group flush",
        (Blocks::Written, FlushMethod::EachWrite) => "each flushed",
        (Blocks::Reserved, _) => "appended",
        (Blocks::FilledAhead, _) => "filled ahead",
    };
    let name = format!("  {} KiB x {queue_depth}, {flush}", write_bytes >> 10);
    format!(
        "{name:<34} {:<11} flush p50 {:<9} p99 {:<9} max {}",
        format::byte_rate(writes.bytes_per_s),
        format::micros(writes.flush_us.p50),
        format::micros(writes.flush_us.p99),
        format::micros(writes.flush_us.max),
    )
}
