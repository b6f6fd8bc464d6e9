//! The MBeans of requests and connections. A shard takes the place of a network processor.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_config::BrokerConfig;
use millrace_mbeans::table::{
    AcceptorBeans, ErrorBeans, ListenerBeans, RequestBeans, RequestStageBeans, RequestTimeBeans,
    STAGED_REQUESTS, SoftwareBeans,
};
use millrace_mbeans::{Distribution, Reading, Snapshot};

use crate::http::cluster_view::sum_errors;
use crate::http::queue::ShardReport;
use crate::metrics::Counters;
use crate::protocol::{ApiKey, ErrorCode};
use crate::stages::phases::Phases;

pub(super) fn put_counts(out: &mut Snapshot, counters: &[Arc<Counters>]) {
    let [_, _, consumer, follower] = STAGED_REQUESTS;
    for spec in ApiKey::ALL.iter().map(|api| api.spec()) {
        for version in spec.min..=spec.max {
            let mut put = |name: &str, count: u64| {
                if count > 0 {
                    out.put([&name, &version], RequestBeans { count: count.into() });
                }
            };
            put(spec.name, counters.iter().map(|it| it.by_version(spec.key, version)).sum());
            if spec.key == ApiKey::Fetch {
                put(consumer, counters.iter().map(|it| it.fetches(false, version)).sum());
                put(follower, counters.iter().map(|it| it.fetches(true, version)).sum());
            }
        }
    }
}

pub(super) fn put_errors(out: &mut Snapshot, reports: &[ShardReport]) {
    for ((api, code), count) in sum_errors(reports) {
        if let Some(error) = ErrorCode::from_code(code) {
            out.put([&api, &error.name()], ErrorBeans { count: count.into() });
        }
    }
}

pub(super) fn put_times(out: &mut Snapshot, reports: &[ShardReport]) {
    let [produce, fetch, consumer, follower] = STAGED_REQUESTS;
    let mut merged = BTreeMap::<&str, Phases>::new();
    for ShardReport { phases, .. } in reports {
        let [consumers, followers] = &phases.fetch;
        let staged = [
            (produce, &phases.produce),
            (fetch, consumers),
            (fetch, followers),
            (consumer, consumers),
            (follower, followers),
        ];
        for (name, more) in
            phases.others.iter().map(|(api, it)| (api.spec().name, it)).chain(staged)
        {
            merged.entry(name).or_default().merge(more);
        }
    }
    for (name, phases) in merged {
        let [request_queue, local, remote, response_queue, response_send, total] =
            phases.histograms.each_ref().map(|histogram| {
                let buckets =
                    histogram.buckets().map(|(ns, count)| ((ns / 1_000) as f64 / 1e3, count));
                Reading::Durations(Box::new(Distribution {
                    count: phases.count,
                    buckets: buckets.collect(),
                }))
            });
        out.put([&name], RequestTimeBeans { total, request_queue, response_send });
        if STAGED_REQUESTS.contains(&name) {
            out.put([&name], RequestStageBeans { local, remote, response_queue });
        }
    }
}

pub(super) fn put_connections(out: &mut Snapshot, config: &BrokerConfig, reports: &[ShardReport]) {
    for listener in &config.listeners {
        let mut blocked_ms = 0;
        for ShardReport { shard, sockets, .. } in reports {
            let counts = sockets.listeners.get(&*listener.name).copied().unwrap_or_default();
            blocked_ms += counts.blocked_ms;
            let beans = ListenerBeans {
                open: counts.open.into(),
                created: counts.created.into(),
                creation_rate: counts.created.into(),
                closed: counts.closed.into(),
                close_rate: counts.closed.into(),
            };
            out.put([&listener.name, shard], beans);
        }
        let blocked_ns = Reading::Number((blocked_ms as f64 * 1e6 / reports.len() as f64).round());
        out.put([&listener.name], AcceptorBeans { blocked_ns });
    }
    for ShardReport { shard, sockets, .. } in reports {
        for ([name, version, listener], count) in &sockets.software {
            out.put([name, version, listener, shard], SoftwareBeans { open: (*count).into() });
        }
    }
}
