//! A table that compares brokers with the limit of the disk.

use serde::Serialize;

use super::table;
use super::workload_row::WorkloadRow;
use crate::compare::stats::median;
use crate::result::RunResult;
use crate::units::format;

/// One workload with one target on one disk.
#[derive(Debug, Serialize)]
pub struct DiskLimitsRow {
    pub disk: String,
    #[serde(flatten)]
    pub medians: WorkloadRow,
    /// What the disk can write and flush. Null if the target was not limited by it.
    pub limit_bytes_per_s: Option<f64>,
}

impl DiskLimitsRow {
    /// `limits` are the measurements of the disk between the runs, in bytes per second. `None` without complete runs.
    pub fn new(
        [disk, workload, target]: [&str; 3],
        runs: &[RunResult],
        limits: &[f64],
    ) -> Option<Self> {
        let summary = &runs.first()?.target;
        let is_exempt = summary.disk_limit.is_some_and(|limit| !limit.includes_page_cache)
            && summary.durability.guarantee == "page-cache";
        Some(Self {
            disk: disk.into(),
            medians: WorkloadRow::new(workload, target, runs)?,
            limit_bytes_per_s: median(limits).filter(|_| !is_exempt),
        })
    }

    fn cells(&self) -> [String; 9] {
        let medians = &self.medians;
        let share = |limit: f64| format!("{:.2}", medians.bytes_per_s / limit.max(1.0));
        let optional = |value: Option<f64>, unit: &str| {
            value.map_or_else(|| "unknown".into(), |value| format!("{value:.2}{unit}"))
        };
        [
            self.disk.clone(),
            medians.workload.clone(),
            medians.target.clone(),
            format!("{:.0}", medians.bytes_per_s / 1e6),
            self.limit_bytes_per_s.map_or_else(|| "not limited".into(), share),
            optional(medians.write_amplification, ""),
            format!("{} / {}", format::micros(medians.p50_us), format::micros(medians.p99_us)),
            optional(medians.cpu_s_per_gb, " s/GB"),
            optional(medians.cpu_us_per_request, " us"),
        ]
    }
}

const HEADER: [&str; 9] = [
    "disk",
    "workload",
    "target",
    "MB/s",
    "share of limit",
    "bytes written per byte",
    "p50 / p99",
    "broker CPU",
    "per request",
];

/// A Markdown table with one line per row, and for each disk and workload the limit of the disk.
pub fn format_table(rows: &[DiskLimitsRow]) -> Vec<String> {
    let mut cells = vec![HEADER.map(str::to_owned)];
    for group in
        rows.chunk_by(|a, b| (&a.disk, &a.medians.workload) == (&b.disk, &b.medians.workload))
    {
        cells.extend(group.iter().map(DiskLimitsRow::cells));
        let limits: Vec<f64> = group.iter().filter_map(|row| row.limit_bytes_per_s).collect();
        if let (Some(first), Some(limit)) = (group.first(), median(&limits)) {
            let mut line = [const { String::new() }; 9];
            line[0].clone_from(&first.disk);
            line[1].clone_from(&first.medians.workload);
            line[2] = "limit of the disk".into();
            line[3] = format!("{:.0}", limit / 1e6);
            cells.push(line);
        }
    }
    table::format_rows(&cells)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(target: &str, bytes_per_s: f64, limit_bytes_per_s: Option<f64>) -> DiskLimitsRow {
        let medians = WorkloadRow {
            workload: "bulk-produce".into(),
            target: target.into(),
            bytes_per_s,
            write_amplification: Some(1.04),
            p50_us: 1500.0,
            p99_us: 20_000.0,
            cpu_s_per_gb: Some(0.5),
            cpu_us_per_request: None,
        };
        DiskLimitsRow { disk: "local".into(), medians, limit_bytes_per_s }
    }

    #[test]
    fn table_has_the_share_of_the_limit() {
        let rows = [row("millrace", 90e6, Some(100e6)), row("Kafka 4.3.1", 200e6, None)];
        let lines = format_table(&rows);
        let cells = |line: usize| -> Vec<&str> {
            lines[line].trim_matches('|').split('|').map(str::trim).collect()
        };
        assert_eq!(lines.len(), 5);
        let expected = ["millrace", "90", "0.90", "1.04", "1.50 ms / 20.00 ms", "0.50 s/GB"];
        assert_eq!(cells(2)[2..8], expected);
        assert_eq!(cells(3)[2..5], ["Kafka 4.3.1", "200", "not limited"]);
        assert_eq!(cells(4)[..4], ["local", "bulk-produce", "limit of the disk", "100"]);
        assert!(lines.iter().all(|line| line.len() == lines[0].len()), "{lines:#?}");
    }
}
