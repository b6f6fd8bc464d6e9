//! A transactional producer, for both versions of the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use millrace_formats::record::batch::increment_sequence;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_protocol::messages::produce::{ProduceRequestPartition, ProduceRequestTopic};
use millrace_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use millrace_protocol::messages::{
    AddOffsetsToTxnRequest, InitProducerIdRequest, ProduceRequest, Request, TxnOffsetCommitRequest,
};
use millrace_protocol::{ApiKey, ErrorCode};

use super::router::{Destination, Router, can_retry, first_error};
use super::transport::Transport;
use crate::blocking_client::version_limit;
use crate::offsets::Offsets;
use crate::partition::{NamedPartition, by_topic};
use crate::request_error::{RequestError, check_error_code};
use crate::transaction_requests::{TransactionProtocol, TransactionalProducerId};

/// The values of the records for each partition.
pub type Values = BTreeMap<NamedPartition, Vec<Bytes>>;

/// One instance of a producer. A transaction begins with the first write after the previous one has ended.
///
/// After an error, [`start`](Self::start) a new instance, which completes or aborts the open transaction.
#[derive(Debug)]
pub struct TransactionalProducer {
    id: TransactionalProducerId,
    protocol: TransactionProtocol,
    timeout_ms: i32,
    sequences: BTreeMap<NamedPartition, i32>,
    /// The partitions that version 1 has added to the open transaction.
    added: BTreeSet<NamedPartition>,
    is_open: bool,
    /// [`Router::uncertain_attempts`] when the epoch began.
    uncertain_attempts: u64,
}

impl TransactionalProducer {
    /// Fences earlier instances with this transactional id. The coordinator aborts transactions that last longer than `timeout`.
    pub async fn start<T: Transport>(
        router: &mut Router<T>,
        transactional_id: &str,
        protocol: TransactionProtocol,
        timeout: Duration,
    ) -> Result<Self, RequestError> {
        let mut producer = Self {
            id: TransactionalProducerId {
                transactional_id: transactional_id.to_owned(),
                producer_id: -1,
                epoch: -1,
            },
            protocol,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            sequences: BTreeMap::new(),
            added: BTreeSet::new(),
            is_open: false,
            uncertain_attempts: 0,
        };
        producer.request_epoch(router).await?;
        Ok(producer)
    }

    async fn request_epoch<T: Transport>(
        &mut self,
        router: &mut Router<T>,
    ) -> Result<(), RequestError> {
        let request = InitProducerIdRequest {
            transactional_id: Some((&self.id.transactional_id).into()),
            transaction_timeout_ms: self.timeout_ms,
            producer_id: self.id.producer_id,
            producer_epoch: self.id.epoch,
            ..Default::default()
        };
        let response = self.ask_coordinator(router, &request, |it| it.error_code).await?;
        (self.id.producer_id, self.id.epoch) = (response.producer_id, response.producer_epoch);
        self.sequences.clear();
        self.uncertain_attempts = router.uncertain_attempts;
        Ok(())
    }

    fn version_max(&self, api: ApiKey) -> i16 {
        self.protocol.version_max(api).min(version_limit(api))
    }

    async fn ask_coordinator<T: Transport, R: Request + Clone + 'static>(
        &self,
        router: &mut Router<T>,
        request: &R,
        error_code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, RequestError> {
        let to = Destination::Transaction(self.id.transactional_id.clone());
        router.request((&to, self.version_max(R::API)), request, error_code).await
    }

    /// In version 1, a request that arrives late would become a part of the next transaction. A new epoch prevents that.
    async fn begin<T: Transport>(&mut self, router: &mut Router<T>) -> Result<(), RequestError> {
        let may_arrive_late = router.uncertain_attempts != self.uncertain_attempts;
        if !self.is_open && self.protocol == TransactionProtocol::V1 && may_arrive_late {
            self.request_epoch(router).await?;
        }
        self.is_open = true;
        Ok(())
    }

    /// Writes one batch to each partition. Adds the base offsets of acknowledged batches to `offsets`, even if others fail.
    pub async fn send<T: Transport>(
        &mut self,
        router: &mut Router<T>,
        values: &Values,
        offsets: &mut Offsets,
    ) -> Result<(), RequestError> {
        self.begin(router).await?;
        if self.protocol == TransactionProtocol::V1 {
            self.add_partitions(router, values).await?;
        }
        let mut unsent = BTreeMap::new();
        for (partition, values) in values {
            unsent.insert(
                partition.clone(),
                self.encode(partition, values, router.transport.unix_ms())?,
            );
        }
        router.retry(async |router| self.send_round(router, &mut unsent, offsets).await).await
    }

