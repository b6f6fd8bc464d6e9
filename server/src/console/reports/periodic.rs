//! The report that consoles sample: counters, disks, replicas and groups.

use std::collections::BTreeMap;

use millrace_console::report::{
    Answer, Bucket, GroupReport, Participant, Rebalance, Replica, Report, ShareOffsets,
    TopicOffsets, TopicReport,
};
use millrace_engine::group::stats::GroupStats;
use millrace_engine::io::Env;
use millrace_engine::metadata::MetadataImage;
use millrace_engine::shard::inventory::PartitionStats;
use millrace_engine::types::{Clock, NodeId, TopicId};

use super::Part;
use crate::admin::AdminState;
use crate::admin::queue::{Inventory, take_inventory};
use crate::api::Broker;
use crate::metrics::SentRecords;
use crate::stages::Histogram;

/// The most groups, committed offsets or share partitions of a shard.
const OFFSETS_MAX: usize = 200_000;

pub(super) struct ShardState {
    node_id: NodeId,
    started: Clock,
    is_recording: bool,
    connections: u64,
    produce: Histogram,
    fetch: Histogram,
    produced: BTreeMap<TopicId, SentRecords>,
    inventory: Inventory,
}

impl ShardState {
    pub(super) async fn take<E: Env>(broker: &Broker<E>) -> Box<Self> {
        let inventory = take_inventory(broker, OFFSETS_MAX).await;
        let (stages, image) = (broker.stages.borrow(), broker.image());
        Box::new(Self {
            node_id: broker.node_id(),
            started: broker.started,
            is_recording: broker.activity.is_on(),
            connections: broker.metrics.counters().totals().connections_open,
            produce: stages.produce.total.clone(),
            fetch: stages.fetch.total.clone(),
            produced: broker.activity.produced(&|topic| image.topics.by_id(topic).is_some()),
            inventory,
        })
    }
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
        report.groups.extend(state.inventory.groups.iter().flatten().map(group));
        add_share_offsets(&state.inventory, &mut report.share_offsets);
        answer.is_truncated |= state.inventory.has_more_groups
            || state.inventory.shares.progress().len() > OFFSETS_MAX;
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
    for (id, sent) in &state.inventory.counters.sent {
        update(*id, &|topic| topic.bytes_out += sent.bytes);
    }
    for stats in state.inventory.partitions.iter().flatten() {
        update(stats.id.topic_id, &|topic| {
            topic.replicas.extend(replica(image, state.node_id, stats))
        });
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
    })
}

fn group(stats: &GroupStats) -> GroupReport {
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
