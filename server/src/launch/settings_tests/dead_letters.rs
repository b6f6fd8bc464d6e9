//! Dead letters (KIP-1191), from the settings to the records in their topic.

use std::cell::Cell;
use std::rc::Rc;

use millrace_formats::record::batches::RecordBatches;
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_metadata::group_config::DEAD_LETTER_TOPIC;

use super::share_member::{Member, REJECT, RELEASE};
use super::{Client, GROUP, Sim, TOPIC, batch, code, run_with_authorizer, with_broker};
use crate::api::Peer;
use crate::api::authorization::{Authorizer, Operation, Resource};
use crate::protocol::ErrorCode;
use crate::protocol::messages as m;

const DEAD: &str = "dlq.orders";
const COPY: &str = "errors.deadletterqueue.copy.record.enable=true";
const OPT_IN: &str = "errors.deadletterqueue.group.enable=true";

async fn start(client: &Client, settings: &str) -> Member {
    client.set_share_version(2).await;
    Member::start(client, &format!("errors.deadletterqueue.topic.name={DEAD} {settings}")).await
}

/// Waits for retries, and returns the dead letters as their key, value and headers.
async fn letters(client: &Client, partition: i32) -> Vec<[String; 3]> {
    client.sleep_ms(40_000).await;
    let bytes = client.read(DEAD, partition).await.records.unwrap_or_default().into_bytes();
    let text =
        |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or(b"null")).into_owned();
    let mut letters = Vec::new();
    for batch in RecordBatches::new(&bytes) {
        for record in batch.unwrap().records().map(Result::unwrap) {
            let headers = record.headers.iter().map(|it| [text(Some(it.0)), text(it.1)].join("="));
            letters.push([text(record.key), text(record.value), Vec::from_iter(headers).join(" ")]);
        }
    }
    letters
}

async fn values(client: &Client) -> Vec<String> {
    letters(client, 0).await.into_iter().map(|[_, value, _]| value).collect()
}

#[test]
fn dead_letters_have_the_headers_of_kafka_and_go_to_a_topic_created_on_demand() {
    let properties = "num.partitions=3\nerrors.deadletterqueue.auto.create.topics.enable=true";
    with_broker(properties, |client| async move {
        let member = start(&client, "share.delivery.count.limit=2").await;
        let now_ms = client.broker.client.env().wall_ms();
        let record =
            single_record(BatchOptions::default(), now_ms, Some(b"k"), Some(b"v")).unwrap();
        for (offset, answers) in [(0, &[REJECT][..]), (1, &[RELEASE, RELEASE])] {
            client.produce_to(2, record.clone()).await;
            for answer in answers {
                assert_eq!(member.fetch().await, [offset]);
                member.acknowledge(offset, offset, *answer).await;
            }
            client.sleep_ms(10_000).await;
            client.set((32, GROUP), COPY).await;
        }
        let headers = |offset, count, message| {
            format!(
                "__dlq.errors.topic=orders __dlq.errors.partition=2 __dlq.errors.offset={offset} __dlq.errors.group=billing \
                 __dlq.errors.delivery.count={count} __dlq.errors.message={message}"
            )
        };
        let rejected = headers(0, 1, "Offset rejected by client.");
        let exhausted = headers(1, 2, "Offset delivery count exceeded the threshold.");
        assert_eq!(
            letters(&client, 2).await,
            [["null", "null", &rejected], ["k", "v", &exhausted]]
        );
    });
}

#[test]
fn dead_letters_wait_for_a_topic_that_meets_the_rules() {
    with_broker("num.partitions=2", |client| async move {
        let member = start(&client, COPY).await;
        client.produce_to(1, batch(-1, 1)).await;
        assert_eq!(member.fetch().await, [0]);
        member.acknowledge(0, 0, REJECT).await;
        client.sleep_ms(10_000).await;
        assert_eq!(client.create_topic(DEAD).await.topics[0].error_code, 0, "it did not exist");
        assert!(values(&client).await.is_empty(), "the topic has not opted in");
        client.set((4, ""), "errors.deadletterqueue.topic.name.prefix=dead.").await;
        client.set((2, DEAD), OPT_IN).await;
        assert!(values(&client).await.is_empty(), "the topic has another prefix");
        client.set((4, ""), "errors.deadletterqueue.topic.name.prefix=").await;
        assert_eq!(values(&client).await, ["v"]);
    });
}

