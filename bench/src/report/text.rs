//! Renders a result as text.

use super::{stage_text, workload_text};
use crate::compare::comparison::Comparison;
use crate::measure::latency::LatencySummary;
use crate::measure::second_stats::SecondStats;
use crate::result::{RunResult, TrafficStats};
use crate::units::format;

fn format_percentiles(name: &str, summary: &LatencySummary) -> String {
    if summary.count == 0 {
        return format!("{name:<22} (not measured)");
    }
    format!(
        "{name:<22} p50 {:<10} p90 {:<10} p99 {:<10} p99.9 {:<10} p99.99 {:<10} max {}",
        format::micros(summary.p50),
        format::micros(summary.p90),
        format::micros(summary.p99),
        format::micros(summary.p999),
        format::micros(summary.p9999),
        format::micros(summary.max),
    )
}

/// One line per second of a run.
pub fn format_second(second: &SecondStats) -> String {
    let mut line = format!(
        "{:>6.1} s {} produced {:>9.0}/s {:>11}",
        second.at_s,
        if second.warmup { "warm-up " } else { "measured" },
        second.produced_records,
        format::byte_rate(second.produced_bytes as f64),
    );
    if second.produce_latency_us.count > 0 {
        let latency = &second.produce_latency_us;
        line += &format!(
            "  p50 {:<9} p99 {:<9} max {:<9}",
            format::micros(latency.p50),
            format::micros(latency.p99),
            format::micros(latency.max)
        );
    }
    if second.consumed_bytes > 0 {
        line += &format!("  consumed {:>11}", format::byte_rate(second.consumed_bytes as f64));
    }
    if second.errors > 0 {
        line += &format!("  errors {}", second.errors);
    }
    line
}

fn workload_lines(result: &RunResult) -> Vec<String> {
    let line = |(index, text)| format!("{:<12}{text}", if index == 0 { "workload:" } else { "" });
    workload_text::describe(result).into_iter().enumerate().map(line).collect()
}

/// `sides` are the merged runs of both targets.
pub fn format_comparison(comparison: &Comparison, sides: [&RunResult; 2]) -> Vec<String> {
    let mut lines = workload_lines(sides[0]);
    lines.extend(comparison.lines());
    let [a, b] = sides.map(|side| &side.notes);
    for (name, notes, others) in [("A", a, b), ("B", b, a)] {
        for note in notes.iter().filter(|note| !comparison.notes.contains(note)) {
            if !others.contains(note) {
                lines.push(format!("note: {name}: {note}"));
            } else if name == "A" {
                lines.push(format!("note: {note}"));
            }
        }
    }
    lines
}

pub fn format_summary(result: &RunResult) -> Vec<String> {
    let target = &result.target;
    let mut lines = vec![String::new()];
    lines.extend(workload_lines(result));
    lines.push(format!("target:     {}", super::save::run_label(result)));
    lines.push(format!(
        "durability: {} ({})",
        target.durability.guarantee, target.durability.description
    ));
    let produce_stages =
        result.produce_stages.iter().flat_map(|stages| stage_text::produce_lines(result, stages));
    let fetch_stages = result.fetch_stages.iter().flat_map(stage_text::fetch_lines);
    for section in [
        traffic_lines(result),
        produce_stages.chain(fetch_stages).collect(),
        resource_lines(result),
        problem_lines(result),
    ] {
        if !section.is_empty() {
            lines.push(String::new());
            lines.extend(section.iter().map(|line| line.trim_end().to_owned()));
        }
    }
    lines
}

