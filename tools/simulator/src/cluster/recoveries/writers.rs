//! The producers. Each repeats its batch until all in-sync replicas have it.

use std::rc::Rc;

use millrace_formats::codec::Str;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::{Offset, TopicPartition};
use millrace_protocol::messages::{EndTxnRequest, InitProducerIdRequest, Request};

use super::super::clients::{ALL_REPLICAS, Clients, Route};
use super::super::quorum::changes::is_success;
use super::ledger::{Acknowledged, Ledger, Promise};
use super::{Operator, PLAIN, SEGMENT_BYTES, SINGLE, TIERED};

const PAUSE_MS_MAX: u64 = 150;
/// Three or four batches fill a segment.
const VALUE_WORDS: usize = SEGMENT_BYTES / 4 / size_of::<u64>();
const TRANSACTION_BATCHES: i32 = 5;

pub struct Writer {
    clients: Rc<Clients>,
    ledger: Rc<Ledger>,
    topic: String,
    partition: i32,
    route: Route,
    pub transactional_id: Option<Str>,
}

impl Writer {
    pub fn new(clients: &Rc<Clients>, ledger: &Rc<Ledger>, topic: &str, partition: i32) -> Self {
        Self {
            clients: Rc::clone(clients),
            ledger: Rc::clone(ledger),
            topic: topic.to_owned(),
            partition,
            route: Route::default(),
            transactional_id: None,
        }
    }

    /// Returns the offset of a new batch, or `None` if the cluster is given up.
    pub async fn send(&mut self, options: BatchOptions) -> Option<Offset> {
        let (clients, mut builder) = (&self.clients, BatchBuilder::new(options));
        let words = (0..VALUE_WORDS).map(|_| clients.context.rng.below(u64::MAX));
        let value: Vec<u8> = words.flat_map(u64::to_be_bytes).collect();
        builder.push(clients.env.wall_ms(), None, Some(&value), &[]).expect("it is small");
        let batch = builder.finish();
        while !clients.is_ending.get() {
            let topic_id = clients.history.image().topics.id_of(&self.topic).unwrap_or_default();
            let (id, owner) = (
                TopicPartition { topic_id, partition: self.partition },
                self.transactional_id.clone(),
            );
            let result =
                clients.append_as(owner, &mut self.route, id, batch.clone(), ALL_REPLICAS).await;
            if let Some(Ok(offset)) = result {
                let promise = if options.transactional { Promise::Hidden } else { Promise::Served };
                let (topic, partition) = (self.topic.clone(), self.partition);
                let acknowledged = Acknowledged { topic, partition, offset, batch, promise };
                clients
                    .context
                    .trace(|| format!("{acknowledged} is acknowledged by {:?}", self.route.leader));
                clients.context.model.borrow_mut().acked_batches += 1;
                self.ledger.0.borrow_mut().push(acknowledged);
                return Some(offset);
            }
            clients.context.trace(|| {
                format!(
                    "{}-{}: {result:?} from {:?}",
                    self.topic, self.partition, self.route.leader
                )
            });
            self.route = Route::default();
            clients.pause(clients.context.rng.below(PAUSE_MS_MAX)).await;
        }
        None
    }

    pub async fn ask_coordinator<R: Request>(
        &self,
        log: TopicPartition,
        request: &R,
    ) -> Option<R::Response> {
        while !self.clients.is_ending.get() {
            let mut route = Route::default();
            if let Some(leader) = self.clients.find_leader(&mut route, log).await
                && let Some(response) =
                    self.clients.call(&mut route, leader, request).await.filter(is_success)
            {
                return Some(response);
            }
            self.clients.back_off().await;
        }
        None
    }

    /// Returns the first offset of the transaction.
    async fn abort_transaction(mut self, name: Str, log: TopicPartition) -> Option<Offset> {
        self.transactional_id = Some(name.clone());
        let request = InitProducerIdRequest {
            transactional_id: Some(name.clone()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let producer = self.ask_coordinator(log, &request).await?;
        let (producer_id, producer_epoch, mut first) =
            (producer.producer_id, producer.producer_epoch, None);
        for base_sequence in 0..TRANSACTION_BATCHES {
            let options = BatchOptions {
                producer_id,
                producer_epoch,
                base_sequence,
                transactional: true,
                ..BatchOptions::default()
            };
            first.get_or_insert(self.send(options).await?);
        }
        let request =
            EndTxnRequest { transactional_id: name, producer_id, producer_epoch, committed: false };
        self.ask_coordinator(log, &request).await.and(first)
    }
}

impl Operator {
    fn writer(&self, topic: &str, partition: i32) -> Writer {
        Writer::new(&self.cluster().clients, &self.ledger, topic, partition)
    }

    /// They work until the cluster is given up.
    pub(super) fn start_producers(&self) {
        for (topic, partition) in [(PLAIN, 0), (PLAIN, 1), (TIERED, 0)] {
            let mut writer = self.writer(topic, partition);
            self.cluster().clients.env.spawn(async move {
                while writer.send(BatchOptions::default()).await.is_some() {
                    writer.clients.think(PAUSE_MS_MAX).await;
                }
            });
        }
    }

    /// Appends batches to each partition of a topic.
    pub(super) fn write(&self, topic: &str, batches: usize) -> Option<()> {
        let cluster = self.cluster();
        cluster.expect("a topic exists", || cluster.first_partition(topic).is_some())?;
        for id in cluster.partitions_of(topic) {
            let mut writer = self.writer(topic, id.partition);
            let written = cluster.finish(async move {
                for _ in 0..batches {
                    writer.send(BatchOptions::default()).await;
                }
            });
            if written.is_none() {
                let state = cluster.history.partition(id);
                cluster.context.fail(format!("{topic} takes no records: {state:?}"));
                return None;
            }
        }
        Some(())
    }

    /// Aborts a transaction that begins in an earlier segment than its marker. Returns its first offset.
    pub(super) fn abort_transaction(&self) -> Option<Offset> {
        let (cluster, name) = (self.cluster(), format!("writer-{}", self.next_number()));
        let log = cluster.transaction_log()?;
        let first = cluster.finish(self.writer(SINGLE, 0).abort_transaction(name.into(), log));
        if first.is_none() {
            cluster.context.fail("a transaction does not end");
        }
        first?
    }
}
