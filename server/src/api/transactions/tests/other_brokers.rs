//! What a broker sends to the coordinators and leaders on another broker.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use futures_lite::future::zip;
use millrace_coordinators::coordinator::{Markers, ProducerIdAndEpoch};
use millrace_formats::codec::{Frame, Message, Reader};
use millrace_formats::record::control::EndTransactionMarker;
use millrace_io::Env;

use super::super::marker_delivery::attempt;
use super::*;
use crate::api::Broker;
use crate::cluster::test_follower::{FOLLOWER, LEADER, start_broker};
use crate::cluster::test_node::{on_shard, start_node};
use crate::metrics::Counters;
use crate::protocol::RequestHeader;
use crate::protocol::frame::response_frame;
use crate::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnResponsePartition, AddPartitionsToTxnResponseTopic,
    AddPartitionsToTxnResponseTransaction,
};
use crate::protocol::messages::write_txn_markers::{
    WriteTxnMarkersResponseMarker, WriteTxnMarkersResponsePartition, WriteTxnMarkersResponseTopic,
};

/// A broker that answers with a list of error codes, one for each request. It closes the connection if there is none left.
#[derive(Default)]
struct OtherBroker {
    answers: RefCell<VecDeque<ErrorCode>>,
    /// `verify_only` of each transaction that it was asked about.
    verifications: RefCell<Vec<bool>>,
    /// The number of markers in each request.
    markers: RefCell<Vec<usize>>,
}

impl OtherBroker {
    fn answer(&self, header: &RequestHeader, mut body: Reader) -> Option<Frame> {
        let next = || self.answers.borrow_mut().pop_front().map(ErrorCode::code);
        if header.api == crate::protocol::ApiKey::WriteTxnMarkers {
            let request = m::WriteTxnMarkersRequest::decode(header.version, &mut body).unwrap();
            self.markers.borrow_mut().push(request.markers.len());
            let partitions =
                vec![WriteTxnMarkersResponsePartition { partition_index: 0, error_code: next()? }];
            let topics = vec![WriteTxnMarkersResponseTopic { name: TOPIC.into(), partitions }];
            let markers = request.markers.iter().map(|marker| WriteTxnMarkersResponseMarker {
                producer_id: marker.producer_id,
                topics: topics.clone(),
            });
            let response = m::WriteTxnMarkersResponse { markers: markers.collect() };
            return response_frame(header, &response).ok();
        }
        if header.api != crate::protocol::ApiKey::AddPartitionsToTxn {
            return None;
        }
        let request = m::AddPartitionsToTxnRequest::decode(header.version, &mut body).unwrap();
        self.verifications.borrow_mut().push(request.transactions[0].verify_only);
        let result = AddPartitionsToTxnResponsePartition {
            partition_index: 0,
            partition_error_code: next()?,
        };
        let topic = AddPartitionsToTxnResponseTopic {
            name: OTHER_TOPIC.into(),
            results_by_partition: vec![result],
        };
        let (transactional_id, topic_results) = (TRANSACTIONAL_ID.into(), vec![topic]);
        let results_by_transaction =
            vec![AddPartitionsToTxnResponseTransaction { transactional_id, topic_results }];
        let response =
            m::AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() };
        response_frame(header, &response).ok()
    }
}

/// The other broker leads [`TOPIC`] and coordinates all transactions. This one leads [`OTHER_TOPIC`].
async fn start(env: &Env, properties: &str) -> (Client, Rc<OtherBroker>) {
    let other = Rc::new(OtherBroker::default());
    let node = Rc::clone(&other);
    let address = start_node(env, move |header, body| node.answer(header, body)).await;
    let topics = &[("__transaction_state", LEADER), (OTHER_TOPIC, FOLLOWER)];
    let (shard, config) = start_broker(env, address.port, topics, properties).await;
    let client = Client::new(Broker::new(shard, config, "cluster", Counters::new(0)));
    client.sleep_ms(1_000).await;
    (client, other)
}

#[test]
fn errors_of_a_remote_coordinator_reach_producers_as_their_version_requires() {
    use ErrorCode::{ConcurrentTransactions, NotEnoughReplicas, TransactionAbortable};
    on_shard(|env| async move {
        let properties = "add.partitions.to.txn.retry.backoff.ms=300\nadd.partitions.to.txn.retry.backoff.max.ms=500";
        let (client, other) = start(&env, properties).await;
        let cases: &[(i16, &[ErrorCode], ErrorCode)] = &[
            (10, &[TransactionAbortable], ErrorCode::InvalidTxnState),
            (11, &[TransactionAbortable], TransactionAbortable),
            (11, &[ErrorCode::ProducerFenced], ErrorCode::InvalidProducerEpoch),
            (11, &[ErrorCode::NotCoordinator], NotEnoughReplicas),
            (11, &[], NotEnoughReplicas),
            (11, &[ConcurrentTransactions], NotEnoughReplicas),
            // The attempts start after 0, 300 and 600 ms.
            (12, &[ConcurrentTransactions; 3], ConcurrentTransactions),
            (12, &[ConcurrentTransactions, ErrorCode::None], ErrorCode::None),
        ];
        let request = |sequence| produce_request(&[(OTHER_TOPIC, Producer(7, 0).batch(sequence))]);
        for &(version, answers, expected) in cases {
            other.answers.replace(answers.iter().copied().collect());
            let response = client.send_version(&request(0), version).await;
            assert_eq!(produce_errors(&response), [expected], "{version} {answers:?}");
            assert_eq!(other.verifications.take(), vec![version < 12; answers.len().max(1)]);
        }
        // The transaction is open now.
        assert_eq!(produce_errors(&client.send_version(&request(1), 12).await), [ErrorCode::None]);
        assert!(other.verifications.take().is_empty());
    });
}

#[test]
fn markers_for_another_broker_share_a_request_and_failures_are_reported() {
    on_shard(|env| async move {
        let (client, other) = start(&env, "").await;
        let markers = |id| Markers {
            producer: ProducerIdAndEpoch { id, epoch: 1 },
            end: EndTransactionMarker { commit: true, coordinator_epoch: 0 },
            transaction_version: 2,
            decided_ms: None,
            partitions: ["deleted", TOPIC, OTHER_TOPIC].map(|name| (Arc::from(name), 0)).into(),
        };
        for (answer, is_done) in [
            (None, false),
            (Some(ErrorCode::NotLeaderOrFollower), false),
            (Some(ErrorCode::TransactionCoordinatorFenced), false),
            (Some(ErrorCode::InvalidProducerEpoch), true),
            (Some(ErrorCode::None), true),
        ] {
            other.answers.replace(answer.into_iter().collect());
            let (one, two) = (markers(1), markers(2));
            let left = zip(attempt(&client.broker, &one), attempt(&client.broker, &two)).await;
            let expected = if is_done { vec![] } else { vec![(Arc::from(TOPIC), 0)] };
            assert_eq!(left, (expected.clone(), expected), "{answer:?}");
            assert_eq!(other.markers.take(), [2]);
        }
    });
}
