//! Tests of ShareFetch and ShareAcknowledge on a simulated broker.

mod administration;
mod capacity;
mod last_delivery;

use std::cell::Cell;
use std::rc::Rc;

use futures_lite::future::zip;
use millrace_coordinators::share::state::{ShareKey, UNSET_START};
use millrace_engine::shard::call::{DeleteRecords, DeleteRecordsItem};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::TopicPartition;
use millrace_io::join_all::join_all;

use super::state_store;
use crate::api::simulated_broker::{Client, run_with_defaults};
use crate::api::{Peer, Principal};
use crate::protocol::ErrorCode;
use crate::protocol::messages::share_fetch::{
    ShareFetchRequestAcknowledgementBatch, ShareFetchRequestPartition, ShareFetchRequestTopic,
};
use crate::protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};
use crate::test_requests;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const WAIT_MS: i32 = 10_000;

/// A member with a connection of its own.
struct Worker {
    client: Client,
    key: ShareKey,
    id: String,
    epoch: Cell<i32>,
}

fn run(start_offset: i64, test: impl AsyncFnOnce(Worker) + 'static) {
    run_with_defaults(None, move |client| async move {
        let topic_id = client.create_topic("jobs").await.topics[0].topic_id;
        let key =
            ShareKey { group: "a:b".into(), partition: TopicPartition { topic_id, partition: 0 } };
        state_store::initialize(&client.broker, &key, 1, start_offset).await.unwrap();
        client.sleep_ms(5_000).await;
        test(Worker { client, key, id: "first".into(), epoch: Cell::new(0) }).await;
    });
}

impl Worker {
    fn other(&self, id: impl ToString) -> Self {
        let peer = Rc::new(Peer::new(None, "PLAINTEXT".into(), Some(Principal::ANONYMOUS)));
        Self {
            client: Client { peer, ..self.client.clone() },
            key: self.key.clone(),
            id: id.to_string(),
            epoch: Cell::new(0),
        }
    }

    async fn configure(&self, name: &str, value: &str) {
        let request = test_requests::alter_config((32, &*self.key.group), 0, name, Some(value));
        assert_eq!(self.client.send(&request).await.responses[0].error_code, 0);
    }

    /// Creates a topic, which its next requests name.
    async fn add_topic(&mut self, name: &str) {
        self.key.partition.topic_id = self.client.create_topic(name).await.topics[0].topic_id;
        state_store::initialize(&self.client.broker, &self.key, 1, 0).await.unwrap();
    }

    async fn produce(&self, count: usize) {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        let now = self.client.broker.client.env().wall_ms();
        (0..count).for_each(|_| batch.push(now, None, Some(&[7; 100]), &[]).unwrap());
        let mut request = test_requests::produce("", -1, 30_000, [(0, batch.finish())]);
        request.topic_data[0].topic_id = self.key.partition.topic_id;
        let response = self.client.send(&request).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    fn request(&self, acknowledged: Option<(i64, i64, i8)>) -> ShareFetchRequest {
        let batch = |(first_offset, last_offset, kind)| ShareFetchRequestAcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: vec![kind],
        };
        let partitions = vec![ShareFetchRequestPartition {
            partition_index: 0,
            acknowledgement_batches: Vec::from_iter(acknowledged.map(batch)),
        }];
        ShareFetchRequest {
            group_id: Some((*self.key.group).into()),
            member_id: Some(self.id.as_str().into()),
            share_session_epoch: self.epoch.replace(self.epoch.get() + 1),
            max_wait_ms: WAIT_MS,
            max_records: 500,
            topics: vec![ShareFetchRequestTopic {
                topic_id: self.key.partition.topic_id,
                partitions,
            }],
            ..Default::default()
        }
    }

    async fn fetch(&self) -> Vec<(i64, i64, i16)> {
        acquired(&self.client.send(&self.request(None)).await)
    }

    async fn acknowledge(&self, first: i64, last: i64, kind: i8) -> i16 {
        let ShareFetchRequest { group_id, member_id, share_session_epoch, topics, .. } =
            self.request(Some((first, last, kind)));
        let request = ShareAcknowledgeRequest {
            group_id,
            member_id,
            share_session_epoch,
            topics,
            is_renew_ack: false,
        };
        self.client.send(&request).await.responses[0].partitions[0].error_code
    }

    fn disconnect(&self) {
        self.client.broker.close_share_sessions(&self.client.peer);
    }

    async fn soon(&self, action: impl Future) {
        self.client.sleep_ms(300).await;
        action.await;
    }

    fn now_ms(&self) -> u64 {
        self.client.broker.client.env().now().0 / 1_000_000
    }
}

