//! The partitions that the share group reads, and the clients that fill and truncate them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use bytes::Bytes;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::{Offset, TopicPartition};

use super::super::admin::deletion_request;
use super::super::clients::{ALL_REPLICAS, Route};
use super::super::quorum::changes::is_success;
use super::super::{Cluster, PARTITIONS_PER_TOPIC, transactions};
use super::ShareClients;
use super::history::DeliveryHistory;

pub const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "4096");
const BATCH_RECORDS_MAX: u64 = 12;
const PAUSE_MS_MAX: u64 = 250;
/// Most records have one of a few keys. The others have one of their own, and survive compaction.
const COMMON_KEYS: u64 = 8;
const COMMON_KEY_PERCENT: u64 = 75;
/// After how many batches a producer deletes records, and how many it leaves at most.
const DELETION_PERCENT: u64 = 8;
const UNDELETED_MAX: u64 = 60;

/// How the records of a topic can vanish before they are delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    Never,
    DeleteRecords,
    Retention,
    Compaction,
    Abort,
}

const TOPICS: [(&str, Removal); 5] = [
    ("jobs", Removal::Never),
    ("truncated", Removal::DeleteRecords),
    ("retained", Removal::Retention),
    ("compacted", Removal::Compaction),
    (transactions::INPUT, Removal::Abort),
];

/// A partition that the group reads.
pub struct Queue {
    pub id: TopicPartition,
    pub topic: &'static str,
    pub removal: Removal,
    /// No replica has deleted the records from here on.
    pub kept_from: Cell<Offset>,
    pub history: RefCell<DeliveryHistory>,
}

impl fmt::Display for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.id.partition)
    }
}

impl Cluster {
    pub(super) fn create_queues(&self) -> BTreeMap<TopicPartition, Queue> {
        let mut queues = BTreeMap::new();
        for (topic, removal) in TOPICS {
            let small = |config| self.create_topic(topic, 1, &[SMALL_SEGMENTS, config]);
            match removal {
                Removal::Never => self.create_topic(topic, PARTITIONS_PER_TOPIC, &[]),
                Removal::DeleteRecords => small(("min.insync.replicas", "2")),
                Removal::Retention => small(("retention.bytes", "4096")),
                Removal::Compaction => {
                    let eager = ("min.cleanable.dirty.ratio", "0.1");
                    self.create_topic(
                        topic,
                        1,
                        &[SMALL_SEGMENTS, ("cleanup.policy", "compact"), eager],
                    )
                }
                // The transactional clients have created it, if there are any.
                Removal::Abort => continue,
            };
        }
        // The history learns of a topic a moment after its creator.
        self.wait(super::PAUSE_MS_MIN);
        for (topic, removal) in TOPICS {
            for id in self.partitions_of(topic) {
                let (kept_from, history) = Default::default();
                self.context.trace(|| format!("{id:?} belongs to {topic}"));
                queues.insert(id, Queue { id, topic, removal, kept_from, history });
            }
        }
        queues
    }

    pub(in super::super) fn partitions_of(&self, topic: &str) -> Vec<TopicPartition> {
        let topic_id = self.history.image().topics.id_of(topic);
        let all = self.history.partitions().into_iter().map(|(id, _)| id);
        all.filter(|id| Some(id.topic_id) == topic_id).collect()
    }
}

impl ShareClients {
    pub(super) fn start_producers(self: &Rc<Self>) {
        for queue in self.queues.values().filter(|queue| queue.removal != Removal::Abort) {
            self.clients.running_producers.update(|count| count + 1);
            self.clients.env.spawn(Rc::clone(self).produce(queue.id));
        }
    }

    /// Sends batches until one is stored after the last failure.
    async fn produce(self: Rc<Self>, id: TopicPartition) {
        let (clients, queue, mut route) = (&self.clients, &self.queues[&id], Route::default());
        loop {
            clients.think(PAUSE_MS_MAX).await;
            let (is_ending, batch) = (clients.is_ending.get(), self.random_batch());
            let Some(Ok(offset)) = clients.append(&mut route, id, batch, ALL_REPLICAS).await else {
                route.leader = None;
                continue;
            };
            clients.context.model.borrow_mut().acked_batches += 1;
            match queue.removal {
                Removal::Retention => queue.kept_from.set(offset),
                Removal::DeleteRecords if self.is_disturbed(DELETION_PERCENT) => {
                    let left = clients.context.rng.log_uniform(UNDELETED_MAX).cast_signed();
                    self.delete(&mut route, queue, (offset - left).max(0)).await;
                }
                _ => {}
            }
            if is_ending {
                return clients.running_producers.update(|count| count - 1);
            }
        }
    }

    pub(super) fn random_batch(&self) -> Bytes {
        let rng = &self.clients.context.rng;
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for _ in 0..=rng.below(BATCH_RECORDS_MAX) {
            let number = rng.below(1 << 60);
            let key =
                if rng.chance_percent(COMMON_KEY_PERCENT) { number % COMMON_KEYS } else { number };
            let (key, value) = (key.to_be_bytes(), number.to_be_bytes().repeat(8));
            builder
                .push(self.clients.env.wall_ms(), Some(&key), Some(&value), &[])
                .expect("batches of the workload are below the size limit");
        }
        builder.finish()
    }

    async fn delete(&self, route: &mut Route, queue: &Queue, before: Offset) -> Option<()> {
        let (leader, request) = (route.leader?, deletion_request(queue.topic, queue.id, before));
        queue.kept_from.update(|kept_from| kept_from.max(before));
        let sent = self.moment(leader, queue.id);
        self.clients.context.trace(|| format!("{sent:?}: deleting before {before} in {queue}"));
        self.clients.call(route, leader, &request).await.filter(is_success)?;
        queue.history.borrow_mut().deletions.push((before, self.exchange(leader, queue.id, sent)));
        Some(())
    }
}
