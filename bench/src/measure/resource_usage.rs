//! Resources used by a run, as the difference of two samples.

use super::device::DeviceSample;
use super::process::ProcessSample;
use crate::clock::Clock;
use crate::sys::{self, Rusage};

/// What the machine had used at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResourceSample {
    /// Nanoseconds of the run's clock.
    pub at_ns: u64,
    client: Rusage,
    broker: Option<ProcessSample>,
    device: DeviceSample,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ResourceUsage {
    pub elapsed_ns: u64,
    /// The memory is the maximum.
    pub client: Rusage,
    /// Known only for the built-in client.
    pub busiest_thread_cpu_us: Option<u64>,
    /// All brokers together. `None` if their processes are unknown. The memory is that at the end.
    pub broker: Option<ProcessSample>,
    pub device: DeviceSample,
}

impl ResourceSample {
    pub fn take(clock: &Clock, brokers: &[u32]) -> Self {
        Self {
            at_ns: clock.now_ns(),
            client: sys::process_usage().unwrap_or_default(),
            broker: ProcessSample::read_all(brokers),
            device: DeviceSample::read(),
        }
    }

    pub fn since(&self, before: &Self) -> ResourceUsage {
        let broker = before.broker.zip(self.broker).map(|(before, after)| ProcessSample {
            cpu_us: after.cpu_us.saturating_sub(before.cpu_us),
            context_switches: after.context_switches.saturating_sub(before.context_switches),
            written_bytes: after.written_bytes.saturating_sub(before.written_bytes),
            read_bytes: after.read_bytes.saturating_sub(before.read_bytes),
            ..after
        });
        let device = |field: fn(&DeviceSample) -> u64| {
            field(&self.device).saturating_sub(field(&before.device))
        };
        ResourceUsage {
            elapsed_ns: self.at_ns.saturating_sub(before.at_ns),
            client: Rusage {
                cpu_us: self.client.cpu_us.saturating_sub(before.client.cpu_us),
                context_switches: self
                    .client
                    .context_switches
                    .saturating_sub(before.client.context_switches),
                rss_max_bytes: self.client.rss_max_bytes,
            },
            busiest_thread_cpu_us: None,
            broker,
            device: DeviceSample {
                written_bytes: device(|sample| sample.written_bytes),
                read_bytes: device(|sample| sample.read_bytes),
                writes: device(|sample| sample.writes),
                flushes: device(|sample| sample.flushes),
            },
        }
    }
}

impl ResourceUsage {
    pub fn add(&mut self, other: &Self) {
        self.elapsed_ns += other.elapsed_ns;
        self.client.cpu_us += other.client.cpu_us;
        self.client.context_switches += other.client.context_switches;
        self.client.rss_max_bytes = self.client.rss_max_bytes.max(other.client.rss_max_bytes);
        self.busiest_thread_cpu_us =
            self.busiest_thread_cpu_us.zip(other.busiest_thread_cpu_us).map(|(a, b)| a + b);
        self.broker = self.broker.zip(other.broker).map(|(mine, theirs)| ProcessSample {
            cpu_us: mine.cpu_us + theirs.cpu_us,
            context_switches: mine.context_switches + theirs.context_switches,
            written_bytes: mine.written_bytes + theirs.written_bytes,
            read_bytes: mine.read_bytes + theirs.read_bytes,
            rss_bytes: mine.rss_bytes.max(theirs.rss_bytes),
            rss_max_bytes: mine.rss_max_bytes.max(theirs.rss_max_bytes),
            threads: mine.threads.max(theirs.threads),
        });
        self.device.written_bytes += other.device.written_bytes;
        self.device.read_bytes += other.device.read_bytes;
        self.device.writes += other.device.writes;
        self.device.flushes += other.device.flushes;
    }
}
