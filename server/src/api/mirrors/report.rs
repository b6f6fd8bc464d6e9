//! What this broker knows of its mirrors, for the command, the metrics, `health` and the console.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use millrace_engine::shard::call::{GetProducers, MirrorError, MirroredLog, ProducerInfo};
use millrace_formats::codec::Str;
use millrace_formats::types::{ProducerId, TimestampMs, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::mirrors::{
    Mark, Mirror, MirroredTopic, is_public_setting, producer_id_mask,
};

use super::led::{self, Led};
use super::state::Runner;
use super::transitions::decode_transactions;
use crate::api::{Broker, on_shard};
use crate::fanout::Scatter;
use crate::mirror::plan::Status;
use crate::mirror::source::check;
use crate::protocol::messages::millrace_mirror::{
    MirrorComparison, MirrorPartitionReport, MirrorProducer, MirrorReport, MirrorSetting,
    MirrorTopicReport,
};

/// The threshold of the alert `MillraceMirrorLagging`.
const LAG_MS_MAX: i64 = 300_000;

/// Describes one mirror, or all if the name is empty.
pub(crate) async fn describe(broker: &Rc<Broker>, name: &str) -> Vec<MirrorReport> {
    if Mirror::all(&broker.image().configs).next().is_none() {
        return Vec::new();
    }
    let name = name.to_owned();
    let describe = |broker: Rc<Broker>| async move {
        let (image, mut reports) = (broker.image(), Vec::new());
        for mirror in Mirror::all(&image.configs).filter(|it| name.is_empty() || it.name == name) {
            reports.push(describe_mirror(&broker, &image, mirror).await);
        }
        reports
    };
    on_shard(broker, 0, describe).await
}

/// The last comparison of a mirror with its source.
pub(super) async fn comparison(broker: &Rc<Broker>, mirror: Str) -> MirrorComparison {
    let last = move |broker: Rc<Broker>| async move {
        broker.mirrors.runner(&mirror)?.comparison.borrow().clone()
    };
    on_shard(broker, 0, last).await.unwrap_or(MirrorComparison { count: 0, ..Default::default() })
}

async fn describe_mirror(
    broker: &Rc<Broker>,
    image: &MetadataImage,
    mirror: Mirror<'_>,
) -> MirrorReport {
    let runner = broker.mirrors.runner(mirror.name).unwrap_or_default();
    let led = led::partitions(broker, image, mirror.name);
    let mut witnesses = witnesses(broker, image, mirror.name, &led).await;
    let logs = led::inspect(broker, &runner, led).await;
    let (mask, now_ms) =
        (producer_id_mask(mirror.source_id(), &broker.cluster_id), broker.client.env().wall_ms());
    let mut by_topic = BTreeMap::<_, Vec<_>>::new();
    for (partition, log, status) in logs {
        let mut report = describe_partition(&runner, &partition, &log, status, now_ms);
        report.producers = witnesses.remove(&partition.id).unwrap_or_default();
        report.producers.retain(|it| report.transactions.iter().all(|own| own.id != it.id));
        report.producers.iter_mut().chain(&mut report.transactions).for_each(|it| it.id ^= mask);
        by_topic.entry(partition.link.name).or_default().push(report);
    }
    let topics = MirroredTopic::of_mirror(&image.configs, mirror.name).filter_map(|link| {
        let partition_count =
            i32::try_from(image.topics.by_name(link.name)?.partitions.len()).ok()?;
        Some(MirrorTopicReport {
            name: link.name.into(),
            state: link.state().name().into(),
            source_id: link.source_id(),
            partition_count,
            ends: (0..partition_count).map_while(|index| link.mark(Mark::End, index)).collect(),
            groups: runner.groups.borrow().get(link.name).cloned().unwrap_or_default(),
            partitions: by_topic.remove(link.name).unwrap_or_default(),
        })
    });
    let settings = mirror.settings().into_iter().map(|(name, value)| MirrorSetting {
        value: is_public_setting(&name).then(|| value.into()),
        name: name.into(),
    });
    MirrorReport {
        name: mirror.name.into(),
        source_id: mirror.source_id().into(),
        settings: settings.collect(),
        patterns: mirror.patterns().map(Str::from).collect(),
        surveys: runner.surveys.get(),
        problems: runner.problems.borrow().iter().map(Str::from).collect(),
        topics: topics.collect(),
        comparison: MirrorComparison::default(),
    }
}

fn describe_partition(
    runner: &Runner,
    partition: &Led<'_>,
    log: &MirroredLog,
    status: Status,
    now_ms: TimestampMs,
) -> MirrorPartitionReport {
    let (link, index) = (partition.link, partition.id.partition);
    let (lag, has_ended) =
        (runner.lags.borrow().get(&partition.id).copied(), link.has(Mark::End, index));
    let (copied_offset, starts) = (partition.copied(log), lag.and_then(|lag| lag.starts));
    let is_complete =
        lag.is_some_and(|lag| lag.is_current && lag.offsets == 0 && now_ms < lag.overdue_ms);
    // Timestamps are the only evidence after a restart, and the more precise one under load.
    let newest_ms =
        Some(log.newest_ms).filter(|ms| (0..=now_ms).contains(ms)).unwrap_or(link.since_ms());
    let complete_ms = lag.map_or(newest_ms, |lag| lag.complete_ms.max(newest_ms));
    let is_current = status == Status::Copying && lag.is_some_and(|lag| lag.is_current);
    let (has_failed, problem) = match condition(runner, partition, status) {
        _ if link.has(Mark::Closed, index) => (false, String::new()),
        Status::Failed { reason, .. } => (true, reason),
        Status::Delayed(reason) => (false, reason),
        Status::Starting | Status::Copying => (false, String::new()),
    };
    MirrorPartitionReport {
        index,
        leader_epoch: partition.leader_epoch,
        copied_offset,
        source_offset: lag.map_or(-1, |lag| lag.source_end),
        lag: lag.map_or(-1, |lag| {
            if has_ended { (lag.source_end - copied_offset).max(0) } else { lag.offsets }
        }),
        lag_ms: if is_complete || has_ended { 0 } else { (now_ms - complete_ms).max(0) },
        is_current,
        has_failed,
        problem: problem.into(),
        transactions: match has_ended {
            true => decode_transactions(link.mark(Mark::Aborted, index)),
            false => log.open.iter().map(producer).collect(),
        },
        producers: Vec::new(),
        start_offset: starts.map_or(-1, |it| log.log_start.min(it.copy.max(it.source))),
        source_start: starts.map_or(-1, |it| it.source),
    }
}

/// Adds what the fetcher of a partition cannot know.
fn condition(runner: &Runner, Led { link, id, .. }: &Led<'_>, status: Status) -> Status {
    let (view, failed) =
        (runner.view.borrow(), |reason| Status::Failed { reason, is_final: false });
    let failure = view.break_of(link.name, link.source_id()).map(str::to_owned);
    let mark = |mark| link.mark(mark, id.partition);
    match (
        failure.or_else(|| mark(Mark::Break)).or_else(|| mark(Mark::Failure)),
        runner.obstacles.borrow().get(id),
    ) {
        (Some(reason), _) => return failed(reason),
        (_, Some(error @ MirrorError::RemoteRecords)) => return failed(error.to_string()),
        (_, Some(error)) => return Status::Delayed(error.to_string()),
        (None, None) => {}
    }
    match view.topics.get(link.name).filter(|_| view.leader(link.name, id.partition).is_none()) {
        Some(topic) => {
            let refusal = check(|| "the topic".to_owned(), topic.error_code).err();
            Status::Delayed(refusal.unwrap_or_else(|| "the source has no leader".to_owned()))
        }
        // `--recover` acts only on failures that the metadata have.
        None => match status {
            Status::Failed { reason, .. } => Status::Delayed(reason),
            status => status,
        },
    }
}

const fn producer(it: &ProducerInfo) -> MirrorProducer {
    MirrorProducer {
        id: it.producer_id,
        epoch: it.epoch,
        first_offset: it.txn_first_offset,
        last_ms: it.last_timestamp,
    }
}

/// What partitions know of the producers whose transactions a stop has aborted anywhere.
async fn witnesses(
    broker: &Broker,
    image: &MetadataImage,
    mirror: &str,
    led: &[Led<'_>],
) -> BTreeMap<TopicPartition, Vec<MirrorProducer>> {
    let mut aborted = BTreeSet::<ProducerId>::new();
    for link in MirroredTopic::of_mirror(&image.configs, mirror) {
        let ended = (0..i32::MAX).take_while(|index| link.has(Mark::End, *index));
        aborted.extend(
            ended
                .flat_map(|index| decode_transactions(link.mark(Mark::Aborted, index)))
                .map(|it| it.id),
        );
    }
    let ids = led.iter().map(|it| it.id).filter(|_| !aborted.is_empty());
    let replies =
        Scatter::begin(&broker.client, ids.clone().map(|id| (id, id)), GetProducers).gather().await;
    let of_aborted = |all: Vec<ProducerInfo>| {
        all.iter().map(producer).filter(|it| aborted.contains(&it.id)).collect()
    };
    ids.zip(replies).filter_map(|(id, reply)| Some((id, of_aborted(reply.ok()?)))).collect()
}

/// A line `name=detail` for each kind of problem of each mirror.
pub(in crate::api) async fn conditions(broker: &Rc<Broker>) -> Vec<String> {
    let mut lines = Vec::new();
    for mirror in describe(broker, "").await {
        let mut add = |kind: &str, detail: String| {
            lines.push(format!("mirror-{kind}=mirror {}: {detail}", mirror.name))
        };
        let partitions = |is_stopped| {
            mirror
                .topics
                .iter()
                .filter(move |it| it.is_stopped() == is_stopped)
                .flat_map(|it| &it.partitions)
        };
        let lag = |is_stopped| {
            partitions(is_stopped).map(|it| it.lag.max(0)).fold(0, i64::saturating_add)
        };
        if let failed @ 1.. = partitions(false).filter(|it| it.has_failed).count() {
            add("failed", format!("{failed} partitions"));
        }
        if let Some(lag_ms @ LAG_MS_MAX..) = partitions(false).map(|it| it.lag_ms).max() {
            add("lagging", format!("{} records, {} s", lag(false), lag_ms / 1000));
        }
        if let missed @ 1.. = lag(true) {
            add("missed", format!("{missed} records"));
        }
        if let Some(problem) = mirror.problems.first() {
            add("problem", problem.replace(char::is_control, " "));
        }
    }
    lines
}
