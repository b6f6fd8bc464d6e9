//! Takes the partitions that this broker leads through cuts, failures and stops. Each step follows from the metadata and the log alone, so a
//! new leader continues where the last one has ended.

use std::collections::BTreeMap;
use std::rc::Rc;

use millrace_engine::shard::call::{
    ChangeMirrored, MirrorError, MirrorItem, MirrorStep, MirroredLog, ProducerInfo,
};
use millrace_formats::types::Offset;
use millrace_metadata::controller::mirror_change::{ChangeMirror, ChangedPartition, ChangedTopic};
use millrace_metadata::mirrors::{Mark, MirrorState};

use super::changes::{in_parts, message, submit};
use super::led::{self, Led};
use super::state::{Runner, sleep};
use crate::api::Broker;
use crate::fanout::Scatter;
use crate::mirror::plan::Status;
use crate::mirror::source::SourceView;
use crate::protocol::messages::millrace_mirror::MirrorProducer;

const INTERVAL_MS: u64 = 100;
/// So many aborted transactions of a partition are recorded. All are aborted.
const RECORDED_MAX: usize = 400;

enum Next {
    Step(MirrorStep),
    Report(i8, String),
    Fail { reason: String, is_final: bool },
    Wait,
}

pub(super) async fn run(broker: &Rc<Broker>, runner: &Runner) {
    loop {
        runner.inspect.wait().await;
        advance(broker, runner).await;
        sleep(broker.client.env(), INTERVAL_MS).await;
    }
}

async fn advance(broker: &Rc<Broker>, runner: &Runner) {
    let image = broker.image();
    let mut led = led::partitions(broker, &image, &runner.name);
    led.retain(|it| !it.link.has(Mark::Closed, it.id.partition));
    if led.iter().any(|it| {
        it.link.state() == MirrorState::Stopping || it.link.has(Mark::Cut, it.id.partition)
    }) {
        runner.inspect.raise();
    }
    let (mut steps, mut reports) = (Vec::new(), BTreeMap::<_, BTreeMap<_, Vec<_>>>::new());
    for (partition, log, status) in led::inspect(broker, runner, led).await {
        let Led { id, leader_epoch, .. } = partition;
        let cannot_cut = runner.obstacles.borrow().get(&id) == Some(&MirrorError::RemoteRecords);
        let source_end = runner.lags.borrow().get(&id).map(|lag| lag.source_end);
        let (action, text, is_final) = match next(&partition, &log, status, cannot_cut, source_end)
        {
            Next::Step(step) => {
                steps.push((id, MirrorItem { partition: id, leader_epoch, step }));
                continue;
            }
            Next::Report(action, text) => (action, text, false),
            Next::Fail { reason, is_final } => (ChangeMirror::REPORT_FAILURE, reason, is_final),
            Next::Wait => match changed_break(&partition, &runner.view.borrow()) {
                Some(text) => (ChangeMirror::REPORT_BREAK, text.to_owned(), false),
                None => continue,
            },
        };
        let (index, offset) = (id.partition, log.log_end);
        let report = ChangedPartition { index, leader_epoch, offset, text: text.into(), is_final };
        reports.entry(action).or_default().entry(id.topic_id).or_default().push(report);
    }
    let ids = Vec::from_iter(steps.iter().map(|(id, _)| *id));
    let results = Scatter::begin(&broker.client, steps, ChangeMirrored).gather().await;
    runner.obstacles.replace(
        ids.into_iter().zip(results).filter_map(|(id, it)| Some((id, it.err()?))).collect(),
    );
    for (action, topics) in reports {
        let topics = topics.into_iter().map(|(id, partitions)| ChangedTopic {
            id,
            partitions,
            ..Default::default()
        });
        for change in in_parts(action, &runner.name, topics.collect()) {
            if let Err(error) = submit(broker, change).await {
                tracing::debug!(
                    mirror = runner.name,
                    error = message(error),
                    "cannot report mirrored partitions"
                );
                runner.inspect.raise();
            }
        }
    }
}

fn next(
    Led { link, id, .. }: &Led<'_>,
    log: &MirroredLog,
    status: Status,
    cannot_cut: bool,
    source_end: Option<Offset>,
) -> Next {
    let (index, is_stopping) = (id.partition, link.state() == MirrorState::Stopping);
    let cut = link.mark::<Offset>(Mark::Cut, index);
    match status {
        _ if cut.is_some_and(|cut| cut < log.log_end) && !(is_stopping && cannot_cut) => {
            Next::Step(MirrorStep::Cut)
        }
        Status::Failed { reason, is_final } if link.is_copying(index) => {
            tracing::error!(
                mirror = link.mirror(),
                topic = link.name,
                partition = index,
                reason,
                "a mirrored partition has failed"
            );
            Next::Fail { reason, is_final }
        }
        // A follower that has not fetched in this epoch may have further records, and lead next.
        _ if !log.is_settled => Next::Wait,
        _ if cut.is_some() => {
            Next::Report(ChangeMirror::REPORT_CUT, source_end.unwrap_or_default().to_string())
        }
        _ if !is_stopping => Next::Wait,
        _ if link.has(Mark::End, index) && !log.open.is_empty() => Next::Step(MirrorStep::Abort),
        _ => Next::Report(ChangeMirror::REPORT_END, encode_transactions(&log.open)),
    }
}

/// The new text of [`Mark::Break`], if the source has contradicted the stored one. A stop needs it when the source no longer answers.
fn changed_break(Led { link, id, .. }: &Led<'_>, view: &SourceView) -> Option<&'static str> {
    let is_present = view.topics.get(link.name)?.error_code == 0;
    let text = view.break_of(link.name, link.source_id()).or(is_present.then_some(""))?;
    let stored = link.mark::<String>(Mark::Break, id.partition).unwrap_or_default();
    (link.state().has_source() && stored != text).then_some(text)
}

fn encode_transactions(open: &[ProducerInfo]) -> String {
    let encode = |it: &ProducerInfo| {
        format!("{}:{}:{}:{}", it.producer_id, it.epoch, it.txn_first_offset, it.last_timestamp)
    };
    open.iter().take(RECORDED_MAX).map(encode).collect::<Vec<_>>().join(" ")
}

/// The transactions of [`Mark::Aborted`], with local producer ids.
pub(super) fn decode_transactions(text: Option<String>) -> Vec<MirrorProducer> {
    let decode = |item: &str| {
        let numbers = Vec::<i64>::from_iter(item.split(':').filter_map(|it| it.parse().ok()));
        let [id, epoch, first_offset, last_ms] = numbers[..] else { return None };
        Some(MirrorProducer { id, epoch: epoch.try_into().ok()?, first_offset, last_ms })
    };
    text.iter().flat_map(|text| text.split(' ')).filter_map(decode).collect()
}
