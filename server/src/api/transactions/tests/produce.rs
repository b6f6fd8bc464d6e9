//! Transactional Produce requests.

use futures_lite::future::zip;

use super::*;
use ErrorCode::{
    InvalidProducerEpoch, InvalidProducerIdMapping, InvalidTxnState, OutOfOrderSequenceNumber,
    TransactionAbortable,
};

const OK: ErrorCode = ErrorCode::None;

#[test]
fn classic_transactions_write_only_to_partitions_that_were_added() {
    with_producer(|client, producer| async move {
        client.add_topic(producer, OTHER_TOPIC).await;
        for version in 3..=11 {
            let refusal = if version == 11 { TransactionAbortable } else { InvalidTxnState };
            let sequence = i32::from(version - 3);
            let batches = [(TOPIC, producer.batch(0)), (OTHER_TOPIC, producer.batch(sequence))];
            let response = client.send_version(&produce_request(&batches), version).await;
            assert_eq!(produce_errors(&response), [refusal, OK], "version {version}");
        }
        client.add_topic(producer, TOPIC).await;
        assert_eq!(client.write(7, producer, 0).await, OK);
        assert_eq!(client.log_state().await, (1, 0, vec![]));
        client.end(4, producer, true).await;
        assert_eq!(client.log_state().await, (2, 2, vec![]));
        // A delayed batch would start a transaction that never ends.
        assert_eq!(client.write(7, producer, 1).await, InvalidTxnState);
    });
}

#[test]
fn version_2_adds_partitions_and_does_not_refuse_the_next_transaction() {
    with_producer(|client, first| async move {
        assert_eq!(client.write(12, first, 0).await, OK);
        let second = client.end(5, first, false).await;
        assert_eq!(client.write(12, second, 0).await, OK);
        assert_eq!(client.write(12, first, 1).await, InvalidProducerEpoch);
        client.end(5, second, true).await;
        assert_eq!(client.log_state().await, (4, 4, vec![0]));
    });
}

#[test]
fn batches_of_a_connection_keep_their_order_while_one_is_verified() {
    with_producer(|client, producer| async move {
        let plain = single_record(BatchOptions::default(), -1, None, None).unwrap();
        let [first, second, third] =
            [producer.batch(0), plain, producer.batch(1)].map(|it| produce_request(&[(TOPIC, it)]));
        let send = |request| client.send_version(request, 12);
        let (first, (second, third)) = zip(send(&first), zip(send(&second), send(&third))).await;
        let offsets =
            [first, second, third].map(|it| it.responses[0].partition_responses[0].base_offset);
        assert_eq!(offsets, [0, 1, 2]);
    });
}

#[test]
fn zombies_and_unknown_producers_are_refused() {
    with_producer(|client, zombie| async move {
        let producer = client.init_transactions().await;
        let stranger = Producer(producer.0 + 1, 0);
        for version in [7, 11, 12] {
            assert_eq!(client.write(version, zombie, 0).await, InvalidProducerEpoch);
            assert_eq!(client.write(version, stranger, 0).await, InvalidProducerIdMapping);
            assert_eq!(client.write(version, Producer(-1, -1), 0).await, InvalidProducerIdMapping);
        }
        let mixed = produce_request(&[(TOPIC, producer.batch(0)), (OTHER_TOPIC, zombie.batch(0))]);
        let response = client.send_version(&mixed, 12).await;
        assert_eq!(produce_errors(&response), [InvalidProducerIdMapping; 2]);
        for (id, error) in [
            (None, ErrorCode::TransactionalIdAuthorizationFailed),
            (Some("unknown"), InvalidProducerIdMapping),
        ] {
            let mut request = produce_request(&[(TOPIC, producer.batch(0))]);
            request.transactional_id = id.map(Into::into);
            assert_eq!(produce_errors(&client.send_version(&request, 12).await), [error]);
        }
        assert_eq!(client.log_state().await, (0, 0, vec![]));
        assert_eq!(client.write(12, producer, 0).await, OK);
    });
}

#[test]
fn the_first_batch_of_a_producer_cannot_be_overtaken() {
    with_producer(|client, producer| async move {
        let idempotent = async |producer_id, base_sequence| {
            let options = BatchOptions {
                producer_id,
                producer_epoch: 0,
                base_sequence,
                ..Default::default()
            };
            let request =
                produce_request(&[(TOPIC, single_record(options, -1, None, None).unwrap())]);
            produce_errors(&client.send_version(&request, 12).await)[0]
        };
        let retry = crate::protocol::ErrorCode::NotEnoughReplicas;
        assert_eq!(idempotent(5_000, 1).await, retry);
        // This producer has written to an earlier topic with the same name.
        assert_eq!(idempotent(5_002, 7).await, retry);
        assert_eq!(idempotent(5_000, 0).await, OK);
        assert_eq!(idempotent(5_002, 8).await, retry);
        assert_eq!(idempotent(5_002, 7).await, OK);
        assert_eq!(idempotent(5_002, 8).await, OK);
        // The partition has had records now, so it may have forgotten this producer.
        assert_eq!(idempotent(5_001, 1).await, OK);
        assert_eq!(client.write(12, producer, 1).await, OutOfOrderSequenceNumber);
        assert_eq!(client.write(12, producer, 0).await, OK);
    });
}

#[test]
fn verification_can_be_turned_off_for_the_classic_protocol() {
    with_producer(|client, producer| async move {
        let name = "transaction.partition.verification.enable";
        client.send(&test_requests::alter_config((4, ""), 0, name, Some("false"))).await;
        let stranger = Producer(producer.0 + 1, 0);
        assert_eq!(client.write(12, stranger, 0).await, InvalidProducerIdMapping);
        assert_eq!(client.write(11, stranger, 0).await, OK);
    });
}
