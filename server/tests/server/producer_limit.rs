//! `millrace.producer.memory.bytes`: a broker remembers no more producers than it has memory for, and forgets none too early.

use millrace::protocol::ErrorCode;
use millrace::protocol::messages::InitProducerIdRequest;
use millrace_formats::record::builder::{BatchOptions, single_record};

use crate::broker::{Broker, Client, wait_until};
use crate::test_requests::{alter_config, create_topic, produce};

const PARTITIONS: i32 = 100;
const RETRY: i16 = ErrorCode::NotEnoughReplicas.code();

fn init(client: &mut Client) -> Result<i64, i16> {
    let response = client.call(&InitProducerIdRequest::default(), 4);
    if response.error_code == 0 { Ok(response.producer_id) } else { Err(response.error_code) }
}

/// Returns the error and the offset of each partition.
fn write(client: &mut Client, topic: &str, producer_id: i64, sequence: i32) -> Vec<(i16, i64)> {
    let options = BatchOptions {
        producer_id,
        producer_epoch: 0,
        base_sequence: sequence,
        ..Default::default()
    };
    let batch = single_record(options, 1, None, None).unwrap();
    let batches = (0..PARTITIONS).map(|index| (index, batch.clone()));
    let response = client.call(&produce(topic, -1, 30_000, batches), 9);
    let outcomes = response.responses[0].partition_responses.iter();
    outcomes.map(|it| (it.error_code, it.base_offset)).collect()
}

fn all_have(outcomes: &[(i16, i64)], error: i16) -> bool {
    outcomes.iter().all(|it| it.0 == error)
}

#[test]
fn new_producers_wait_for_memory_while_known_ones_continue() {
    let settings =
        ["millrace.producer.memory.bytes=1048576", "producer.id.expiration.check.interval.ms=100"];
    let broker = Broker::start("producer-limit", &settings);
    let client = &mut broker.connect();
    for topic in ["a", "b"] {
        assert_eq!(client.call(&create_topic(topic, PARTITIONS, 1), 7).topics[0].error_code, 0);
    }
    let first = init(client).unwrap();
    assert!(all_have(&write(client, "a", first, 0), 0));
    let mut count = 1;
    while let Ok(id) = init(client) {
        assert!(all_have(&write(client, "a", id, 0), 0));
        count += 1;
    }
    assert!((40..50).contains(&count), "{count}");
    assert_eq!(init(client), Err(ErrorCode::CoordinatorLoadInProgress.code()));
    assert!(all_have(&write(client, "b", first, 0), 0), "known producers have a reserve");

    // Other brokers still assign ids.
    let refused = 5_000;
    assert!(all_have(&write(client, "a", refused, 0), RETRY), "newcomers have no reserve");
    assert_eq!(write(client, "a", first, 0), [(0, 0); PARTITIONS as usize], "a duplicate");
    assert!(all_have(&write(client, "a", first, 1), 0));
    broker.wait_for_log("millrace.producer.memory.bytes");

    let expire = |ms| alter_config((4, ""), 0, "producer.id.expiration.ms", Some(ms));
    assert_eq!(client.call(&expire("1"), 1).responses[0].error_code, 0);
    wait_until(|| init(client).is_ok());
    assert_eq!(client.call(&expire("86400000"), 1).responses[0].error_code, 0);
    assert!(all_have(&write(client, "a", refused, 1), RETRY), "it has overtaken the refused batch");
    for sequence in [0, 1] {
        assert!(all_have(&write(client, "a", refused, sequence), 0));
    }
}
