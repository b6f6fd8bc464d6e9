//! The list of topics, and the partitions, groups and history of one.

mod changes;
mod settings;

use serde::Serialize;

use super::Route;
use super::visible::{ReadingGroup, Visible, VisibleTopic, range_s};
use crate::call::{Call, Reply};
use crate::error::ApiError;
use crate::host::{Operation, Resource};
use crate::monitor::Traffic;
use crate::paging::{Column, Key, Paging};

pub(super) const ROUTES: &[Route] = &[
    Route::get("topics", list),
    Route::get("topics/detail", detail),
    Route::get("topics/partitions", partitions),
    Route::get("topics/history", history),
    Route::get("topics/settings", settings::list),
    Route::post("topics/configure", settings::configure),
    Route::post("topics/create", changes::create),
    Route::post("topics/add-partitions", changes::add_partitions),
    Route::post("topics/delete", changes::delete),
];

#[derive(Serialize)]
struct TopicRow<'a> {
    name: &'a str,
    is_internal: bool,
    is_tiered: bool,
    partitions: usize,
    replication_factor: usize,
    under_replicated: usize,
    offline: usize,
    records: Option<i64>,
    size_bytes: Option<i64>,
    traffic: Traffic,
    groups: usize,
    lag: Option<i64>,
}

#[derive(Serialize)]
struct Detail<'a> {
    sampled_ms: i64,
    notices: &'a [String],
    topic: TopicRow<'a>,
    id: String,
    disk_bytes: Option<u64>,
    remote_bytes: Option<i64>,
    pending_upload_bytes: Option<i64>,
    groups: Vec<ReadingGroup<'a>>,
}

#[derive(Serialize)]
struct PartitionRow<'a> {
    partition: i32,
    leader: Option<i32>,
    replicas: &'a [i32],
    in_sync: &'a [i32],
    start_offset: Option<i64>,
    end_offset: Option<i64>,
    last_stable_offset: Option<i64>,
    size_bytes: Option<i64>,
    local_start_offset: Option<i64>,
    remote_bytes: Option<i64>,
    records_in: Option<f64>,
    /// What the filter searches.
    #[serde(skip)]
    label: String,
}

/// The number of groups that read a topic, and their largest lag.
type Readers = (usize, Option<i64>);

fn list(call: &Call<'_>) -> Result<Reply, ApiError> {
    let (paging, with_internal) = (Paging::of(call)?, call.flag("internal")?);
    // Other clients create and delete topics too.
    let (sampled, current) = (call.console.monitor.snapshot()?, call.console.host.topology()?);
    if sampled.topics.iter().map(|it| it.id).ne(current.topics.iter().map(|it| it.id)) {
        call.console.monitor.invalidate();
    }
    let visible = Visible::of(call)?;
    let readers = readers(&visible);
    let topics = visible.topics().filter(|it| with_internal || !it.topic.is_internal);
    let columns: &[Column<TopicRow<'_>>] = &[
        ("name", |it| Key::Text(it.name)),
        ("partitions", |it| Key::Number(it.partitions as f64)),
        ("replication_factor", |it| Key::Number(it.replication_factor as f64)),
        ("under_replicated", |it| Key::Number(it.under_replicated as f64)),
        ("offline", |it| Key::Number(it.offline as f64)),
        ("records", |it| Key::integer(it.records)),
        ("size_bytes", |it| Key::integer(it.size_bytes)),
        ("bytes_in", |it| Key::number(it.traffic.bytes_in)),
        ("bytes_out", |it| Key::number(it.traffic.bytes_out)),
        ("records_in", |it| Key::number(it.traffic.records_in)),
        ("groups", |it| Key::Number(it.groups as f64)),
        ("lag", |it| Key::integer(it.lag)),
    ];
    let page = paging.page(topics.map(|it| topic_row(it, &readers)).collect(), columns)?;
    page.reply(visible.snapshot.time_ms, &visible.snapshot.notices)
}

/// In the order of the snapshot's topics.
fn readers(visible: &Visible) -> Vec<Readers> {
    let mut readers = vec![(0, None); visible.snapshot.topics.len()];
    for read in visible.groups().flat_map(|group| &group.topics) {
        if let Some(index) = visible.snapshot.topic_index(&read.name) {
            let (groups, lag) = readers[index];
            readers[index] = (groups + 1, read.lag.records.max(lag));
        }
    }
    readers
}