#[test]
fn deleted_and_large_records_do_not_hold_up_later_dead_letters() {
    with_broker("", |client| async move {
        let member = start(&client, COPY).await;
        for bytes in [1, 2, 600, 3] {
            client.produce(batch(-1, bytes)).await;
        }
        assert_eq!(member.fetch().await.len(), 4);
        member.acknowledge(0, 3, REJECT).await;
        let partitions = vec![m::delete_records::DeleteRecordsRequestPartition {
            partition_index: 0,
            offset: 1,
        }];
        let topics =
            vec![m::delete_records::DeleteRecordsRequestTopic { name: TOPIC.into(), partitions }];
        client.send(&m::DeleteRecordsRequest { topics, timeout_ms: 1_000 }).await;
        client.create_topic(DEAD).await;
        client.set((2, DEAD), "max.message.bytes=500").await;
        client.set((2, DEAD), OPT_IN).await;
        assert_eq!(values(&client).await, ["null", "vv", "null", "vvv"]);
    });
}

#[test]
fn only_an_unsafe_downgrade_drops_dead_letters() {
    with_broker("", |client| async move {
        let (safe, not_safe) = (2, 3);
        start(&client, "").await;
        for (client, level) in [(&client, 0), (&client, 1), (&client.forwarding(None), 1)] {
            let refusal = client.update_share_version(level, safe).await;
            assert_eq!(code(refusal.error_code), ErrorCode::InvalidUpdateVersion);
            assert!(refusal.error_message.unwrap().contains(GROUP));
        }
        assert_eq!(client.update_share_version(1, not_safe).await.error_code, 0);
        client.set_share_version(2).await;
        client.set((32, GROUP), "errors.deadletterqueue.topic.name=").await;
        assert_eq!(client.update_share_version(1, safe).await.error_code, 0);
    });
}

/// Denies one operation on the cluster and on dead-letter topics.
#[derive(Clone, Default)]
struct Denial(Rc<Cell<Option<Operation>>>);

impl Authorizer for Denial {
    fn is_allowed(&self, _: &Peer, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.get() != Some(operation)
            || !(resource == Resource::Cluster || resource.name().starts_with("dlq."))
    }
}

/// Names the dead-letter topic with both APIs.
async fn name_topic(client: &Client, topic: &str) -> [ErrorCode; 2] {
    let config = m::alter_configs::AlterConfigsRequestConfig {
        name: DEAD_LETTER_TOPIC.into(),
        value: Some(topic.into()),
    };
    let resources = vec![m::alter_configs::AlterConfigsRequestResource {
        resource_type: 32,
        resource_name: GROUP.into(),
        configs: vec![config],
    }];
    let whole = client.send(&m::AlterConfigsRequest { resources, validate_only: true }).await;
    let (incremental, _) =
        client.alter_resource((32, GROUP), 0, DEAD_LETTER_TOPIC, Some(topic)).await;
    [code(whole.responses[0].error_code), incremental]
}

#[test]
fn naming_a_dead_letter_topic_needs_permissions_and_keeping_it_does_not() {
    let denial = Denial::default();
    run_with_authorizer(&Sim::new(1), "", Some(Box::new(denial.clone())), |client| async move {
        client.set_share_version(2).await;
        client.create_topic(DEAD).await;
        client.set((2, DEAD), OPT_IN).await;
        let member = Member::start(&client, COPY).await;
        for (operation, topic) in [
            (Operation::Write, DEAD),
            (Operation::Write, " dlq.orders\u{1}"),
            (Operation::Create, "dlq.new"),
        ] {
            denial.0.set(Some(operation));
            for client in [&client, &client.forwarding(Some(Box::new(denial.clone())))] {
                assert_eq!(
                    name_topic(client, topic).await,
                    [ErrorCode::TopicAuthorizationFailed; 2]
                );
            }
        }
        assert_eq!(name_topic(&client, DEAD).await, [ErrorCode::None; 2], "it exists");
        denial.0.set(Some(Operation::Write));
        assert_eq!(name_topic(&client, DEAD).await, [ErrorCode::None; 2], "it is unchanged");
        client.produce(batch(-1, 1)).await;
        assert_eq!(member.fetch().await, [0]);
        member.acknowledge(0, 0, REJECT).await;
        assert_eq!(values(&client).await, ["v"]);
        assert_eq!(name_topic(&client, "").await, [ErrorCode::None; 2]);
    });
}
