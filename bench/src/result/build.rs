//! Computes the result of a run from what was recorded.

use super::client_limit::is_client_limited;
use super::notes::notes;
use super::{
    BrokerStats, ClientStats, DiskStats, EndToEndStats, LatencyQuantiles, PhaseSummary,
    ProduceStats, RunContext, RunResult, SCHEMA, TrafficStats, TransactionStats,
};
use crate::client::client_kind::ClientKind;
use crate::client::outcome::RunOutcome;
use crate::measure::latency::{LatencySummary, quantiles};
use crate::measure::recorder::{Phase, Recorder};
use crate::stages::fetch_breakdown::FetchBreakdown;
use crate::stages::produce_breakdown::ProduceBreakdown;
use crate::stages::window::StageWindow;

fn ratio(amount: f64, units: f64) -> Option<f64> {
    (units > 0.0).then(|| amount / units)
}

fn round(value: f64) -> f64 {
    (value * 1e4).round() / 1e4
}

impl RunResult {
    pub fn new(context: RunContext, outcome: &RunOutcome) -> Self {
        let RunContext { command, workload, target, broker_pids } = context;
        let RunOutcome { recorder, resource_usage, .. } = outcome;
        let measured_s = resource_usage.elapsed_ns as f64 / 1e9;
        let counters = &recorder.counters;
        let rate = |amount: u64| if measured_s > 0.0 { amount as f64 / measured_s } else { 0.0 };
        let gb = (counters.acked_bytes + counters.consumed_bytes) as f64 / 1e9;
        let requests = (counters.produce_requests + counters.fetch_requests) as f64;
        let has_batch_sizes = workload.client == ClientKind::Builtin;
        let traffic = |records: u64, bytes: u64, batch_bytes: u64, requests: u64| TrafficStats {
            records,
            bytes,
            requests,
            records_per_s: round(rate(records)),
            bytes_per_s: round(rate(bytes)),
            batch_bytes_per_s: has_batch_sizes.then(|| round(rate(batch_bytes))),
            requests_per_s: round(rate(requests)),
        };
        let produce = (workload.producers > 0).then(|| ProduceStats {
            latency_us: LatencySummary::of(&recorder.produce),
            service_time_us: LatencySummary::of(&recorder.service_time),
            traffic: traffic(
                counters.acked_records,
                counters.acked_bytes,
                counters.acked_batch_bytes,
                counters.produce_requests,
            ),
        });
        let consume = (workload.consumers > 0).then(|| {
            traffic(
                counters.consumed_records,
                counters.consumed_bytes,
                counters.consumed_batch_bytes,
                counters.fetch_requests,
            )
        });
        let client = client_stats(workload.client, outcome, measured_s, (gb, requests));
        let cores = (!workload.busy_poll).then_some(client.limiting_cores());
        let (device, written) = (&resource_usage.device, resource_usage.device.written_bytes);
        let stages = outcome.stages.as_ref().ok();
        let mut result = Self {
            schema: SCHEMA,
            kind: "run".into(),
            tool: concat!("millrace-bench ", env!("CARGO_PKG_VERSION")).into(),
            command,
            started_unix_ms: outcome.start_unix_ns / 1_000_000,
            incomplete_reason: outcome.abort_reason.clone(),
            target,
            measured_s: round(measured_s),
            produce,
            transactions: workload
                .transaction_records
                .map(|_| transaction_stats(recorder, measured_s)),
            end_to_end: EndToEndStats { latency_us: LatencySummary::of(&recorder.end_to_end) },
            consume,
            client,
            broker: broker_stats(broker_pids.first().copied(), outcome, measured_s, gb, requests),
            disk: DiskStats {
                written_bytes: written,
                read_bytes: device.read_bytes,
                written_per_produced_byte: ratio(written as f64, counters.acked_bytes as f64)
                    .map(round),
                writes_per_s: round(rate(device.writes)),
                flushes_per_s: round(rate(device.flushes)),
            },
            client_limited: is_client_limited(cores, counters),
            errors: recorder.error_count(),
            errors_by_name: recorder.errors.clone(),
            late_sends: counters.late_sends,
            late_sends_by_client: counters.late_sends_by_client,
            unsent: outcome.unsent,
            unacknowledged: outcome.unacknowledged,
            reconnects: outcome.reconnects,
            other_clients_records: outcome.other_clients_records,
            phases: phase_summaries(recorder),
            produce_stages: stages.and_then(ProduceBreakdown::of),
            fetch_stages: stages.and_then(fetch_stages),
            shards: stages.map(|it| it.shards.clone()).unwrap_or_default(),
            baseline: None,
            latency_quantiles: LatencyQuantiles {
                produce: quantiles(&recorder.produce),
                service_time: quantiles(&recorder.service_time),
                end_to_end: quantiles(&recorder.end_to_end),
            },
            notes: Vec::new(),
            seconds: recorder.seconds.clone(),
            workload,
        };
        result.notes = notes(&result, outcome);
        result
    }
}

