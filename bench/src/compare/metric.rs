//! The metrics by which two targets are compared.

use crate::result::RunResult;

#[derive(Clone, Copy, Debug)]
pub struct Metric {
    pub name: &'static str,
    pub unit: &'static str,
    pub more_is_better: bool,
}

pub struct RunMetric {
    pub metric: Metric,
    /// `None` if the run did not measure it.
    pub read: fn(&RunResult) -> Option<f64>,
}

macro_rules! run_metric {
    ($name:literal, $unit:literal, $more:literal, $read:expr) => {
        RunMetric {
            metric: Metric { name: $name, unit: $unit, more_is_better: $more },
            read: $read,
        }
    };
}

fn if_recorded(summary: &crate::measure::latency::LatencySummary, value: f64) -> Option<f64> {
    (summary.count > 0).then_some(value)
}

pub const RUN_METRICS: &[RunMetric] = &[
    run_metric!("produce.records_per_s", "records/s", true, |run| {
        run.produce.as_ref().map(|produce| produce.traffic.records_per_s)
    }),
    run_metric!("produce.bytes_per_s", "bytes/s", true, |run| {
        run.produce.as_ref().map(|produce| produce.traffic.bytes_per_s)
    }),
    run_metric!("produce.requests_per_s", "requests/s", true, |run| {
        // In an open loop the request rate depends on the batching, not on what the target can do.
        let is_closed = run.workload.load_model == "closed";
        run.produce.as_ref().filter(|_| is_closed).map(|produce| produce.traffic.requests_per_s)
    }),
    run_metric!("transactions.committed_per_s", "transactions/s", true, |run| {
        run.transactions.as_ref().map(|transactions| transactions.committed_per_s)
    }),
    run_metric!("consume.bytes_per_s", "bytes/s", true, |run| {
        run.consume.as_ref().map(|consume| consume.bytes_per_s)
    }),
    run_metric!("produce.latency_us.p50", "us", false, |run| {
        run.produce.as_ref().and_then(|p| if_recorded(&p.latency_us, p.latency_us.p50))
    }),
    run_metric!("produce.latency_us.p99", "us", false, |run| {
        run.produce.as_ref().and_then(|p| if_recorded(&p.latency_us, p.latency_us.p99))
    }),
    run_metric!("produce.latency_us.p999", "us", false, |run| {
        run.produce.as_ref().and_then(|p| if_recorded(&p.latency_us, p.latency_us.p999))
    }),
    run_metric!("produce.latency_us.max", "us", false, |run| {
        run.produce.as_ref().and_then(|p| if_recorded(&p.latency_us, p.latency_us.max))
    }),
    run_metric!("transactions.commit_latency_us.p50", "us", false, |run| {
        let latency = &run.transactions.as_ref()?.commit_latency_us;
        if_recorded(latency, latency.p50)
    }),
    run_metric!("transactions.commit_latency_us.p99", "us", false, |run| {
        let latency = &run.transactions.as_ref()?.commit_latency_us;
        if_recorded(latency, latency.p99)
    }),
    run_metric!("transactions.duration_us.p50", "us", false, |run| {
        let latency = &run.transactions.as_ref()?.duration_us;
        if_recorded(latency, latency.p50)
    }),
    run_metric!("end_to_end.latency_us.p50", "us", false, |run| {
        if_recorded(&run.end_to_end.latency_us, run.end_to_end.latency_us.p50)
    }),
    run_metric!("end_to_end.latency_us.p99", "us", false, |run| {
        if_recorded(&run.end_to_end.latency_us, run.end_to_end.latency_us.p99)
    }),
    run_metric!("end_to_end.latency_us.p999", "us", false, |run| {
        if_recorded(&run.end_to_end.latency_us, run.end_to_end.latency_us.p999)
    }),
    run_metric!("broker.cpu_s_per_gb", "s/GB", false, |run| run.broker.cpu_s_per_gb),
    run_metric!("broker.cpu_us_per_request", "us/request", false, |run| run
        .broker
        .cpu_us_per_request),
    run_metric!("broker.rss_bytes", "bytes", false, |run| run.broker.rss_bytes.map(|b| b as f64)),
    run_metric!("broker.write_amplification", "bytes/byte", false, |run| run
        .broker
        .write_amplification),
    run_metric!("disk.written_per_produced_byte", "bytes/byte", false, |run| {
        // A broker that acknowledges from the page cache does most of its writing after the run.
        run.disk.written_per_produced_byte.filter(|_| run.target.durability.guarantee == "flushed")
    }),
];