fn topic_row<'a>(visible: VisibleTopic<'a>, readers: &[Readers]) -> TopicRow<'a> {
    let (topic, (groups, lag)) = (visible.topic, readers[visible.index]);
    // A reassignment adds replicas for a while.
    let replicas = topic.partitions.iter().map(|it| it.metadata.replicas.len()).min();
    TopicRow {
        name: &topic.name,
        is_internal: topic.is_internal,
        is_tiered: topic.partitions.iter().any(|it| it.log.is_some_and(|log| log.remote.is_some())),
        partitions: topic.partitions.len(),
        replication_factor: replicas.unwrap_or(0),
        under_replicated: topic.under_replicated(),
        offline: topic.offline(),
        records: topic.records(),
        size_bytes: visible.size_bytes(),
        traffic: visible.traffic(),
        groups,
        lag,
    }
}

/// What the user sees, including the topic `name` even if it is newer than the latest sample.
fn visible_with(call: &Call<'_>, name: &str) -> Result<Visible, ApiError> {
    // As in Kafka, the refusal does not tell whether the topic exists.
    if !call.may(Operation::Describe, Resource::Topic, name)? {
        return Err(ApiError::forbidden("You may not describe this topic."));
    }
    let console = call.console;
    if console.monitor.snapshot()?.topic(name).is_none()
        && console.host.topology()?.topics.iter().any(|it| it.name == name)
    {
        console.monitor.invalidate();
    }
    Visible::of(call)
}

fn unknown_topic() -> ApiError {
    ApiError::not_found("This topic does not exist.")
        .remedy("Check the name. It may have been deleted.")
}

fn detail(call: &Call<'_>) -> Result<Reply, ApiError> {
    let name = call.required("name")?;
    let visible = visible_with(call, name)?;
    let found = visible.find(name).ok_or_else(unknown_topic)?;
    let remote = found.topic.total(|log| log.remote.map_or(0, |it| it.size_bytes as i64));
    let pending = found.topic.total(|log| log.remote.map_or(0, |it| it.pending_bytes as i64));
    Reply::json(&Detail {
        sampled_ms: visible.snapshot.time_ms,
        notices: &visible.snapshot.notices,
        topic: topic_row(found, &readers(&visible)),
        id: found.topic.id.to_string(),
        disk_bytes: found.size_bytes().and(Some(found.topic.disk_bytes)),
        remote_bytes: found.size_bytes().and(remote),
        pending_upload_bytes: found.size_bytes().and(pending),
        groups: visible.groups_by_lag(&|group| Some(group.topic(name)?.lag)),
    })
}

fn partitions(call: &Call<'_>) -> Result<Reply, ApiError> {
    let (paging, name) = (Paging::of(call)?, call.required("name")?);
    let visible = visible_with(call, name)?;
    let found = visible.find(name).ok_or_else(unknown_topic)?;
    let rows = found.topic.partitions.iter().map(|it| PartitionRow {
        partition: it.metadata.index,
        leader: it.metadata.leader,
        replicas: &it.metadata.replicas,
        in_sync: &it.metadata.in_sync,
        start_offset: it.log.map(|log| log.start_offset),
        end_offset: it.log.map(|log| log.high_watermark),
        last_stable_offset: it.log.map(|log| log.last_stable_offset),
        size_bytes: it.log.filter(|_| found.shows_bytes).map(|log| log.size_bytes as i64),
        local_start_offset: it.log.and_then(|log| Some(log.remote?.local_start_offset)),
        remote_bytes: it
            .log
            .filter(|_| found.shows_bytes)
            .and_then(|log| Some(log.remote?.size_bytes as i64)),
        records_in: it.offsets_per_s,
        label: it.metadata.index.to_string(),
    });
    let columns: &[Column<PartitionRow<'_>>] = &[
        ("partition", |it| Key::Number(it.partition.into())),
        ("leader", |it| Key::number(it.leader.map(f64::from))),
        ("replicas", |it| Key::Number(it.replicas.len() as f64)),
        ("in_sync", |it| Key::Number(it.in_sync.len() as f64)),
        ("start_offset", |it| Key::integer(it.start_offset)),
        ("end_offset", |it| Key::integer(it.end_offset)),
        ("last_stable_offset", |it| Key::integer(it.last_stable_offset)),
        ("size_bytes", |it| Key::integer(it.size_bytes)),
        ("local_start_offset", |it| Key::integer(it.local_start_offset)),
        ("remote_bytes", |it| Key::integer(it.remote_bytes)),
        ("records_in", |it| Key::number(it.records_in)),
        ("label", |it| Key::Text(&it.label)),
    ];
    paging.page(rows.collect(), columns)?.reply(visible.snapshot.time_ms, &visible.snapshot.notices)
}

fn history(call: &Call<'_>) -> Result<Reply, ApiError> {
    let (range_s, name) = (range_s(call)?, call.required("name")?);
    let visible = visible_with(call, name)?;
    let found = visible.find(name).ok_or_else(unknown_topic)?;
    let mut chart = call.console.monitor.history().topics(&[found.topic.id], range_s);
    if !found.shows_bytes {
        chart.hide(|name| name.contains("bytes"));
    }
    Reply::json(&chart)
}
