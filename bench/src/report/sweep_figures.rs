//! The figures that a sweep takes from its runs, and their tables.

use serde::Serialize;

use super::{table, workload_text};
use crate::compare::stats::median;
use crate::measure::latency::LatencySummary;
use crate::result::RunResult;
use crate::result::rates::{batch_bytes_per_s, cpu_s_per_gb, throughput};
use crate::stages::overhead::Overhead;
use crate::stages::shard_use;
use crate::sweep::{Sweep, SweepFigure, SweepPoint, SweptWorkload};
use crate::units::format::number;

#[derive(Serialize)]
pub struct FigureKind {
    /// In `result.json`.
    name: &'static str,
    column: &'static str,
    /// Of its plot.
    title: &'static str,
    #[serde(skip)]
    read: fn(&RunResult) -> Option<f64>,
}

pub const FIGURES: &[FigureKind] = &[
    FigureKind {
        name: "mb_per_s",
        column: "MB/s",
        title: "Throughput, MB/s",
        read: |run| Some(throughput(run)? / 1e6),
    },
    FigureKind {
        name: "cpu_s_per_gb",
        column: "CPU, s/GB",
        title: "CPU time of the brokers, s/GB",
        read: cpu_s_per_gb,
    },
    FigureKind {
        name: "p50_ms",
        column: "p50, ms",
        title: "Acknowledgement latency p50, ms",
        read: |run| Some(measured(&run.produce.as_ref()?.latency_us)?.p50 / 1e3),
    },
    FigureKind {
        name: "p99_ms",
        column: "p99, ms",
        title: "Acknowledgement latency p99, ms",
        read: |run| Some(measured(&run.produce.as_ref()?.latency_us)?.p99 / 1e3),
    },
    FigureKind {
        name: "end_to_end_p99_ms",
        column: "end to end p99, ms",
        title: "End-to-end latency p99, ms",
        read: |run| Some(measured(&run.end_to_end.latency_us)?.p99 / 1e3),
    },
    FigureKind {
        name: "cross_shard_messages_per_request",
        column: "messages",
        title: "Cross-shard messages per request",
        read: |run| Some(overhead(run)?.cross_shard_messages),
    },
    FigureKind {
        name: "wake_ups_per_request",
        column: "wake-ups",
        title: "Wake-ups of shards per request",
        read: |run| Some(overhead(run)?.wake_ups),
    },
    FigureKind {
        name: "active_shards",
        column: "active",
        title: "Active shards at the end of a run",
        read: |run| Some(run.shards.last()?.active.into()),
    },
    FigureKind {
        name: "read_per_delivered_byte",
        column: "read",
        title: "Bytes read from disk per byte delivered",
        read: |run| {
            Some(
                run.broker.read_bytes? as f64
                    / run.measured_s
                    / batch_bytes_per_s(run.consume.as_ref()?),
            )
        },
    },
    FigureKind {
        name: "response_kib",
        column: "response, KiB",
        title: "Mean Fetch response, KiB",
        read: |run| {
            run.consume.as_ref().map(|it| batch_bytes_per_s(it) / it.requests_per_s / 1024.0)
        },
    },
    FigureKind {
        name: "busiest_thread_cores",
        column: "client",
        title: "Busiest thread of the load generator, cores",
        read: |run| run.client.busiest_thread_cores,
    },
];

fn measured(latency: &LatencySummary) -> Option<&LatencySummary> {
    (latency.count > 0).then_some(latency)
}

/// For each Produce request, or for each Fetch request if there are no producers.
fn overhead(run: &RunResult) -> Option<Overhead> {
    match run.produce {
        Some(_) => run.produce_stages.as_ref()?.overhead_per_request,
        None => run.fetch_stages.as_ref()?.overhead_per_request,
    }
}

/// What distorts the figures of a point.
fn caveats(runs: &[RunResult]) -> impl Iterator<Item = &'static str> {
    let any = |holds: fn(&RunResult) -> bool| runs.iter().any(holds);
    let all = [
        (
            any(|run| run.client_limited),
            "the load generator was the bottleneck (raise --threads if cores are free)",
        ),
        (
            any(|run| run.unsent > 0),
            "the target fell behind, and the latencies omit unsent records",
        ),
        (any(|run| run.errors > 0), "requests have failed"),
        (any(|run| run.target.durability.guarantee == "memory"), "the data was not on a disk"),
    ];
    all.into_iter().filter_map(|(applies, text)| applies.then_some(text))
}

/// Adds a point for each of `targets`, from its `runs`.
pub fn add(workload: &mut SweptWorkload, shards: u16, targets: &[String], runs: &[Vec<RunResult>]) {
    workload.description =
        runs.iter().flatten().take(1).flat_map(workload_text::describe).collect();
    for (target, (name, runs)) in targets.iter().zip(runs).enumerate() {
        let figure = |kind: &FigureKind| {
            let runs: Vec<_> =
                runs.iter().filter_map(kind.read).filter(|it| it.is_finite()).collect();
            Some((kind.name.to_owned(), SweepFigure { median: median(&runs)?, runs }))
        };
        let figures = FIGURES.iter().filter_map(figure).collect();
        let (mut samples, mut offset_s) = (Vec::new(), 0.0);
        for run in runs {
            shard_use::append(&mut samples, &run.shards, offset_s);
            offset_s += run.seconds.last().map_or(0.0, |second| second.at_s);
        }
        workload.points.push(SweepPoint { shards, target, figures, shard_use: samples });
        workload.notes.extend(
            caveats(runs).map(|text| format!("{name} at millrace.shards={shards}: {text}")),
        );
    }
}

fn row(first: [&str; 2], cell: impl Fn(&FigureKind) -> String) -> [String; 2 + FIGURES.len()] {
    std::array::from_fn(|at| {
        first.get(at).map_or_else(|| cell(&FIGURES[at - first.len()]), |text| (*text).to_owned())
    })
}

/// A Markdown table of medians for each workload.
pub fn lines(sweep: &Sweep) -> Vec<String> {
    let mut lines = Vec::new();
    for workload in &sweep.workloads {
        let mut rows = vec![row(["shards", "target"], |kind| kind.column.to_owned())];
        for SweepPoint { shards, target, figures, .. } in &workload.points {
            let cell = |kind: &FigureKind| {
                figures.get(kind.name).map(|it| number(it.median)).unwrap_or_default()
            };
            rows.push(row(
                [&shards.to_string(), sweep.targets.get(*target).map_or("", String::as_str)],
                cell,
            ));
        }
        lines.extend([String::new(), workload.title.clone(), String::new()]);
        lines.extend(table::format_rows(&rows));
        lines.extend(workload.notes.iter().map(|note| format!("note: {note}")));
    }
    lines.extend(sweep.notes.iter().map(|note| format!("note: {note}")));
    lines
}
