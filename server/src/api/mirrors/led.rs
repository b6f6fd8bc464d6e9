//! The mirrored partitions that this broker leads.

use std::collections::BTreeMap;
use std::rc::Rc;

use millrace_engine::shard::call::{InspectMirrored, MirroredLog};
use millrace_formats::types::{LeaderEpoch, Offset, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::mirrors::{Mark, MirroredTopic};

use super::state::Runner;
use crate::api::{Broker, on_shard};
use crate::mirror::plan::Status;

/// A partition that this broker leads.
#[derive(Clone, Copy)]
pub(super) struct Led<'a> {
    pub link: MirroredTopic<'a>,
    pub id: TopicPartition,
    pub leader_epoch: LeaderEpoch,
}

impl Led<'_> {
    /// The offset after the last committed copy.
    pub fn copied(&self, log: &MirroredLog) -> Offset {
        let mark = |mark| self.link.mark(mark, self.id.partition);
        mark(Mark::End).or(mark(Mark::Cut)).unwrap_or(log.high_watermark)
    }
}

/// The partitions of a mirror, in the order of their names.
pub(super) fn partitions<'a>(
    broker: &Broker,
    image: &'a MetadataImage,
    mirror: &'a str,
) -> Vec<Led<'a>> {
    let mut led = Vec::new();
    for link in MirroredTopic::of_mirror(&image.configs, mirror) {
        let Some(topic) = image.topics.by_name(link.name) else { continue };
        let own = topic.partitions.iter().filter(|it| it.leader == broker.node_id());
        let id = |partition| TopicPartition { topic_id: topic.id, partition };
        led.extend(own.map(|it| Led { link, id: id(it.index), leader_epoch: it.leader_epoch }));
    }
    led
}

/// Asks the shards about the partitions. Those that are not open in the expected epoch are left out.
pub(super) async fn inspect<'a>(
    broker: &Rc<Broker>,
    runner: &Runner,
    led: Vec<Led<'a>>,
) -> Vec<(Led<'a>, MirroredLog, Status)> {
    let mut by_shard = BTreeMap::<_, Vec<_>>::new();
    for partition in led {
        by_shard.entry(runner.shard_of(broker, partition.id)).or_default().push(partition);
    }
    let calls = by_shard.into_iter().map(|(shard, led)| {
        let (call, mirror) =
            (InspectMirrored(led.iter().map(|it| it.id).collect()), runner.name.clone());
        let ask = move |broker: Rc<Broker>| async move {
            (broker.client.call(shard, call).await, broker.mirrors.fetchers.statuses(&mirror))
        };
        (led, on_shard(broker, shard, ask))
    });
    let mut found = Vec::new();
    for (led, reply) in Vec::from_iter(calls) {
        let (logs, mut statuses) = reply.await;
        found.extend(led.into_iter().zip(logs).filter_map(|(partition, log)| {
            let log = log.filter(|log| {
                (log.leader_epoch, log.state) == (partition.leader_epoch, partition.link.state())
            })?;
            let status = statuses.remove(&(partition.id, log.leader_epoch)).unwrap_or_default();
            Some((partition, log, status))
        }));
    }
    found
}
