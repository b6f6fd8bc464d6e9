//! A member of a share group, for the tests of settings.

use std::cell::Cell;

use millrace_formats::types::{Offset, Uuid};

use super::{Client, GROUP, TOPIC, code};
use crate::protocol::ErrorCode;
use crate::protocol::messages as m;
use crate::protocol::messages::share_fetch::{
    ShareFetchRequestAcknowledgementBatch, ShareFetchRequestPartition, ShareFetchRequestTopic,
};
use crate::test_requests;

pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;

pub(super) fn join(member_id: &str) -> m::ShareGroupHeartbeatRequest {
    m::ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        ..Default::default()
    }
}

/// It reads the last partition of [`TOPIC`] from its start.
pub(super) struct Member {
    client: Client,
    topic_id: Uuid,
    partition_index: i32,
    epoch: Cell<i32>,
}

impl Member {
    /// Joins a group with these settings, which spaces separate.
    pub(super) async fn start(client: &Client, settings: &str) -> Self {
        client.prepare_groups().await;
        for setting in settings.split_whitespace().chain(["share.auto.offset.reset=earliest"]) {
            client.set((32, GROUP), setting).await;
        }
        assert_eq!(client.send(&join("a")).await.error_code, 0);
        client.sleep_ms(3_000).await;
        let topic = client.topic().await;
        let partition_index = i32::try_from(topic.partitions.len()).unwrap() - 1;
        Self { client: client.clone(), topic_id: topic.topic_id, partition_index, epoch: 0.into() }
    }

    fn topics(
        &self,
        acknowledgement_batches: Vec<ShareFetchRequestAcknowledgementBatch>,
    ) -> Vec<ShareFetchRequestTopic> {
        let partition_index = self.partition_index;
        let partitions =
            vec![ShareFetchRequestPartition { partition_index, acknowledgement_batches }];
        vec![ShareFetchRequestTopic { topic_id: self.topic_id, partitions }]
    }

    pub(super) fn request(&self, member_id: &str, epoch: i32) -> m::ShareFetchRequest {
        m::ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(member_id.into()),
            share_session_epoch: epoch,
            max_wait_ms: 500,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            topics: self.topics(Vec::new()),
            ..Default::default()
        }
    }

    fn next_epoch(&self) -> i32 {
        self.epoch.replace(self.epoch.get() + 1)
    }

    /// Returns the offsets that it has acquired within half a second.
    pub(super) async fn fetch(&self) -> Vec<Offset> {
        let response = self.client.send(&self.request("a", self.next_epoch())).await;
        assert_eq!(code(response.error_code), ErrorCode::None);
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        let ranges = partitions.flat_map(|it| {
            assert_eq!(code(it.error_code), ErrorCode::None);
            &it.acquired_records
        });
        ranges.flat_map(|it| it.first_offset..=it.last_offset).collect()
    }

    pub(super) async fn acknowledge(&self, first_offset: Offset, last_offset: Offset, kind: i8) {
        let acknowledge_types = vec![kind];
        let batch =
            ShareFetchRequestAcknowledgementBatch { first_offset, last_offset, acknowledge_types };
        let request = m::ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some("a".into()),
            share_session_epoch: self.next_epoch(),
            is_renew_ack: false,
            topics: self.topics(vec![batch]),
        };
        let response = self.client.send(&request).await;
        assert_eq!(code(response.responses[0].partitions[0].error_code), ErrorCode::None);
    }
}

impl Client {
    /// Sets `name=value` for a resource.
    pub(super) async fn set(&self, resource: (i8, &str), setting: &str) {
        let (name, value) = setting.split_once('=').unwrap();
        let result = self.alter_resource(resource, 0, name, Some(value)).await;
        assert_eq!(result, (ErrorCode::None, String::new()), "{setting}");
    }

    pub(super) async fn set_share_version(&self, level: i16) {
        assert_eq!(
            self.update_share_version(level, if level == 0 { 2 } else { 1 }).await.error_code,
            0
        );
    }

    pub(super) async fn update_share_version(
        &self,
        max_version_level: i16,
        upgrade_type: i8,
    ) -> m::UpdateFeaturesResponse {
        let update = m::update_features::UpdateFeaturesRequestFeatureUpdate {
            feature: "share.version".into(),
            max_version_level,
            upgrade_type,
            ..Default::default()
        };
        let request =
            m::UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
        self.send(&request).await
    }

    /// Fetches a partition from offset 0.
    pub(super) async fn read(
        &self,
        topic: &str,
        partition: i32,
    ) -> m::fetch::FetchResponsePartition {
        let request = test_requests::fetch(topic, 1 << 20, [(partition, 0)]);
        self.send_version(&request, 12).await.responses.remove(0).partitions.remove(0)
    }
}
