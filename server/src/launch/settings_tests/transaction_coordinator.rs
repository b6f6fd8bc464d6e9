//! The APIs of the transaction coordinator, and its settings.

use std::cell::Cell;
use std::rc::Rc;

use millrace_formats::codec::{Message, Str};

use super::{Client, GROUP, TOPIC, code, with_broker};
use crate::cluster::controller_channel::ControllerChannel;
use crate::cluster::test_node::{leader_of, start_node};
use crate::protocol::frame::response_frame;
use crate::protocol::messages as m;
use crate::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequestTopic, AddPartitionsToTxnRequestTransaction,
    AddPartitionsToTxnResponseTopic,
};
use crate::protocol::messages::describe_transactions::DescribeTransactionsResponseTransaction;
use crate::protocol::{ApiKey, ErrorCode};

const ID: Str = Str::from_static("payments");

type Producer = (i64, i16);

async fn init(
    client: &Client,
    id: Str,
    transaction_timeout_ms: i32,
) -> Result<Producer, ErrorCode> {
    let find = m::FindCoordinatorRequest { key_type: 1, key: id.clone(), ..Default::default() };
    assert_eq!(client.send_version(&find, 3).await.error_code, 0);
    let transactional_id = Some(id);
    let request =
        m::InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() };
    let response = client.send(&request).await;
    match code(response.error_code) {
        ErrorCode::None => Ok((response.producer_id, response.producer_epoch)),
        error => Err(error),
    }
}

fn topics(name: &str, partitions: &[i32]) -> Vec<AddPartitionsToTxnRequestTopic> {
    vec![AddPartitionsToTxnRequestTopic { name: name.into(), partitions: partitions.to_vec() }]
}

fn codes(topics: &[AddPartitionsToTxnResponseTopic]) -> Vec<ErrorCode> {
    let results = topics.iter().flat_map(|topic| &topic.results_by_partition);
    results.map(|result| code(result.partition_error_code)).collect()
}

async fn add(
    client: &Client,
    version: i16,
    producer: Producer,
    v3_and_below_topics: Vec<AddPartitionsToTxnRequestTopic>,
) -> Vec<ErrorCode> {
    let request = m::AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: ID,
        v3_and_below_producer_id: producer.0,
        v3_and_below_producer_epoch: producer.1,
        v3_and_below_topics,
        ..Default::default()
    };
    codes(&client.send_version(&request, version).await.results_by_topic_v3_and_below)
}

async fn describe(client: &Client) -> DescribeTransactionsResponseTransaction {
    let request = m::DescribeTransactionsRequest { transactional_ids: vec![ID] };
    client.send(&request).await.transaction_states.remove(0)
}

#[test]
fn transaction_log_follows_its_settings() {
    let properties = "transaction.state.log.num.partitions=3\ntransaction.state.log.segment.bytes=2097152\n\
        transaction.state.log.replication.factor=5\ntransaction.state.log.min.isr=4\n";
    with_broker(properties, |client| async move {
        assert!(init(&client, ID, 1_000).await.is_ok(), "a single node is its only replica");
        let all = client.send(&m::MetadataRequest { topics: None, ..Default::default() }).await;
        let partitions = &all.topics[0].partitions;
        assert_eq!((partitions.len(), partitions[0].replica_nodes.len()), (3, 1));
        for (name, value) in [
            ("segment.bytes", "2097152"),
            ("min.insync.replicas", "4"),
            ("cleanup.policy", "compact"),
        ] {
            assert_eq!(client.describe(2, "__transaction_state", name).await.0, value);
        }
    });
}

#[test]
fn cluster_asks_for_the_configured_replicas() {
    with_broker("transaction.state.log.replication.factor=5", |mut client| async move {
        let (env, asked) = (client.broker.client.env().clone(), Rc::new(Cell::new(0)));
        let replicas = Rc::clone(&asked);
        let controller = start_node(&env, move |header, mut body| {
            if header.api == ApiKey::Fetch {
                return response_frame(header, &leader_of(None)).ok();
            }
            // An envelope would make the controllers check the permissions of the client.
            assert_eq!(header.api, ApiKey::CreateTopics);
            let request = m::CreateTopicsRequest::decode(header.version, &mut body).unwrap();
            replicas.set(request.topics[0].replication_factor);
            response_frame(header, &m::CreateTopicsResponse::default()).ok()
        });
        let channel = ControllerChannel::new(&env, vec![controller.await], "1".into(), 1_000);
        client.forward_to(channel);
        let find = m::FindCoordinatorRequest { key_type: 1, key: ID, ..Default::default() };
        let error = code(client.send_version(&find, 3).await.error_code);
        assert_eq!((error, asked.get()), (ErrorCode::CoordinatorNotAvailable, 5));
    });
}

#[test]
fn transactions_time_out_and_ids_expire_as_configured() {
    let properties = "transaction.state.log.num.partitions=1\ntransaction.max.timeout.ms=2000\n\
        transaction.abort.timed.out.transaction.cleanup.interval.ms=3000\n\
        transactional.id.expiration.ms=20000\ntransaction.remove.expired.transaction.cleanup.interval.ms=15000\n";
    with_broker(properties, |client| async move {
        client.topic().await;
        assert_eq!(init(&client, ID, 2_001).await, Err(ErrorCode::InvalidTransactionTimeout));
        let producer = init(&client, ID, 2_000).await.unwrap();
        assert_eq!(add(&client, 3, producer, vec![]).await, []);
        client.sleep_ms(2_500).await;
        assert_eq!(describe(&client).await.transaction_state, "Ongoing");
        client.sleep_ms(1_000).await;
        assert_eq!(describe(&client).await.transaction_state, "CompleteAbort");
        client.sleep_ms(25_000).await;
        assert_eq!(describe(&client).await.error_code, 0);
        client.sleep_ms(3_000).await;
        assert_eq!(code(describe(&client).await.error_code), ErrorCode::TransactionalIdNotFound);
        let refused = add(&client, 3, producer, topics(TOPIC, &[0])).await;
        assert_eq!(refused, [ErrorCode::InvalidProducerIdMapping]);
    });
}

