//! Describes the workload of a result in words, for the terminal and the HTML page.

use crate::batch::compression::CompressionType;
use crate::client::group_protocol::GroupProtocol;
use crate::result::RunResult;
use crate::units::format;
use crate::workload::{AcquireMode, FetchFrom, ShareSpec, WorkloadSummary};

/// One line each for the producers, their settings, the consumers, and the time.
pub fn describe(result: &RunResult) -> Vec<String> {
    let workload = &result.workload;
    let mut lines = Vec::new();
    if workload.producers > 0 {
        lines.push(producers(workload, result.phases.len()));
        lines.push(producer_settings(workload));
    }
    lines.push(consumers(workload));
    lines.extend(workload.share.as_ref().map(share_settings));
    let threads = workload.threads.filter(|count| *count > 1);
    lines.extend(threads.map(|count| format!("{count} threads generated the load")));
    let warmup = if workload.warmup_s > 0.0 {
        format!("after {} s of warm-up", workload.warmup_s)
    } else {
        "without a warm-up".to_owned()
    };
    let each = if result.is_merged() { " in each run" } else { "" };
    lines.push(format!("measured for {:.1} s, {warmup}{each}", result.measured_s));
    lines
}

fn producers(workload: &WorkloadSummary, phases: usize) -> String {
    let rate = match workload.rate {
        None => "as fast as possible (closed loop)".to_owned(),
        Some(_) if phases > 1 => format!("in {phases} phases with different rates (open loop)"),
        Some(rate) => format!("at {} records/s (open loop)", format::rate(rate)),
    };
    format!(
        "{} writing records of {} to {} {rate}",
        format::count(workload.producers as u64, "producer"),
        record_sizes(&workload.record_size),
        format::count(workload.partitions as u64, "partition"),
    )
}

/// `sizes` has the syntax of `--record-size`, in bytes.
fn record_sizes(sizes: &str) -> String {
    let size = |text: &str| text.parse().map_or_else(|_| text.to_owned(), format::size);
    if let Some((low, high)) = sizes.split_once("..") {
        return format!("{} to {}", size(low), size(high));
    }
    let without_weight = |entry: &str| size(entry.split_once(':').map_or(entry, |(size, _)| size));
    sizes.split(',').map(without_weight).collect::<Vec<_>>().join(" or ")
}

fn producer_settings(workload: &WorkloadSummary) -> String {
    let acks = if workload.acks == -1 { "all".to_owned() } else { workload.acks.to_string() };
    let mut parts = vec![
        format!("acks={acks}"),
        format!("batches of up to {}", format::size(workload.batch_bytes as u64)),
        format!("up to {} in flight", format::count(workload.in_flight as u64, "request")),
    ];
    if workload.linger_us > 0.0 {
        parts.push(format!("linger {}", format::micros(workload.linger_us)));
    }
    if workload.keys != "none" {
        parts.push(format!("keys {}", workload.keys));
    }
    if workload.compression != CompressionType::None {
        parts.push(format!("{} compression", workload.compression));
    }
    if let Some((records, version)) = workload.transaction_records.zip(workload.transaction_version)
    {
        let records = format::count(records, "record");
        parts.push(format!("transactions of {records} (protocol version {version})"));
    } else if workload.idempotent {
        parts.push("idempotent".to_owned());
    }
    parts.join(", ")
}

fn consumers(workload: &WorkloadSummary) -> String {
    if workload.consumers == 0 {
        return "no consumers".to_owned();
    }
    let kind = if workload.share.is_some() { "share consumer" } else { "consumer" };
    let mut text = format::count(workload.consumers as u64, kind);
    match workload.groups {
        0 => {}
        1 => text += " in a group",
        groups => text += &format!(" in each of {groups} groups"),
    }
    if workload.group_protocol == GroupProtocol::Consumer {
        text += " with the consumer protocol";
    }
    text += " reading";
    if workload.producers == 0 {
        text += &format!(" {}", format::count(workload.partitions as u64, "partition"));
    }
    match workload.read_from.as_deref() {
        Some("latest") => text += " from the end of the log",
        Some("earliest") => text += " from the start of the log",
        Some("window") => text += " the last part of the log repeatedly",
        Some("prefill") => text += " once, after the prefill",
        _ => text += " the topic",
    }
    if workload.fetch_from == FetchFrom::Follower {
        text += ", on followers";
    }
    if let Some(rate) = workload.consume_rate {
        text += &format!(", at up to {} each", format::byte_rate(rate));
    }
    text
}

fn share_settings(spec: &ShareSpec) -> String {
    let records = format::count(spec.max_records.unsigned_abs().into(), "record");
    let mut parts = vec![match spec.acquire_mode {
        AcquireMode::BatchOptimized => format!("fetches of {records} in whole batches"),
        AcquireMode::RecordLimit => format!("fetches of at most {records}"),
    }];
    if spec.work_ns > 0 {
        parts.push(format!("{} of work per record", format::micros(spec.work_ns as f64 / 1e3)));
    }
    parts.extend(spec.group_configs.iter().map(|(name, value)| format!("{name}={value}")));
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_sizes_have_units() {
        assert_eq!(record_sizes("1024"), "1 KiB");
        assert_eq!(record_sizes("100..2048"), "100 bytes to 2 KiB");
        assert_eq!(record_sizes("200:70,1048576:5"), "200 bytes or 1 MiB");
    }
}
