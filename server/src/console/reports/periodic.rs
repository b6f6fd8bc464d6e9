//! The report that consoles sample: counters, disks, replicas and groups.

use std::collections::BTreeMap;

use millrace_console::report::{
    Answer, Bucket, GroupReport, Participant, Rebalance, RemoteTier, Replica, Report, ShareOffsets,
    TopicOffsets, TopicReport,
};
use millrace_coordinators::group::call::ListCall;
use millrace_coordinators::group::partition_for;
use millrace_coordinators::group::stats::GroupStats;
use millrace_engine::shard::call::CoordinatorError;
use millrace_engine::shard::inventory::PartitionStats;
use millrace_formats::types::{Clock, NodeId, TopicId, TopicPartition};
use millrace_io::event::race;
use millrace_metadata::MetadataImage;
use millrace_metadata::controller::topic_name::CONSUMER_OFFSETS;
use millrace_tiering::stats::TieringStats;

use super::Part;
use crate::api::Broker;
use crate::http::AdminState;
use crate::http::queue::{Inventory, take_inventory};
use crate::metrics::SentRecords;
use crate::stages::Histogram;

/// The most groups, committed offsets or share partitions of a shard.
const OFFSETS_MAX: usize = 200_000;
/// A coordinator that takes longer to answer counts as loading.
const LOADING_AFTER_MS: u64 = 200;

pub(super) struct ShardState {
    node_id: NodeId,
    started: Clock,
    is_recording: bool,
    is_loading_groups: bool,
    connections: u64,
    produce: Histogram,
    fetch: Histogram,
    produced: BTreeMap<TopicId, SentRecords>,
    inventory: Inventory,
}

impl ShardState {
    pub(super) async fn take(broker: &Broker) -> Box<Self> {
        let is_loading_groups = is_loading_groups(broker).await;
        let inventory = take_inventory(broker, OFFSETS_MAX).await;
        let (stages, image) = (broker.stages.borrow(), broker.image());
        Box::new(Self {
            node_id: broker.node_id(),
            started: broker.started,
            is_recording: broker.activity.is_on(),
            is_loading_groups,
            connections: broker.metrics.counters().totals().connections_open,
            produce: stages.produce.total.clone(),
            fetch: stages.fetch.total.clone(),
            produced: broker.activity.produced(&|topic| image.topics.by_id(topic).is_some()),
            inventory,
        })
    }
}

/// The inventory skips coordinators that are loading. They show only by making calls wait.
async fn is_loading_groups(broker: &Broker) -> bool {
    let (client, image, env) = (&broker.client, broker.image(), broker.client.env());
    let Some(topic) = image.topics.by_name(CONSUMER_OFFSETS) else { return false };
    let ask = async {
        for (partition, known) in (0..).zip(topic.partitions.iter()) {
            let id = TopicPartition { topic_id: topic.id, partition };
            if known.leader == broker.node_id() && client.owner(id) == client.shard() {
                let nothing = ListCall { states: Vec::new(), types: vec![String::new()] };
                if let Err(CoordinatorError::LoadInProgress) = client.call_group(id, nothing).await
                {
                    return true;
                }
            }
        }
        false
    };
    let timeout = async {
        env.sleep_until(env.now().plus_ms(LOADING_AFTER_MS)).await;
        true
    };
    race(ask, timeout).await
}

pub(super) fn join(node: Option<&AdminState>, parts: &[Part], answer: &mut Answer) {
    let shards = || parts.iter().filter_map(|part| Some((part, part.state.as_deref()?)));
    let Some((part, first)) = shards().min_by_key(|(_, state)| state.started.monotonic) else {
        return;
    };
    let topics = part
        .image
        .topics
        .iter_by_id()
        .map(|it| TopicReport { id: it.id, ..TopicReport::default() });
    let mut report = Report {
        version: millrace_version::NUMBER.to_owned(),
        started_ms: first.started.wall_ms,
        uptime_ms: part.clock.monotonic.ms_since(first.started.monotonic),
        is_recording: first.is_recording,
        problem: node.and_then(AdminState::problem),
        disks: node.map(AdminState::disks).unwrap_or_default(),
        certificates: node.map(AdminState::certificates).unwrap_or_default(),
        topics: topics.collect(),
        ..Report::default()
    };
    let (mut produce, mut fetch) = (Histogram::default(), Histogram::default());
    for (part, state) in shards() {
        produce.merge(&state.produce);
        fetch.merge(&state.fetch);
        report.connections += state.connections;
        add_topics(&part.image, state, &mut report.topics);
        let logs = part.image.topics.by_name(CONSUMER_OFFSETS).map_or(1, |it| it.partitions.len());
        report.groups.extend(state.inventory.groups.iter().flatten().map(|it| group(it, logs)));
        report.is_loading_groups |= state.is_loading_groups;
        add_share_offsets(&state.inventory, &mut report.share_offsets);
        answer.is_truncated |= state.inventory.has_more_groups
            || state.inventory.shares.progress().len() > OFFSETS_MAX;
    }
    if let Some(tiering) = shards().find_map(|(_, state)| state.inventory.tiering.as_ref()) {
        add_tiering(tiering, &mut report);
    }
    report.topics.retain(|it| !it.replicas.is_empty() || it.bytes_in > 0 || it.bytes_out > 0);
    (report.produce_latency, report.fetch_latency) = (buckets(&produce), buckets(&fetch));
    answer.report = report;
}

