//! CPU time, memory, context switches and I/O of a process, read from `/proc`.

use std::fs;

use millrace_formats::proc_file::{named_field, stat_field};

/// `USER_HZ`, the unit of the CPU times in `/proc`.
const TICKS_PER_S: u64 = 100;

/// Totals since the start of a process. Values that are not readable are zero.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessSample {
    pub cpu_us: u64,
    pub rss_bytes: u64,
    pub rss_max_bytes: u64,
    /// Of the threads that are running now.
    pub context_switches: u64,
    /// Bytes written to the block layer.
    pub written_bytes: u64,
    /// Bytes read from the block layer.
    pub read_bytes: u64,
    pub threads: u64,
}

impl ProcessSample {
    /// The sum of several processes. `None` if there are none, or if one of them does not exist.
    pub fn read_all(pids: &[u32]) -> Option<Self> {
        let samples: Option<Vec<Self>> = pids.iter().map(|pid| Self::read(*pid)).collect();
        samples?.into_iter().reduce(|sum, sample| Self {
            cpu_us: sum.cpu_us + sample.cpu_us,
            rss_bytes: sum.rss_bytes + sample.rss_bytes,
            rss_max_bytes: sum.rss_max_bytes + sample.rss_max_bytes,
            context_switches: sum.context_switches + sample.context_switches,
            written_bytes: sum.written_bytes + sample.written_bytes,
            read_bytes: sum.read_bytes + sample.read_bytes,
            threads: sum.threads + sample.threads,
        })
    }

    /// `None` if the process does not exist.
    pub fn read(pid: u32) -> Option<Self> {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let io = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
        let context_switches = fs::read_dir(format!("/proc/{pid}/task"))
            .ok()?
            .flatten()
            .filter_map(|task| fs::read_to_string(task.path().join("status")).ok())
            .map(|status| {
                parse_field(&status, "voluntary_ctxt_switches:")
                    + parse_field(&status, "nonvoluntary_ctxt_switches:")
            })
            .sum();
        Some(Self {
            cpu_us: cpu_us(pid)?,
            rss_bytes: parse_field(&status, "VmRSS:") * 1024,
            rss_max_bytes: parse_field(&status, "VmHWM:") * 1024,
            threads: parse_field(&status, "Threads:"),
            written_bytes: parse_field(&io, "write_bytes:"),
            read_bytes: parse_field(&io, "read_bytes:"),
            context_switches,
        })
    }
}

/// User and system time of a process, with a resolution of 10 ms.
fn cpu_us(pid: u32) -> Option<u64> {
    let [user, system] = stat_fields(pid, [14, 15])?;
    Some((user + system) * (1_000_000 / TICKS_PER_S))
}

/// User and system time of several processes. `None` if there are none, or if one of them does not exist.
pub fn cpu_us_of_all(pids: &[u32]) -> Option<u64> {
    let times: Option<Vec<u64>> = pids.iter().map(|pid| cpu_us(*pid)).collect();
    times?.into_iter().reduce(|sum, time| sum + time)
}

/// The running processes that process `pid` has started.
pub fn children(pid: u32) -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|child| stat_fields(*child, [4]) == Some([u64::from(pid)])).collect()
}

/// Fields of `/proc/PID/stat` by their numbers in proc(5).
fn stat_fields<const N: usize>(pid: u32, numbers: [usize; N]) -> Option<[u64; N]> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut values = [0; N];
    for (value, number) in values.iter_mut().zip(numbers) {
        *value = stat_field(&stat, number)?;
    }
    Some(values)
}

fn parse_field(text: &str, name: &str) -> u64 {
    named_field(text, name).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_current_process() {
        let sample = ProcessSample::read(std::process::id()).expect("this process");
        assert!(sample.rss_bytes > 0 && sample.threads > 0);
        assert!(ProcessSample::read(u32::MAX).is_none());
        assert!(cpu_us_of_all(&[std::process::id(), u32::MAX]).is_none());
    }

    #[test]
    fn finds_the_children_of_a_process() {
        let child = std::process::Command::new("sleep").arg("60").spawn();
        let mut child = child.expect("a process");
        assert!(children(std::process::id()).contains(&child.id()));
        child.kill().expect("a running process");
        child.wait().expect("a killed process");
        assert!(!children(std::process::id()).contains(&child.id()));
    }
}
