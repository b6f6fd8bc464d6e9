//! The cluster as a whole: traffic, latency, brokers, disks, the quorum, and the groups that lag most.

use serde::Serialize;

use super::Route;
use super::visible::{ReadingGroup, Visible, may_describe_cluster, range_s};
use crate::call::{Call, Reply};
use crate::change::Command;
use crate::error::ApiError;
use crate::monitor::{Broker, Traffic, Trend};

pub(super) const ROUTES: &[Route] = &[
    Route::get("overview", overview),
    Route::get("overview/history", history),
    Route::get("overview/disk-history", disk_history),
    Route::get("overview/quorum", quorum),
];

const LAGGING_GROUPS: usize = 5;

#[derive(Serialize)]
struct Overview<'a> {
    sampled_ms: i64,
    notices: &'a [String],
    cluster_id: &'a str,
    may_describe_cluster: bool,
    is_empty: bool,
    first_record_command: String,
    topics: usize,
    partitions: usize,
    under_replicated: usize,
    offline: usize,
    groups: usize,
    size_bytes: Option<i64>,
    traffic: Traffic,
    produce_p99_ms: Option<f64>,
    brokers: Vec<BrokerRow<'a>>,
    disks: Vec<DiskRow<'a>>,
    lagging_groups: Vec<ReadingGroup<'a>>,
}

#[derive(Serialize)]
struct BrokerRow<'a> {
    id: i32,
    address: &'a str,
    rack: Option<&'a str>,
    state: &'a str,
    leaders: usize,
    replicas: usize,
    traffic: Traffic,
    version: Option<&'a str>,
    started_ms: Option<i64>,
    connections: Option<u64>,
    produce_p99_ms: Option<f64>,
}

#[derive(Serialize)]
struct DiskRow<'a> {
    broker: i32,
    path: &'a str,
    is_online: bool,
    total_bytes: Option<u64>,
    free_bytes: Option<u64>,
    trend: Trend,
    full_in_s: Option<f64>,
}

#[derive(Serialize)]
struct Quorum {
    leader: i32,
    epoch: i32,
    high_watermark: i64,
    nodes: Vec<QuorumNode>,
}

#[derive(Serialize)]
struct QuorumNode {
    id: i32,
    role: &'static str,
    lag: Option<i64>,
    last_fetch_ms: Option<i64>,
}

fn overview(call: &Call<'_>) -> Result<Reply, ApiError> {
    let visible = Visible::of(call)?;
    let snapshot = &*visible.snapshot;
    let topics: Vec<_> = visible.topics().filter(|it| !it.topic.is_internal).collect();
    let mut lagging_groups = visible.groups_by_lag(&|group| {
        Some(group.lag(&|topic| visible.topic(topic))).filter(|lag| lag.records > Some(0))
    });
    lagging_groups.truncate(LAGGING_GROUPS);
    let first_topic = topics.first().map_or("greetings", |it| &it.topic.name);
    let Command(producer) = Command::new(call, "console-producer").option("--topic", first_topic);
    Reply::json(&Overview {
        sampled_ms: snapshot.time_ms,
        notices: &snapshot.notices,
        cluster_id: &snapshot.cluster_id,
        may_describe_cluster: visible.cluster,
        is_empty: topics.iter().all(|it| it.topic.total(|log| log.high_watermark) == Some(0)),
        first_record_command: format!("echo hello | {producer}"),
        topics: topics.len(),
        partitions: topics.iter().map(|it| it.topic.partitions.len()).sum(),
        under_replicated: visible.topics().map(|it| it.topic.under_replicated()).sum(),
        offline: visible.topics().map(|it| it.topic.offline()).sum(),
        groups: visible.groups().count(),
        size_bytes: topics.iter().try_fold(0_i64, |sum, it| sum.checked_add(it.size_bytes()?)),
        traffic: if visible.is_everything() {
            snapshot.load.traffic
        } else {
            visible.topics().fold(Traffic::ZERO, |sum, it| sum.plus(it.traffic()))
        },
        produce_p99_ms: snapshot.load.produce.quantile_ms(0.99).filter(|_| visible.cluster),
        brokers: snapshot.brokers.iter().map(|broker| broker_row(&visible, broker)).collect(),
        disks: if visible.cluster { disks(call, &snapshot.brokers) } else { Vec::new() },
        lagging_groups,
    })
}