#[test]
fn each_version_has_its_error_for_a_fenced_producer() {
    with_broker(
        "transaction.state.log.num.partitions=1\noffsets.topic.num.partitions=1",
        |client| async move {
            client.topic().await;
            let (producer_id, producer_epoch) = init(&client, ID, 1_000).await.unwrap();
            assert_eq!(init(&client, ID, 1_000).await, Ok((producer_id, 1)));
            let fenced = |is_old| {
                if is_old { ErrorCode::InvalidProducerEpoch } else { ErrorCode::ProducerFenced }
            };
            for version in 0..=5 {
                let end = m::EndTxnRequest {
                    transactional_id: ID,
                    producer_id,
                    producer_epoch,
                    committed: true,
                };
                assert_eq!(
                    code(client.send_version(&end, version).await.error_code),
                    fenced(version < 2)
                );
            }
            for version in 0..=3 {
                let added =
                    add(&client, version, (producer_id, producer_epoch), topics(TOPIC, &[0])).await;
                assert_eq!(added, [fenced(version < 2)]);
                let group_id = GROUP.into();
                let offsets = m::AddOffsetsToTxnRequest {
                    transactional_id: ID,
                    producer_id,
                    producer_epoch,
                    group_id,
                };
                assert_eq!(
                    code(client.send_version(&offsets, version).await.error_code),
                    fenced(version < 2)
                );
            }
            for version in 3..=5 {
                let init = m::InitProducerIdRequest {
                    transactional_id: Some(ID),
                    transaction_timeout_ms: 1_000,
                    producer_id,
                    producer_epoch,
                    ..Default::default()
                };
                assert_eq!(
                    code(client.send_version(&init, version).await.error_code),
                    fenced(version < 4)
                );
            }
        },
    );
}

#[test]
fn bad_partition_fails_only_its_own_transaction() {
    use ErrorCode::{OperationNotAttempted, TransactionAbortable, UnknownTopicOrPartition};
    with_broker("transaction.state.log.num.partitions=1\nnum.partitions=2", |client| async move {
        client.topic().await;
        let producer = init(&client, ID, 60_000).await.unwrap();
        let refused = add(&client, 3, producer, topics(TOPIC, &[1, 2])).await;
        assert_eq!(refused, [OperationNotAttempted, UnknownTopicOrPartition]);
        let internal = add(&client, 3, producer, topics("__transaction_state", &[0])).await;
        assert_eq!(internal, [ErrorCode::TopicAuthorizationFailed]);
        let item =
            |id: &str, verify_only, partitions: &[i32]| AddPartitionsToTxnRequestTransaction {
                transactional_id: id.into(),
                producer_id: producer.0,
                producer_epoch: producer.1,
                verify_only,
                topics: topics(TOPIC, partitions),
            };
        let transactions = vec![
            item("", false, &[0]),
            item("other", true, &[0]),
            item(&ID, false, &[0]),
            item(&ID, true, &[0, 1]),
        ];
        let request = m::AddPartitionsToTxnRequest { transactions, ..Default::default() };
        let results = client.send(&request).await.results_by_transaction;
        let results: Vec<_> =
            results.iter().flat_map(|result| codes(&result.topic_results)).collect();
        let (invalid, unknown) = (ErrorCode::InvalidRequest, ErrorCode::InvalidProducerIdMapping);
        assert_eq!(
            results,
            [invalid, unknown, ErrorCode::None, ErrorCode::None, TransactionAbortable]
        );
        let described = describe(&client).await;
        assert_eq!(
            (&*described.topics[0].topic, &described.topics[0].partitions[..]),
            (TOPIC, &[0][..])
        );
    });
}

#[test]
fn transactions_are_listed_by_pattern_and_state() {
    with_broker("transaction.state.log.num.partitions=4", |client| async move {
        for id in ["pay-1", "pay-2", "prepay-3"] {
            init(&client, id.into(), 1_000).await.unwrap();
        }
        let enormous = "(a{1000}){1000}".repeat(1_000);
        for (pattern, state, expected) in [
            ("", "Empty", Ok(3)),
            (r"pay-\d", "Empty", Ok(2)),
            (".*", "Dead", Ok(0)),
            ("(", "Empty", Err(ErrorCode::InvalidRegularExpression)),
            (&enormous, "Empty", Err(ErrorCode::InvalidRegularExpression)),
        ] {
            let request = m::ListTransactionsRequest {
                state_filters: vec![state.into()],
                transactional_id_pattern: Some(pattern.into()),
                ..Default::default()
            };
            let response = client.send(&request).await;
            let listed = match code(response.error_code) {
                ErrorCode::None => Ok(response.transaction_states.len()),
                error => Err(error),
            };
            assert_eq!(listed, expected, "{pattern:.20}");
        }
    });
}
