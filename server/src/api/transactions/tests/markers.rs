//! WriteTxnMarkers, the delivery of markers, and what monitoring sees of them.

use ErrorCode::{InvalidProducerEpoch, TransactionCoordinatorFenced, UnknownTopicOrPartition};
use millrace_engine::shard::inventory::{CountMarkers, ListPartitions};
use millrace_formats::types::TopicPartition;

use super::*;

const OK: ErrorCode = ErrorCode::None;

impl Client {
    /// Aborts in partition 0 of [`TOPIC`], and in a partition that does not exist.
    async fn abort(&self, producer: Producer, coordinator_epoch: i32, version: i8) -> ErrorCode {
        let (name, partition_indexes) = (TOPIC.into(), vec![0, 0, 9]);
        let marker = m::write_txn_markers::WriteTxnMarkersRequestMarker {
            producer_id: producer.0,
            producer_epoch: producer.1,
            transaction_result: false,
            topics: vec![m::write_txn_markers::WriteTxnMarkersRequestTopic {
                name,
                partition_indexes,
            }],
            coordinator_epoch,
            transaction_version: version,
        };
        let request = m::WriteTxnMarkersRequest { markers: vec![marker] };
        let response = self.send_version(&request, if version == 0 { 1 } else { 2 }).await;
        let [known, unknown] = &response.markers[0].topics[0].partitions[..] else {
            panic!("{response:?}")
        };
        assert!(producer.0 < 0 || code(unknown.error_code) == UnknownTopicOrPartition);
        code(known.error_code)
    }
}

#[test]
fn markers_are_fenced_by_the_epochs_of_producer_and_coordinator() {
    with_producer(|client, old| async move {
        let producer = client.init_transactions().await;
        let next = Producer(producer.0, producer.1 + 1);
        assert_eq!(client.write(12, producer, 0).await, OK);
        assert_eq!(client.abort(old, 5, 0).await, InvalidProducerEpoch);
        assert_eq!(client.abort(producer, 5, 2).await, InvalidProducerEpoch);
        assert_eq!(client.abort(Producer(-1, 0), 5, 0).await, ErrorCode::InvalidRequest);
        assert_eq!(client.log_state().await, (1, 0, vec![]));
        // `kafka-transactions abort` uses the current epoch.
        assert_eq!(client.abort(producer, 5, 0).await, OK);
        assert_eq!(client.log_state().await, (2, 2, vec![0]));
        assert_eq!(client.abort(next, 4, 2).await, TransactionCoordinatorFenced);
        assert_eq!(client.abort(next, 5, 2).await, OK);
        assert_eq!(client.abort(next, 5, 2).await, OK, "a marker may be repeated");
    });
}

#[test]
fn a_transaction_ends_although_one_of_its_topics_was_deleted() {
    with_producer(|client, producer| async move {
        let batches = [(TOPIC, producer.batch(0)), (OTHER_TOPIC, producer.batch(0))];
        assert_eq!(
            produce_errors(&client.send_version(&produce_request(&batches), 12).await),
            [OK; 2]
        );
        let topic_names = vec![OTHER_TOPIC.into()];
        client.send_version(&m::DeleteTopicsRequest { topic_names, ..Default::default() }, 5).await;
        let next = client.end(5, producer, true).await;
        assert_eq!(client.write(12, next, 0).await, OK);
        assert_eq!(client.log_state().await, (3, 2, vec![]));
    });
}

#[test]
fn monitoring_sees_open_transactions_and_markers() {
    with_producer(|client, producer| async move {
        let shards = &client.broker.client;
        let oldest_ms = async || {
            let partitions = shards.call(0, ListPartitions { after: None }).await.items;
            partitions.iter().find_map(|partition| partition.log?.oldest_transaction_ms)
        };
        let before_ms = shards.env().wall_ms();
        assert_eq!(client.write(12, producer, 0).await, OK);
        let after_ms = shards.env().wall_ms();
        client.sleep_ms(5_000).await;
        assert_eq!(client.write(12, producer, 1).await, OK);
        let started_ms = oldest_ms().await.unwrap();
        assert!((before_ms..=after_ms).contains(&started_ms));
        client.end(5, producer, true).await;
        assert_eq!(client.log_state().await, (3, 3, vec![]));
        assert_eq!(oldest_ms().await, None);
        let topic_id = client.broker.image().topics.id_of(TOPIC).unwrap();
        let partition = TopicPartition { topic_id, partition: 0 };
        let unread = [0..3, 2..3, 0..2].map(|offsets| (partition, offsets));
        assert_eq!(shards.call(0, CountMarkers(unread.into())).await, [1, 1, 0]);
    });
}
