//! Tables that compare clusters.

use serde::Serialize;

use super::table;
use super::workload_row::WorkloadRow;
use crate::units::format;

/// A follower that was suspended while the others wrote.
#[derive(Debug, Serialize)]
pub struct CatchUpRow {
    pub target: String,
    /// What the follower copied: what it lacked, and what was produced until it was in sync.
    pub bytes: u64,
    /// What its disk can write and flush.
    pub disk_bytes_per_s: f64,
    pub seconds: f64,
    /// Median of the p99 latencies of each second, with all replicas in sync.
    pub p99_before_us: f64,
    /// The same while the follower caught up.
    pub p99_during_us: f64,
}

/// A cluster without clients.
#[derive(Debug, Serialize)]
pub struct IdleRow {
    pub target: String,
    /// Each has a replica on every broker.
    pub partitions: i32,
    /// By broker.
    pub cores: Vec<f64>,
}

#[derive(Debug, Default, Serialize)]
pub struct ClustersReport {
    pub workloads: Vec<WorkloadRow>,
    pub catch_up: Vec<CatchUpRow>,
    pub idle: Vec<IdleRow>,
}

impl WorkloadRow {
    fn cells(&self) -> [String; 7] {
        let optional =
            |value: Option<f64>| value.map_or("unknown".into(), |value| format!("{value:.2}"));
        [
            self.workload.clone(),
            self.target.clone(),
            format!("{:.0}", self.bytes_per_s / 1e6),
            format::micros(self.p50_us),
            format::micros(self.p99_us),
            optional(self.cpu_s_per_gb),
            optional(self.write_amplification),
        ]
    }

    /// The values of this row as multiples of another one.
    fn ratios(&self, other: &Self) -> [String; 7] {
        let ratio =
            |a: f64, b: f64| if b > 0.0 { format!("{:.2}", a / b) } else { "unknown".into() };
        let optional = |a: Option<f64>, b: Option<f64>| ratio(a.unwrap_or(0.0), b.unwrap_or(0.0));
        [
            self.workload.clone(),
            "ratio".into(),
            ratio(self.bytes_per_s, other.bytes_per_s),
            ratio(self.p50_us, other.p50_us),
            ratio(self.p99_us, other.p99_us),
            optional(self.cpu_s_per_gb, other.cpu_s_per_gb),
            optional(self.write_amplification, other.write_amplification),
        ]
    }
}

const WORKLOAD_HEADER: [&str; 7] =
    ["workload", "cluster", "MB/s", "p50", "p99", "CPU s/GB", "bytes written per byte"];
const CATCH_UP_HEADER: [&str; 7] = [
    "follower catches up",
    "GB",
    "seconds",
    "MB/s",
    "share of disk limit",
    "p99 before",
    "p99 meanwhile",
];
const IDLE_HEADER: [&str; 3] = ["idle cluster", "partitions", "cores per broker"];

impl ClustersReport {
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.workloads.is_empty() {
            let mut cells = vec![WORKLOAD_HEADER.map(str::to_owned)];
            for group in self.workloads.chunk_by(|a, b| a.workload == b.workload) {
                cells.extend(group.iter().map(WorkloadRow::cells));
                cells.extend(group[1..].iter().map(|other| group[0].ratios(other)));
            }
            lines.extend(table::format_rows(&cells));
        }
        if !self.catch_up.is_empty() {
            let row = |row: &CatchUpRow| {
                let bytes_per_s = row.bytes as f64 / row.seconds.max(0.001);
                [
                    row.target.clone(),
                    format!("{:.1}", row.bytes as f64 / 1e9),
                    format!("{:.1}", row.seconds),
                    format!("{:.0}", bytes_per_s / 1e6),
                    format!("{:.2}", bytes_per_s / row.disk_bytes_per_s.max(1.0)),
                    format::micros(row.p99_before_us),
                    format::micros(row.p99_during_us),
                ]
            };
            let mut cells = vec![CATCH_UP_HEADER.map(str::to_owned)];
            cells.extend(self.catch_up.iter().map(row));
            lines.push(String::new());
            lines.extend(table::format_rows(&cells));
        }
        if !self.idle.is_empty() {
            let row = |row: &IdleRow| {
                let cores: Vec<_> = row.cores.iter().map(|cores| format!("{cores:.3}")).collect();
                [row.target.clone(), row.partitions.to_string(), cores.join(", ")]
            };
            let mut cells = vec![IDLE_HEADER.map(str::to_owned)];
            cells.extend(self.idle.iter().map(row));
            lines.push(String::new());
            lines.extend(table::format_rows(&cells));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_are_followed_by_ratios() {
        let row = |target: &str, cpu_s_per_gb| WorkloadRow {
            workload: "bulk".into(),
            target: target.into(),
            bytes_per_s: 100e6,
            p50_us: 1_000.0,
            p99_us: 5_000.0,
            cpu_s_per_gb,
            cpu_us_per_request: None,
            write_amplification: Some(3.0),
        };
        let workloads =
            vec![row("millrace", Some(1.0)), row("Kafka", Some(4.0)), row("other", None)];
        let idle =
            vec![IdleRow { target: "millrace".into(), partitions: 3000, cores: vec![0.01, 0.02] }];
        let lines = ClustersReport { workloads, catch_up: Vec::new(), idle }.lines();
        let cells = |line: usize| -> Vec<&str> {
            lines[line].trim_matches('|').split('|').map(str::trim).collect()
        };
        assert_eq!(cells(2), ["bulk", "millrace", "100", "1.00 ms", "5.00 ms", "1.00", "3.00"]);
        assert_eq!(cells(5), ["bulk", "ratio", "1.00", "1.00", "1.00", "0.25", "1.00"]);
        assert_eq!(cells(6)[5], "unknown");
        assert_eq!(cells(10), ["millrace", "3000", "0.010, 0.020"]);
    }
}