fn traffic_lines(result: &RunResult) -> Vec<String> {
    let rates = |verb: &str, traffic: &TrafficStats| {
        format!(
            "{verb} {} records/s, {}, {} requests/s",
            format::rate(traffic.records_per_s),
            format::byte_rate(traffic.bytes_per_s),
            format::rate(traffic.requests_per_s),
        )
    };
    let mut lines = Vec::new();
    lines.extend(result.produce.iter().map(|produce| rates("produced", &produce.traffic)));
    lines.extend(result.consume.iter().map(|consume| rates("consumed", consume)));
    if let Some(transactions) = &result.transactions {
        lines.push(format!(
            "committed {} transactions/s; {} repeated because the previous transaction was not complete",
            format::rate(transactions.committed_per_s),
            format::count(transactions.retries, "request"),
        ));
        lines.push(format_percentiles("commit latency", &transactions.commit_latency_us));
        lines.push(format_percentiles("transaction duration", &transactions.duration_us));
    }
    if let Some(produce) = &result.produce {
        lines.push(format_percentiles("latency", &produce.latency_us));
        lines.push(format_percentiles("service time", &produce.service_time_us));
    }
    if result.end_to_end.latency_us.count > 0 {
        lines.push(format_percentiles("end-to-end latency", &result.end_to_end.latency_us));
    }
    if result.produce.is_some() {
        lines.push("  (latency: from the scheduled send to the acknowledgement; service time: from the actual send)".into());
    }
    for phase in &result.phases {
        let [from_s, to_s] = [phase.from_s, phase.to_s].map(|at_s| at_s + result.workload.warmup_s);
        let name = format!("latency {from_s:.1}-{to_s:.1} s");
        let records = format::count(phase.acked_records, "record");
        lines.push(format!("{} ({records})", format_percentiles(&name, &phase.latency_us)));
    }
    lines
}

fn cpu_usage(cores: f64, s_per_gb: Option<f64>, us_per_request: Option<f64>) -> String {
    let mut text = format!("CPU {cores:.3} cores");
    for (value, unit) in [(s_per_gb, "s/GB"), (us_per_request, "us/request")] {
        text.extend(value.map(|value| format!(", {value:.2} {unit}")));
    }
    text
}

fn resource_lines(result: &RunResult) -> Vec<String> {
    let (broker, client) = (&result.broker, &result.client);
    let mut lines = vec![match broker.cores.zip(broker.rss_bytes) {
        Some((cores, rss_bytes)) => format!(
            "broker {}; memory {} MiB",
            cpu_usage(cores, broker.cpu_s_per_gb, broker.cpu_us_per_request),
            rss_bytes >> 20
        ),
        None => {
            "broker CPU and memory are unknown (for a broker on this machine, use --broker-pid)"
                .into()
        }
    }];
    if let (Some(_), Some(amplification)) = (&result.produce, broker.write_amplification) {
        lines.push(format!(
            "broker wrote {amplification:.2} bytes to the disk per produced byte ({})",
            if broker.writes_awaited {
                "including what it wrote after the run"
            } else {
                "during the run; --await-writes includes what it writes later"
            }
        ));
    }
    let mut line = format!(
        "load generator ({}) {}",
        client.name,
        cpu_usage(client.cores, client.cpu_s_per_gb, client.cpu_us_per_request)
    );
    if client.wakeup_latency_us.count > 0 {
        let [p99, max] =
            [client.wakeup_latency_us.p99, client.wakeup_latency_us.max].map(format::micros);
        line += &format!("; wake-up latency p99 {p99}, max {max}");
    }
    lines.push(line);
    lines.push(format!(
        "all processes of this machine wrote {} to its disks, {:.0} writes/s, {:.0} flushes/s",
        format::byte_rate(result.disk.written_bytes as f64 / result.measured_s.max(1e-9)),
        result.disk.writes_per_s,
        result.disk.flushes_per_s
    ));
    lines
}

fn problem_lines(result: &RunResult) -> Vec<String> {
    let mut lines = vec![format!(
        "errors {}; records sent late {} ({} waited for the target), not sent {}, not acknowledged {}",
        result.errors,
        result.late_sends,
        result.late_sends.saturating_sub(result.late_sends_by_client),
        result.unsent,
        result.unacknowledged
    )];
    lines.extend(result.errors_by_name.iter().map(|(name, count)| format!("  {count} x {name}")));
    lines.extend(result.notes.iter().map(|note| format!("note: {note}")));
    lines
}