fn fetch_stages(stages: &StageWindow) -> Option<FetchBreakdown> {
    let fetches = FetchBreakdown::of(stages.fetch.as_ref()?)?;
    let overhead_per_request = stages.overhead.map(|total| total.per(fetches.requests));
    Some(FetchBreakdown { overhead_per_request, ..fetches })
}

fn transaction_stats(recorder: &Recorder, measured_s: f64) -> TransactionStats {
    let transactions = &recorder.transactions;
    let committed = transactions.commit.len();
    TransactionStats {
        committed,
        committed_per_s: ratio(committed as f64, measured_s).map_or(0.0, round),
        commit_latency_us: LatencySummary::of(&transactions.commit),
        duration_us: LatencySummary::of(&transactions.duration),
        retries: transactions.retries,
    }
}

fn client_stats(
    kind: ClientKind,
    outcome: &RunOutcome,
    measured_s: f64,
    (gb, requests): (f64, f64),
) -> ClientStats {
    let RunOutcome { recorder, resource_usage, .. } = outcome;
    let cpu_s = resource_usage.client.cpu_us as f64 / 1e6;
    let cores = ratio(cpu_s, measured_s).unwrap_or(0.0);
    ClientStats {
        name: format!("{} {}", kind.name(), kind.version().unwrap_or_default()),
        cpu_s: round(cpu_s),
        cores: round(cores),
        busiest_thread_cores: resource_usage
            .busiest_thread_cpu_us
            .and_then(|cpu_us| ratio(cpu_us as f64 / 1e6, measured_s))
            .map(round),
        cpu_s_per_gb: ratio(cpu_s, gb).map(round),
        cpu_us_per_request: ratio(cpu_s * 1e6, requests).map(round),
        rss_max_bytes: resource_usage.client.rss_max_bytes,
        context_switches: resource_usage.client.context_switches,
        wakeup_latency_us: LatencySummary::of(&recorder.wakeup_latency),
    }
}

fn broker_stats(
    pid: Option<u32>,
    outcome: &RunOutcome,
    measured_s: f64,
    gb: f64,
    requests: f64,
) -> BrokerStats {
    let broker = outcome.resource_usage.broker;
    let cpu_s = broker.map(|broker| broker.cpu_us as f64 / 1e6);
    BrokerStats {
        pid,
        cpu_s: cpu_s.map(round),
        cores: cpu_s.and_then(|cpu_s| ratio(cpu_s, measured_s)).map(round),
        cpu_s_per_gb: cpu_s.and_then(|cpu_s| ratio(cpu_s, gb)).map(round),
        cpu_us_per_request: cpu_s.and_then(|cpu_s| ratio(cpu_s * 1e6, requests)).map(round),
        rss_bytes: broker.map(|broker| broker.rss_bytes),
        rss_max_bytes: broker.map(|broker| broker.rss_max_bytes),
        context_switches: broker.map(|broker| broker.context_switches),
        threads: broker.map(|broker| broker.threads),
        written_bytes: broker.map(|broker| broker.written_bytes),
        read_bytes: broker.map(|broker| broker.read_bytes),
        write_amplification: write_amplification(outcome).map(round),
        writes_awaited: outcome.complete_writes.is_some(),
    }
}

fn write_amplification(outcome: &RunOutcome) -> Option<f64> {
    let (written_bytes, acked_bytes) =
        match (&outcome.complete_writes, &outcome.resource_usage.broker) {
            (Some(writes), _) => (writes.written_bytes, writes.acked_bytes),
            (None, Some(broker)) => (broker.written_bytes, outcome.recorder.counters.acked_bytes),
            (None, None) => return None,
        };
    // The count is 0 if the kernel does not keep it or this user may not read it.
    ratio(written_bytes as f64, acked_bytes as f64).filter(|ratio| *ratio > 0.0)
}

fn phase_summaries(recorder: &Recorder) -> Vec<PhaseSummary> {
    let begin_ns = recorder.phases.first().map_or(0, |phase| phase.span.start);
    let to_seconds = |ns: u64| round(ns.saturating_sub(begin_ns) as f64 / 1e9);
    let summary = |phase: &Phase| PhaseSummary {
        from_s: to_seconds(phase.span.start),
        to_s: to_seconds(phase.span.end),
        acked_records: phase.acked_records,
        latency_us: LatencySummary::of(&phase.produce),
    };
    recorder.phases.iter().map(summary).collect()
}