fn acquired(response: &ShareFetchResponse) -> Vec<(i64, i64, i16)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    assert!(
        response.error_code == 0
            && partitions.clone().all(|it| (it.error_code, it.acknowledge_error_code) == (0, 0)),
        "{response:?}"
    );
    partitions
        .flat_map(|it| &it.acquired_records)
        .map(|it| (it.first_offset, it.last_offset, it.delivery_count))
        .collect()
}

#[test]
fn release_and_disconnection_wake_a_waiting_fetch() {
    run(0, async |first| {
        first.produce(3).await;
        assert_eq!(first.fetch().await, [(0, 2, 1)]);
        let (second, start) = (first.other("second"), first.now_ms());
        assert_eq!(
            zip(second.fetch(), first.soon(first.acknowledge(1, 1, RELEASE))).await.0,
            [(1, 1, 2)]
        );
        assert_eq!(
            zip(second.fetch(), first.soon(async { first.disconnect() })).await.0,
            [(0, 0, 2), (2, 2, 2)]
        );
        assert!(first.now_ms() - start < 1_000);
    });
}

#[test]
fn new_record_wakes_one_of_many_fetches() {
    run(0, async |first| {
        let workers: Vec<_> = (0..100).map(|id| first.other(id)).collect();
        let calls = || first.client.broker.client.stats().local_calls;
        let produce = first.soon(async {
            let before = calls();
            first.produce(1).await;
            first.client.sleep_ms(5_000).await;
            assert!(calls() - before < 10, "{}", calls() - before);
        });
        assert_eq!(
            zip(join_all(workers.iter().map(Worker::fetch)), produce).await.0.concat(),
            [(0, 0, 1)]
        );
    });
}

#[test]
fn fetch_uses_the_room_that_its_own_acknowledgements_make() {
    run(0, async |first| {
        first.produce(2_000).await;
        first.produce(1).await;
        assert_eq!(first.fetch().await, [(0, 1_999, 1)]);
        assert_eq!(first.fetch().await, []);
        assert_eq!(
            acquired(&first.client.send(&first.request(Some((0, 1_999, ACCEPT)))).await),
            [(2_000, 2_000, 1)]
        );
        assert_eq!(
            state_store::summary(&first.client.broker, &first.key).await.unwrap().start_offset,
            2_000
        );
    });
}

#[test]
fn first_fetch_fixes_the_start_even_if_nothing_is_acknowledged() {
    run(UNSET_START, async |first| {
        first.produce(2).await;
        assert_eq!(first.fetch().await, []);
        first.client.sleep_ms(400_000).await;
        assert!(first.client.broker.share.stats(Default::default()).is_empty());
        first.produce(1).await;
        assert_eq!(first.other("second").fetch().await, [(2, 2, 1)]);
    });
}

#[test]
fn new_session_follows_altered_offsets_and_skips_deleted_records() {
    run(0, async |first| {
        first.produce(5).await;
        first.fetch().await;
        assert_eq!(first.acknowledge(0, 4, ACCEPT).await, 0);
        let broker = &first.client.broker;
        state_store::initialize(broker, &first.key, 2, 1).await.unwrap();
        let deletion = DeleteRecordsItem {
            partition: first.key.partition,
            before_offset: 3,
            timeout_ms: 1_000,
        };
        assert_eq!(broker.client.call(0, DeleteRecords(vec![deletion])).await, [Ok(3)]);
        assert_eq!(first.other("second").fetch().await, [(3, 4, 1)]);
    });
}

#[test]
fn group_that_is_ahead_of_its_log_gets_new_records() {
    run(50, async |first| {
        first.produce(2).await;
        assert_eq!(zip(first.fetch(), first.soon(first.produce(1))).await.0, [(2, 2, 1)]);
    });
}

#[test]
fn replaced_session_survives_the_end_of_its_old_connection() {
    run(0, async |first| {
        first.produce(1).await;
        first.fetch().await;
        let again = first.other("first");
        assert_eq!(again.fetch().await, []);
        first.disconnect();
        assert_eq!(again.acknowledge(0, 0, ACCEPT).await, 0);
        let error =
            async |worker: &Worker| worker.client.send(&worker.request(None)).await.error_code;
        assert_eq!(error(&first).await, ErrorCode::InvalidShareSessionEpoch.code());
        again.disconnect();
        assert_eq!(error(&again).await, ErrorCode::ShareSessionNotFound.code());
    });
}

#[test]
fn expired_lock_passes_to_another_member() {
    run(0, async |first| {
        first.produce(1).await;
        first.fetch().await;
        first.client.sleep_ms(25_000).await;
        assert_eq!(first.other("second").fetch().await, [(0, 0, 2)]);
        assert_eq!(first.acknowledge(0, 0, ACCEPT).await, ErrorCode::InvalidRecordState.code());
    });
}