fn broker_row<'a>(visible: &Visible, broker: &'a Broker) -> BrokerRow<'a> {
    let Broker { metadata, report, load } = broker;
    let details = report.as_ref().filter(|_| visible.cluster);
    let partitions = || visible.topics().flat_map(|it| &it.topic.partitions).map(|it| &it.metadata);
    BrokerRow {
        id: metadata.id,
        address: &metadata.address,
        rack: metadata.rack.as_deref(),
        state: match report {
            _ if metadata.is_fenced => "fenced",
            Some(_) => "up",
            None => "silent",
        },
        leaders: partitions().filter(|it| it.leader == Some(metadata.id)).count(),
        replicas: partitions().filter(|it| it.replicas.contains(&metadata.id)).count(),
        traffic: if visible.is_everything() { load.traffic } else { Traffic::default() },
        version: details.map(|it| it.version.as_str()),
        started_ms: details.map(|it| it.started_ms),
        connections: details.map(|it| it.connections),
        produce_p99_ms: details.and(load.produce.quantile_ms(0.99)),
    }
}

fn disks<'a>(call: &Call<'_>, brokers: &'a [Broker]) -> Vec<DiskRow<'a>> {
    let history = call.console.monitor.history();
    let mut rows = Vec::new();
    for Broker { metadata, report, .. } in brokers {
        for disk in report.iter().flat_map(|it| &it.disks) {
            let forecast = disk.total_bytes.map(|it| history.forecast(metadata.id, &disk.path, it));
            let (trend, full_in_s) = forecast.unwrap_or((Trend::Unknown, None));
            rows.push(DiskRow {
                broker: metadata.id,
                path: &disk.path,
                is_online: disk.is_online,
                total_bytes: disk.total_bytes,
                free_bytes: disk.free_bytes,
                trend,
                full_in_s,
            });
        }
    }
    rows
}

fn history(call: &Call<'_>) -> Result<Reply, ApiError> {
    let (range_s, broker) = (range_s(call)?, call.number("broker")?);
    if let Some(id) = broker {
        check_broker(call, id)?;
    }
    let visible = Visible::of(call)?;
    let history = call.console.monitor.history();
    let mut chart = history.load(broker, range_s);
    if !visible.cluster {
        chart.hide(|_| true);
    }
    if !visible.is_everything() {
        // There are no series for a topic on one broker, so a broker's traffic becomes a gap.
        let ids: Vec<_> =
            visible.topics().filter(|_| broker.is_none()).map(|it| it.topic.id).collect();
        chart.replace(history.topics(&ids, range_s));
        if visible.topics().any(|it| !it.shows_bytes) {
            chart.hide(|name| name.contains("bytes"));
        }
    }
    Reply::json(&chart)
}

fn disk_history(call: &Call<'_>) -> Result<Reply, ApiError> {
    let (range_s, path) = (range_s(call)?, call.required("path")?);
    let broker = call.number("broker")?.unwrap_or(call.console.settings.node_id);
    check_broker(call, broker)?;
    Reply::json(&call.console.monitor.history().disk(broker, path, range_s))
}

fn check_broker(call: &Call<'_>, id: i32) -> Result<(), ApiError> {
    if !may_describe_cluster(call)? {
        return Err(ApiError::forbidden("The history of a broker needs Describe on the cluster."));
    }
    let found = call.console.monitor.snapshot()?.broker(id).map(|_| ());
    found.ok_or_else(|| ApiError::not_found(format!("The cluster has no broker {id}.")))
}

fn quorum(call: &Call<'_>) -> Result<Reply, ApiError> {
    let mut admin = call.admin();
    let log = admin.locator.find_leader(&mut admin.cluster)?.log;
    let mut nodes: Vec<QuorumNode> = Vec::new();
    for (replicas, role) in [(&log.current_voters, "follower"), (&log.observers, "observer")] {
        for replica in replicas {
            let (id, end) = (replica.replica_id, replica.log_end_offset);
            // The broker of a combined node observes the quorum in which its controller votes.
            if nodes.iter().all(|it| it.id != id) {
                nodes.push(QuorumNode {
                    id,
                    role: if id == log.leader_id { "leader" } else { role },
                    lag: (end >= 0).then_some(log.high_watermark.saturating_sub(end).max(0)),
                    last_fetch_ms: Some(replica.last_fetch_timestamp).filter(|it| *it >= 0),
                });
            }
        }
    }
    let (leader, epoch) = (log.leader_id, log.leader_epoch);
    Reply::json(&Quorum { leader, epoch, high_watermark: log.high_watermark, nodes })
}
