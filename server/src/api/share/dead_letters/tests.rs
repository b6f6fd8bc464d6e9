//! Dead letters for a leader on another broker. `launch/settings_tests/dead_letters.rs` has the tests of a single node.

use std::cell::RefCell;

use millrace_engine::shard::call::AppendItem;
use millrace_formats::codec::{Frame, Message};
use millrace_formats::record::batches::RecordBatches;
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_metadata::image_builder::ImageBuilder;
use millrace_metadata::record::Config;

use super::*;
use crate::api::simulated_broker::Client;
use crate::cluster::request_queue::BatchedRequest;
use crate::cluster::test_follower::{FOLLOWER, LEADER, start_broker};
use crate::cluster::test_node::{on_shard, start_node};
use crate::metrics::Counters;
use crate::protocol::frame::response_frame;
use crate::protocol::messages::produce::{ProduceResponsePartition, ProduceResponseTopic};
use crate::protocol::messages::{ProduceRequest, ProduceResponse};
use crate::protocol::{ApiKey, RequestHeader};

/// Takes batches of up to 1,000 bytes, and notes the sizes of their values. After three records, it closes the connection.
fn answer(
    header: &RequestHeader,
    mut request: ProduceRequest,
    sizes: &mut Vec<usize>,
) -> Option<Frame> {
    (sizes.len() < 3).then_some(())?;
    assert_eq!(request.acks, -1);
    let mut topic = request.topic_data.remove(0);
    let bytes = topic.partition_data.remove(0).records.unwrap().into_bytes();
    let mut partition = ProduceResponsePartition::default();
    if bytes.len() > 1_000 {
        partition.error_code = ErrorCode::MessageTooLarge.code();
    } else {
        let batch = RecordBatches::new(&bytes).next().unwrap().unwrap();
        sizes.extend(batch.records().map(|it| it.unwrap().value.unwrap_or_default().len()));
    }
    let (topic_id, partition_responses) = (topic.topic_id, vec![partition]);
    let responses =
        vec![ProduceResponseTopic { topic_id, partition_responses, ..Default::default() }];
    response_frame(header, &ProduceResponse { responses, ..Default::default() }).ok()
}

#[test]
fn leader_with_a_lower_limit_gets_smaller_batches_and_no_answer_is_an_error() {
    on_shard(|env| async move {
        let sizes = Rc::new(RefCell::new(Vec::new()));
        let noted = Rc::clone(&sizes);
        let address = start_node(&env, move |header, mut body| {
            (header.api == ApiKey::Produce).then_some(())?;
            let request = ProduceRequest::decode(header.version, &mut body).unwrap();
            answer(header, request, &mut noted.borrow_mut())
        });
        let topics = &[("dlq.jobs", LEADER), ("jobs", FOLLOWER)];
        let (shard, config) = start_broker(&env, address.await.port, topics, "").await;
        let client = Client::new(Broker::new(shard, config, "cluster", Counters::new(0)));
        client.sleep_ms(1_000).await;
        let topic_id = client.broker.image().topics.by_name("jobs").unwrap().id;
        let partition = TopicPartition { topic_id, partition: 0 };
        for size in [600, 2_000, 700, 800] {
            let records =
                single_record(BatchOptions::default(), -1, None, Some(&vec![0; size])).unwrap();
            let item = ("jobs".into(), AppendItem { partition, records });
            client.send(&ProduceRequest::with_items(vec![item])).await;
        }
        let opt_in = Config {
            resource_type: 2,
            resource_name: "dlq.jobs".into(),
            name: "errors.deadletterqueue.group.enable".into(),
            value: Some("true".into()),
        };
        let mut builder = ImageBuilder::new(&client.broker.image());
        builder.apply(opt_in.into()).unwrap();
        client.broker.client.set_image(Arc::new(builder.image().clone()));

        let key = ShareKey { group: "g".into(), partition };
        let target = DeadLetterTarget { topic: "dlq.jobs".into(), copies_records: true };
        for (first, end) in [(0, Some(1)), (1, Some(2)), (2, Some(3)), (3, None)] {
            let failed = [FailedRecords { first, last: 3, delivery_count: 1, is_rejected: true }];
            let written = write(&client.broker, &key, &target, &failed).await;
            assert_eq!(written.clone().ok(), end, "{written:?}");
        }
        assert_eq!(sizes.take(), [600, 0, 700]);
    });
}