#[test]
fn fetch_waits_for_its_minimum_of_bytes() {
    run(0, async |first| {
        first.fetch().await;
        first.produce(1).await;
        let request = ShareFetchRequest { min_bytes: 1_000, ..first.request(None) };
        assert_eq!(
            acquired(&zip(first.client.send(&request), first.soon(first.produce(10))).await.0),
            [(0, 10, 1)]
        );
    });
}

#[test]
fn records_that_another_member_takes_do_not_count_towards_the_minimum() {
    run(0, async |first| {
        let second = first.other("second");
        let request = ShareFetchRequest { min_bytes: 1_000, ..first.request(None) };
        let others = first.soon(async {
            first.produce(6).await;
            assert_eq!(second.fetch().await, [(0, 5, 1)]);
            first.produce(6).await;
        });
        let start = first.now_ms();
        assert_eq!(acquired(&zip(first.client.send(&request), others).await.0), [(6, 11, 1)]);
        assert!(first.now_ms() - start >= 10_000);
    });
}

#[test]
fn records_on_disk_count_towards_the_minimum() {
    run(0, async |first| {
        first.produce(6).await;
        first.client.sleep_ms(60_000).await;
        let (start, request) =
            (first.now_ms(), ShareFetchRequest { min_bytes: 1_000, ..first.request(None) });
        let fetch = async { (first.client.send(&request).await, first.now_ms()) };
        let (response, end) = zip(fetch, first.soon(first.produce(6))).await.0;
        assert_eq!(acquired(&response)[0].0, 0);
        assert!((300..1_000).contains(&(end - start)));
    });
}

#[test]
fn release_reaches_a_fetch_with_a_minimum_of_bytes() {
    run(0, async |first| {
        first.produce(20).await;
        first.fetch().await;
        let second = first.other("second");
        second.fetch().await;
        first.produce(1).await;
        let request = ShareFetchRequest { min_bytes: 1_000, ..second.request(None) };
        let (start, release) = (first.now_ms(), first.soon(first.acknowledge(0, 19, RELEASE)));
        let response = zip(second.client.send(&request), release).await.0;
        assert_eq!(acquired(&response), [(0, 19, 2), (20, 20, 1)]);
        assert!(first.now_ms() - start < 1_000);
    });
}

#[test]
fn idle_member_keeps_its_place_and_misses_nothing_between_fetches() {
    run(0, async |first| {
        let second = first.other("second");
        for worker in [&first, &second, &first] {
            assert_eq!(worker.fetch().await, []);
        }
        let later = async {
            first.client.sleep_ms(100).await;
            first.fetch().await
        };
        let fetched = zip(zip(second.fetch(), later), first.soon(first.produce(1))).await.0;
        assert_eq!(fetched, (vec![], vec![(0, 0, 1)]));
        first.produce(1).await;
        first.client.sleep_ms(100).await;
        let request = ShareFetchRequest { max_wait_ms: 0, ..second.request(None) };
        assert_eq!(acquired(&second.client.send(&request).await), [(1, 1, 1)]);
    });
}

#[test]
fn idle_fetches_keep_their_partition_loaded() {
    run(0, async |first| {
        first.produce(1).await;
        first.fetch().await;
        first.acknowledge(0, 0, ACCEPT).await;
        for _ in 0..70 {
            assert_eq!(first.fetch().await, []);
        }
        assert_eq!(first.client.broker.share.stats(Default::default())[0].1.accepted, 1);
    });
}

#[test]
fn group_that_is_created_again_with_the_same_start_gets_all_records() {
    run(0, async |first| {
        first.produce(5).await;
        first.fetch().await;
        assert_eq!(first.acknowledge(1, 4, ACCEPT).await, 0);
        assert_eq!(first.acknowledge(0, 0, RELEASE).await, 0);
        state_store::delete(&first.client.broker, &first.key).await.unwrap();
        state_store::initialize(&first.client.broker, &first.key, 1, 0).await.unwrap();
        assert_eq!(first.other("second").fetch().await, [(0, 4, 1)]);
    });
}

#[test]
fn later_fetch_of_a_session_ends_the_earlier_one() {
    run(0, async |first| {
        let start = first.now_ms();
        let fetch_after = async |ms| {
            first.client.sleep_ms(ms).await;
            let request = ShareFetchRequest { max_wait_ms: 60_000, ..first.request(None) };
            assert_eq!(acquired(&first.client.send(&request).await), []);
            (first.now_ms() - start) / 1_000
        };
        assert_eq!(zip(fetch_after(0), fetch_after(1_000)).await, (1, 61));
    });
}

#[test]
fn empty_partition_is_listed_only_when_it_is_new_in_the_session() {
    run(0, async |first| {
        for topics in [1, 0] {
            assert_eq!(first.client.send(&first.request(None)).await.responses.len(), topics);
        }
    });
}