fn buckets(histogram: &Histogram) -> Vec<Bucket> {
    histogram.buckets().map(|(upper_ns, count)| Bucket { upper_ns, count }).collect()
}

fn add_topics(image: &MetadataImage, state: &ShardState, topics: &mut [TopicReport]) {
    let mut update = |id: TopicId, change: &dyn Fn(&mut TopicReport)| {
        if let Ok(at) = topics.binary_search_by_key(&id, |it| it.id) {
            change(&mut topics[at]);
        }
    };
    for (id, produced) in &state.produced {
        update(*id, &|topic| {
            topic.bytes_in += produced.bytes;
            topic.records_in += produced.records;
        });
    }
    for (id, counters) in &state.inventory.counters.topics {
        update(*id, &|topic| topic.bytes_out += counters.sent.bytes);
    }
    for stats in state.inventory.partitions.iter().flatten() {
        update(stats.id.topic_id, &|topic| {
            topic.replicas.extend(replica(image, state.node_id, stats))
        });
    }
}

fn add_tiering(stats: &TieringStats, report: &mut Report) {
    report.tiering_problem = stats.problem();
    for topic in &mut report.topics {
        for replica in &mut topic.replicas {
            let id = TopicPartition { topic_id: topic.id, partition: replica.partition };
            replica.remote = stats.partitions.get(&id).map(|it| RemoteTier {
                local_start_offset: it.local_start,
                size_bytes: it.remote_bytes,
                pending_bytes: it.pending_bytes,
            });
        }
    }
}

fn replica(image: &MetadataImage, node_id: NodeId, stats: &PartitionStats) -> Option<Replica> {
    let (log, known) = (stats.log?, image.topics.partition(stats.id)?);
    Some(Replica {
        partition: stats.id.partition,
        is_leader: known.leader == node_id,
        leader_epoch: known.leader_epoch,
        size_bytes: log.bytes,
        start_offset: log.log_start,
        high_watermark: log.high_watermark,
        last_stable_offset: log.last_stable,
        remote: None,
    })
}

fn group(stats: &GroupStats, logs: usize) -> GroupReport {
    let offsets = stats.offsets.iter().map(|(topic, partitions)| TopicOffsets {
        topic: topic.to_string(),
        partitions: partitions.clone(),
    });
    let rebalances = stats.rebalances.iter().map(|it| Rebalance {
        sequence: it.sequence,
        time_ms: it.time_ms,
        epoch: it.epoch,
        cause: it.cause.name().to_owned(),
        member: it.member.clone().map(|it| Participant {
            member_id: it.member_id,
            instance_id: it.instance_id,
            client_id: it.client_id,
            client_host: it.client_host,
        }),
        client_reason: it.client_reason.clone(),
    });
    GroupReport {
        name: stats.group_id.to_string(),
        kind: stats.group_type.name().to_owned(),
        state: stats.state.name().to_owned(),
        members: stats.members.try_into().unwrap_or(u32::MAX),
        offsets: offsets.collect(),
        rebalances: rebalances.collect(),
        partition: partition_for(&stats.group_id, logs as i32),
    }
}

fn add_share_offsets(inventory: &Inventory, all: &mut Vec<ShareOffsets>) {
    for (key, topic, offset) in inventory.shares.progress() {
        let position = (key.partition.partition, offset);
        match all.last_mut().filter(|it| *it.group == *key.group && it.offsets.topic == topic) {
            Some(last) => last.offsets.partitions.push(position),
            None => all.push(ShareOffsets {
                group: key.group.to_string(),
                offsets: TopicOffsets { topic: topic.to_owned(), partitions: vec![position] },
            }),
        }
    }
}