    async fn add_partitions<T: Transport>(
        &mut self,
        router: &mut Router<T>,
        values: &Values,
    ) -> Result<(), RequestError> {
        let new: Vec<_> = values.keys().filter(|it| !self.added.contains(it)).cloned().collect();
        if new.is_empty() {
            return Ok(());
        }
        let request = self.id.add_partitions_request(&new);
        self.ask_coordinator(router, &request, |response| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let results = topics.flat_map(|topic| &topic.results_by_partition);
            first_error(results.map(|result| result.partition_error_code))
        })
        .await?;
        self.added.extend(new);
        Ok(())
    }

    fn encode(
        &mut self,
        partition: &NamedPartition,
        values: &[Bytes],
        timestamp: i64,
    ) -> Result<Bytes, RequestError> {
        let sequence = self.sequences.entry(partition.clone()).or_default();
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: self.id.producer_id,
            producer_epoch: self.id.epoch,
            base_sequence: *sequence,
            transactional: true,
            ..Default::default()
        });
        for value in values {
            batch.push(timestamp, None, Some(value), &[]).map_err(|_| {
                RequestError::from_code("encoding a batch".into(), ErrorCode::MessageTooLarge)
            })?;
        }
        *sequence = increment_sequence(*sequence, values.len() as i32);
        Ok(batch.finish())
    }

    /// Sends one request to each leader, and removes the acknowledged batches from `unsent`.
    async fn send_round<T: Transport>(
        &self,
        router: &mut Router<T>,
        unsent: &mut BTreeMap<NamedPartition, Bytes>,
        offsets: &mut Offsets,
    ) -> Result<(), RequestError> {
        let mut by_leader: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for (partition, batch) in unsent.iter() {
            let address = router.locate(&Destination::Leader(partition.clone())).await?;
            by_leader.entry(address).or_default().push((partition.clone(), batch.clone()));
        }
        let mut errors = Vec::new();
        for (address, batches) in by_leader {
            let request = self.produce_request(&batches, router.transport.request_timeout());
            let version = self.version_max(ApiKey::Produce);
            let response = router.transport.call(Some(&address), version, &request).await?;
            for topic in &response.responses {
                for result in &topic.partition_responses {
                    let partition = NamedPartition::new(&topic.name, result.index);
                    let what = format!("producing to {partition}");
                    match check_error_code(&what, result.error_code, result.error_message.as_ref())
                    {
                        Ok(()) => offsets.extend(
                            unsent.remove(&partition).map(|_| (partition, result.base_offset)),
                        ),
                        Err(error) => errors.push(error),
                    }
                }
            }
        }
        if let Some(omitted) = unsent.keys().next().filter(|_| errors.is_empty()) {
            let what = format!("producing to {omitted}");
            errors.push(RequestError::from_code(what, ErrorCode::UnknownServerError));
        }
        errors.into_iter().min_by_key(can_retry).map_or(Ok(()), Err)
    }

    fn produce_request(
        &self,
        batches: &[(NamedPartition, Bytes)],
        timeout: Duration,
    ) -> ProduceRequest {
        let partitions = batches.iter().map(|(partition, batch)| {
            let records = Some(batch.clone().into());
            (partition, ProduceRequestPartition { index: partition.index, records })
        });
        ProduceRequest {
            transactional_id: Some((&self.id.transactional_id).into()),
            acks: -1,
            // The broker gives up before the client does.
            timeout_ms: i32::try_from(timeout.as_millis() * 3 / 4).unwrap_or(i32::MAX),
            topic_data: by_topic(partitions, |name, partition_data| ProduceRequestTopic {
                name,
                partition_data,
                ..Default::default()
            }),
        }
    }

    /// Commits offsets of a group without members as a part of the transaction.
    pub async fn send_offsets<T: Transport>(
        &mut self,
        router: &mut Router<T>,
        group: &str,
        offsets: &Offsets,
    ) -> Result<(), RequestError> {
        self.begin(router).await?;
        if self.protocol == TransactionProtocol::V1 {
            let request = AddOffsetsToTxnRequest {
                transactional_id: (&self.id.transactional_id).into(),
                producer_id: self.id.producer_id,
                producer_epoch: self.id.epoch,
                group_id: group.into(),
            };
            self.ask_coordinator(router, &request, |it| it.error_code).await?;
        }
        let partitions = offsets.iter().map(|(partition, offset)| {
            let committed = TxnOffsetCommitRequestPartition {
                partition_index: partition.index,
                committed_offset: *offset,
                ..Default::default()
            };
            (partition, committed)
        });
        let request = TxnOffsetCommitRequest {
            transactional_id: (&self.id.transactional_id).into(),
            group_id: group.into(),
            producer_id: self.id.producer_id,
            producer_epoch: self.id.epoch,
            topics: by_topic(partitions, |name, partitions| TxnOffsetCommitRequestTopic {
                name,
                partitions,
                ..Default::default()
            }),
            ..Default::default()
        };
        let to = Destination::Group(group.to_owned());
        let version = self.version_max(ApiKey::TxnOffsetCommit);
        let sent = router.request((&to, version), &request, |response| {
            let results = response.topics.iter().flat_map(|topic| &topic.partitions);
            first_error(results.map(|result| result.error_code))
        });
        sent.await.map(drop)
    }

    /// Commits or aborts the open transaction, if there is one.
    pub async fn end<T: Transport>(
        &mut self,
        router: &mut Router<T>,
        commit: bool,
    ) -> Result<(), RequestError> {
        if !self.is_open {
            return Ok(());
        }
        let request = self.id.end_request(commit);
        let response = self.ask_coordinator(router, &request, |it| it.error_code).await?;
        if response.producer_id >= 0 {
            (self.id.producer_id, self.id.epoch) = (response.producer_id, response.producer_epoch);
            self.sequences.clear();
        }
        self.added.clear();
        self.is_open = false;
        Ok(())
    }
}
