//! Transactions through the requests of clients, on a simulated broker.

mod markers;
mod offsets;
mod other_brokers;
mod produce;

use std::future::Future;
use std::rc::Rc;

use bytes::Bytes;
use millrace_formats::record::builder::{BatchOptions, single_record};

use crate::api::deliver_markers;
use crate::api::simulated_broker::{self, Client};
use crate::protocol::ErrorCode;
use crate::protocol::messages as m;
use crate::test_requests;

const TOPIC: &str = "orders";
const OTHER_TOPIC: &str = "payments";
const TRANSACTIONAL_ID: &str = "copier";

/// A producer id and epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Producer(i64, i16);

impl Producer {
    fn batch(self, base_sequence: i32) -> Bytes {
        let Self(producer_id, producer_epoch) = self;
        let options = BatchOptions {
            producer_id,
            producer_epoch,
            base_sequence,
            transactional: true,
            ..BatchOptions::default()
        };
        single_record(options, -1, None, Some(b"value")).unwrap()
    }
}

fn code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap()
}

/// Runs a test with two topics and an initialized producer.
fn with_producer<F>(test: impl FnOnce(Client, Producer) -> F + 'static)
where
    F: Future<Output = ()> + 'static,
{
    simulated_broker::run_with_defaults(None, |client| async move {
        client.broker.client.env().spawn(deliver_markers(Rc::clone(&client.broker)));
        client.create_topic(TOPIC).await;
        client.create_topic(OTHER_TOPIC).await;
        client.find_coordinator_of(1, TRANSACTIONAL_ID).await;
        let producer = client.init_transactions().await;
        test(client, producer).await;
    });
}

fn produce_request(batches: &[(&'static str, Bytes)]) -> m::ProduceRequest {
    let topic = |(name, batch): &(&'static str, Bytes)| {
        let records = Some(batch.clone().into());
        let partition_data = vec![m::produce::ProduceRequestPartition { index: 0, records }];
        m::produce::ProduceRequestTopic {
            name: (*name).into(),
            partition_data,
            ..Default::default()
        }
    };
    m::ProduceRequest {
        transactional_id: Some(TRANSACTIONAL_ID.into()),
        acks: -1,
        timeout_ms: 30_000,
        topic_data: batches.iter().map(topic).collect(),
    }
}

fn produce_errors(response: &m::ProduceResponse) -> Vec<ErrorCode> {
    response.responses.iter().map(|topic| code(topic.partition_responses[0].error_code)).collect()
}

impl Client {
    /// Creates the internal topic of a kind of coordinator, and waits until it is loaded.
    async fn find_coordinator_of(&self, key_type: i8, key: &str) {
        let coordinator_keys = vec![key.into()];
        self.send(&m::FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() })
            .await;
        self.sleep_ms(5_000).await;
    }

    /// Fences the earlier producers, which aborts their transaction.
    async fn init_transactions(&self) -> Producer {
        let request = m::InitProducerIdRequest {
            transactional_id: Some(TRANSACTIONAL_ID.into()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let mut response = self.send_version(&request, 5).await;
        if code(response.error_code) == ErrorCode::ConcurrentTransactions {
            self.sleep_ms(1_000).await;
            response = self.send_version(&request, 5).await;
        }
        assert_eq!(code(response.error_code), ErrorCode::None);
        Producer(response.producer_id, response.producer_epoch)
    }

    async fn add_topic(&self, Producer(id, epoch): Producer, topic: &str) {
        let (name, partitions) = (topic.into(), vec![0]);
        let topic = m::add_partitions_to_txn::AddPartitionsToTxnRequestTopic { name, partitions };
        let request = m::AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: TRANSACTIONAL_ID.into(),
            v3_and_below_producer_id: id,
            v3_and_below_producer_epoch: epoch,
            v3_and_below_topics: vec![topic],
            ..Default::default()
        };
        let topics = self.send_version(&request, 3).await.results_by_topic_v3_and_below;
        assert_eq!(topics[0].results_by_partition[0].partition_error_code, 0);
    }

    async fn write(&self, version: i16, producer: Producer, sequence: i32) -> ErrorCode {
        let request = produce_request(&[(TOPIC, producer.batch(sequence))]);
        produce_errors(&self.send_version(&request, version).await)[0]
    }

    /// Does not wait for the markers. From version 5, returns the producer of the next transaction.
    async fn end(&self, version: i16, producer: Producer, committed: bool) -> Producer {
        let (transactional_id, Producer(producer_id, producer_epoch)) =
            (TRANSACTIONAL_ID.into(), producer);
        let request = m::EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
        let response = self.send_version(&request, version).await;
        assert_eq!(code(response.error_code), ErrorCode::None);
        Producer(response.producer_id, response.producer_epoch)
    }

    /// The high watermark and the last stable offset of [`TOPIC`], and the first offsets of its aborted transactions.
    async fn log_state(&self) -> (i64, i64, Vec<i64>) {
        self.sleep_ms(1_000).await;
        let request = m::FetchRequest {
            isolation_level: 1,
            ..test_requests::fetch(TOPIC, 1 << 20, [(0, 0)])
        };
        let found = self.send_version(&request, 12).await.responses.remove(0).partitions.remove(0);
        let aborted = found.aborted_transactions.iter().flatten().map(|it| it.first_offset);
        (found.high_watermark, found.last_stable_offset, aborted.collect())
    }
}
