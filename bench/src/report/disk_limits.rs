//! A table that compares brokers with the limit of the disk.

use serde::Serialize;

use super::table;
use super::workload_row::WorkloadRow;
use crate::compare::stats::median;
use crate::result::RunResult;
use crate::units::format;

/// What the disk could write and flush between the runs of a workload. Bytes per second.
#[derive(Debug, Default)]
pub struct DiskMeasurements {
    /// The fastest way to write: to blocks that were written before.
    pub overwrites: Vec<f64>,
    /// To new blocks, with as many bytes in flight as the producers have.
    pub appends: Vec<f64>,
}

/// One workload with one target on one disk.
#[derive(Debug, Serialize)]
pub struct DiskLimitsRow {
    pub disk: String,
    #[serde(flatten)]
    pub medians: WorkloadRow,
    /// What the disk can write and flush. Null if the target was not limited by it.
    pub limit_bytes_per_s: Option<f64>,
    /// The same for new blocks, with as many bytes in flight as the producers have. Null for a limited disk.
    pub append_bytes_per_s: Option<f64>,
}

impl DiskLimitsRow {
    /// `None` without complete runs.
    pub fn new(
        [disk, workload, target]: [&str; 3],
        runs: &[RunResult],
        limits: &DiskMeasurements,
    ) -> Option<Self> {
        let summary = &runs.first()?.target;
        let is_exempt = summary.disk_limit.is_some_and(|limit| !limit.includes_page_cache)
            && summary.durability.guarantee == "page-cache";
        Some(Self {
            disk: disk.into(),
            medians: WorkloadRow::new(workload, target, runs)?,
            limit_bytes_per_s: median(&limits.overwrites).filter(|_| !is_exempt),
            append_bytes_per_s: median(&limits.appends),
        })
    }

    fn cells(&self) -> [String; HEADER.len()] {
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
            self.append_bytes_per_s.map(share).unwrap_or_default(),
            optional(medians.write_amplification, ""),
            format!("{} / {}", format::micros(medians.p50_us), format::micros(medians.p99_us)),
            optional(medians.cpu_s_per_gb, " s/GB"),
            optional(medians.cpu_us_per_request, " us"),
        ]
    }
}

const HEADER: [&str; 10] = [
    "disk",
    "workload",
    "target",
    "MB/s",
    "share of limit",
    "of appends",
    "bytes written per byte",
    "p50 / p99",
    "broker CPU",
    "per request",
];

/// A Markdown table with one line per row, and for each disk and workload the limits of the disk.
pub fn format_table(rows: &[DiskLimitsRow]) -> Vec<String> {
    let mut cells = vec![HEADER.map(str::to_owned)];
    for group in
        rows.chunk_by(|a, b| (&a.disk, &a.medians.workload) == (&b.disk, &b.medians.workload))
    {
        cells.extend(group.iter().map(DiskLimitsRow::cells));
        let limit = group.iter().find_map(|row| row.limit_bytes_per_s);
        let appends = group.iter().find_map(|row| row.append_bytes_per_s);
        for (name, bytes_per_s) in [("limit of the disk", limit), ("appends to the disk", appends)]
        {
            let Some((first, bytes_per_s)) = group.first().zip(bytes_per_s) else { continue };
            let mut line = [const { String::new() }; HEADER.len()];
            line[0].clone_from(&first.disk);
            line[1].clone_from(&first.medians.workload);
            line[2] = name.into();
            line[3] = format!("{:.0}", bytes_per_s / 1e6);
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
        DiskLimitsRow {
            disk: "local".into(),
            medians,
            limit_bytes_per_s,
            append_bytes_per_s: Some(95e6),
        }
    }

    #[test]
    fn table_has_the_share_of_the_limit() {
        let rows = [row("millrace", 90e6, Some(100e6)), row("Kafka 4.3.1", 200e6, None)];
        let lines = format_table(&rows);
        let cells = |line: usize| -> Vec<&str> {
            lines[line].trim_matches('|').split('|').map(str::trim).collect()
        };
        assert_eq!(lines.len(), 6);
        let expected =
            ["millrace", "90", "0.90", "0.95", "1.04", "1.50 ms / 20.00 ms", "0.50 s/GB"];
        assert_eq!(cells(2)[2..9], expected);
        assert_eq!(cells(3)[2..5], ["Kafka 4.3.1", "200", "not limited"]);
        assert_eq!(cells(4)[..4], ["local", "bulk-produce", "limit of the disk", "100"]);
        assert_eq!(cells(5)[2..4], ["appends to the disk", "95"]);
        assert!(lines.iter().all(|line| line.len() == lines[0].len()), "{lines:#?}");
    }
}
