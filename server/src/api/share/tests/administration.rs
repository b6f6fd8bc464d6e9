//! Administrative changes reach a session that stays open.

use super::*;
use crate::protocol::messages as m;
use crate::protocol::messages::alter_share_group_offsets::*;
use crate::protocol::messages::delete_share_group_offsets::*;

async fn beat(worker: &Worker, member_epoch: i32) {
    let request = m::ShareGroupHeartbeatRequest {
        group_id: (*worker.key.group).into(),
        member_id: worker.id.as_str().into(),
        member_epoch,
        subscribed_topic_names: Some(vec!["jobs".into()]),
        ..Default::default()
    };
    assert_eq!(worker.client.send(&request).await.error_code, 0);
}

/// The worker finishes three records, leaves its group, and joins again after `change`.
fn expect_restart(start: i64, change: impl AsyncFnOnce(&Client) -> i16 + 'static) {
    run(0, async move |first| {
        let coordinator_keys = vec!["a:b".into()];
        first
            .client
            .send(&m::FindCoordinatorRequest { coordinator_keys, ..Default::default() })
            .await;
        first.client.sleep_ms(5_000).await;
        first.configure("share.auto.offset.reset", "earliest").await;
        beat(&first, 0).await;
        first.produce(3).await;
        assert_eq!(first.fetch().await, [(0, 2, 1)]);
        assert_eq!(acquired(&first.client.send(&first.request(Some((0, 2, ACCEPT)))).await), []);
        beat(&first, -1).await;
        assert_eq!(change(&first.client).await, 0);
        beat(&first, 0).await;
        assert_eq!(first.fetch().await, [(start, 2, 1)]);
    });
}

#[test]
fn deleted_group_passes_no_progress_to_its_successor() {
    expect_restart(0, async |client| {
        client.send(&m::DeleteGroupsRequest { groups_names: vec!["a:b".into()] }).await.results[0]
            .error_code
    });
}

#[test]
fn deleted_offsets_reach_the_session() {
    expect_restart(0, async |client| {
        let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: "jobs".into() }];
        client
            .send(&DeleteShareGroupOffsetsRequest { group_id: "a:b".into(), topics })
            .await
            .error_code
    });
}

#[test]
fn altered_offsets_reach_the_session() {
    expect_restart(1, async |client| {
        let partitions =
            vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 1 }];
        let topics =
            vec![AlterShareGroupOffsetsRequestTopic { topic_name: "jobs".into(), partitions }];
        client
            .send(&AlterShareGroupOffsetsRequest { group_id: "a:b".into(), topics })
            .await
            .error_code
    });
}

#[test]
fn raised_limit_of_locks_reaches_the_session() {
    run(0, async |first| {
        first.produce(2_000).await;
        first.produce(1).await;
        first.fetch().await;
        assert_eq!(first.fetch().await, []);
        first.configure("share.partition.max.record.locks", "3000").await;
        assert_eq!(first.fetch().await, [(2_000, 2_000, 1)]);
    });
}

#[test]
fn topic_that_is_created_again_starts_from_its_beginning() {
    run(0, async |mut first| {
        first.produce(3).await;
        first.fetch().await;
        let deletion =
            m::DeleteTopicsRequest { topic_names: vec!["jobs".into()], ..Default::default() };
        first.client.send_version(&deletion, 5).await;
        assert_eq!(first.acknowledge(0, 2, ACCEPT).await, ErrorCode::UnknownTopicId.code());
        first.add_topic("jobs").await;
        first.produce(2).await;
        let mut response = first.client.send(&first.request(None)).await;
        response
            .responses
            .retain(|it| it.partitions[0].error_code != ErrorCode::UnknownTopicId.code());
        assert_eq!(acquired(&response), [(0, 1, 1)]);
    });
}

#[test]
fn partition_is_listed_once_more_after_its_error() {
    run(0, async |first| {
        let errors = async || {
            let topics = first.client.send(&first.request(None)).await.responses;
            Vec::from_iter(topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code))
        };
        state_store::delete(&first.client.broker, &first.key).await.unwrap();
        assert_eq!(errors().await, [ErrorCode::UnknownServerError.code()]);
        state_store::initialize(&first.client.broker, &first.key, 2, 0).await.unwrap();
        first.client.sleep_ms(1_000).await;
        assert_eq!(errors().await, [0]);
        assert!(errors().await.is_empty());
    });
}
