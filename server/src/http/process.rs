//! Statistics of this process from `/proc`.

use std::collections::BTreeMap;
use std::fs;

use millrace_formats::proc_file::{named_field, stat_field};
use rustix::param::clock_ticks_per_second;

/// Statistics of a process. Fields are `None` if the kernel does not provide them.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct ProcessStats {
    /// User and system time of all threads. Seconds.
    pub(super) cpu_s: Option<f64>,
    /// Start time, since the Unix epoch. Seconds.
    pub(super) start_s: Option<f64>,
    /// Resident memory. Bytes.
    pub(super) resident_bytes: Option<u64>,
    pub(super) threads: Option<u64>,
    pub(super) open_fds: Option<u64>,
}

impl ProcessStats {
    pub(super) fn current() -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let mut own = Self::parse(
            &read("/proc/self/stat"),
            &read("/proc/self/status"),
            &read("/proc/stat"),
            clock_ticks_per_second(),
        );
        own.open_fds = fs::read_dir("/proc/self/fd").ok().map(|fds| fds.count() as u64);
        own
    }

    fn parse(stat: &str, status: &str, machine: &str, ticks_per_s: u64) -> Self {
        let seconds = |number| Some(stat_field(stat, number)? as f64 / ticks_per_s.max(1) as f64);
        Self {
            // Fields of proc(5): utime (14), stime (15) and starttime (22).
            cpu_s: seconds(14).zip(seconds(15)).map(|(user, system)| user + system),
            start_s: seconds(22)
                .zip(named_field(machine, "btime "))
                .map(|(s, boot)| s + boot as f64),
            resident_bytes: named_field(status, "VmRSS:").map(|kib| kib * 1024),
            threads: named_field(status, "Threads:"),
            open_fds: None,
        }
    }
}

/// The bytes that the process has read from disks, and written to them.
pub(super) fn disk_bytes() -> [Option<u64>; 2] {
    let text = fs::read_to_string("/proc/self/io").unwrap_or_default();
    ["read_bytes:", "write_bytes:"].map(|name| named_field(&text, name))
}

/// How long some threads have run or waited for a core.
#[derive(Default)]
pub(super) struct BusyTimes {
    last_ns: BTreeMap<String, u64>,
    busiest_ns: u64,
}

impl BusyTimes {
    /// For the threads whose name has this start: their mean, and the sum of the busiest one between each two calls. Nanoseconds.
    pub(super) fn update(&mut self, name_start: &str) -> Option<[u64; 2]> {
        self.add(busy_ns(name_start)?)
    }

    fn add(&mut self, current: BTreeMap<String, u64>) -> Option<[u64; 2]> {
        let added = current
            .iter()
            .map(|(name, ns)| ns.saturating_sub(self.last_ns.get(name).copied().unwrap_or(0)));
        self.busiest_ns += added.max()?;
        let mean = current.values().sum::<u64>() / current.len() as u64;
        self.last_ns = current;
        (mean > 0).then_some([mean, self.busiest_ns])
    }
}

fn busy_ns(name_start: &str) -> Option<BTreeMap<String, u64>> {
    let mut by_name = BTreeMap::new();
    for thread in fs::read_dir("/proc/self/task").ok()?.flatten() {
        let read = |file| fs::read_to_string(thread.path().join(file)).ok();
        // A helper thread can have the name of its parent, which is listed first.
        if let Some(name) =
            read("comm").filter(|it| it.starts_with(name_start) && !by_name.contains_key(it))
        {
            let times = read("schedstat")?;
            by_name.insert(name, times.split(' ').take(2).flat_map(str::parse::<u64>).sum::<u64>());
        }
    }
    Some(by_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_thread_can_change() {
        let mut times = BusyTimes::default();
        let mut add = |a, b| times.add([("a".to_owned(), a), ("b".to_owned(), b)].into());
        assert_eq!([add(100, 0), add(100, 40)], [Some([50, 100]), Some([70, 140])]);
    }

    #[test]
    fn proc_files_are_parsed() {
        let stat = "7 (a) b (c) S 1 1 1 0 -1 4194304 5 6 7 8 250 150 0 0 20 0 9 0 1000 1 2";
        let status = "Name:\tx\nVmRSS:\t  12 kB\nThreads:\t9\n";
        let process = ProcessStats::parse(stat, status, "cpu 1\nbtime 1000000\n", 100);
        assert_eq!(process.cpu_s, Some(4.0));
        assert_eq!(process.start_s, Some(1_000_010.0));
        assert_eq!((process.resident_bytes, process.threads), (Some(12_288), Some(9)));
        assert_eq!(ProcessStats::parse("", "", "", 100), ProcessStats::default());
        let own = ProcessStats::current();
        assert!(own.open_fds.is_some_and(|fds| fds > 2) && own.start_s.is_some(), "{own:?}");
    }
}
