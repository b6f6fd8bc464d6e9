//! Finds where a follower continues whose offset is not on the leader's disk.
//!
//! If the leader has moved the records to remote storage, the follower skips them. It continues at the end of a remote segment, with
//! the leader epochs and the producers of that segment (KIP-405).

use std::sync::Arc;

use millrace_engine::shard::call::{Fetched, ReplicaPosition};
use millrace_formats::codec::Str;
use millrace_formats::types::{Offset, TopicPartition};
use millrace_tiering::catalog::RemoteSegment;

use super::Fetcher;
use crate::cluster::connection::NodeConnection;
use crate::protocol::ErrorCode;
use crate::protocol::messages::list_offsets::{
    ListOffsetsRequest, ListOffsetsRequestPartition, ListOffsetsRequestTopic,
};
use crate::protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochRequestPartition,
    OffsetForLeaderEpochRequestTopic,
};
use crate::remote_reads::is_tiered;
use crate::tiering_calls::with_tiering;

/// The special timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

const NO_STORE: &str = "tiered storage does not run on this broker";

/// The leader's log of one partition.
struct LeaderLog<'a> {
    fetcher: &'a Fetcher,
    /// Another connection, because a fetch may be waiting on the first one.
    connection: NodeConnection,
    topic: Arc<str>,
    id: TopicPartition,
    position: ReplicaPosition,
}

/// Returns how the follower has to change its log, after a fetch at `position` has failed with `error`.
pub(super) async fn find_change(
    fetcher: &Fetcher,
    id: TopicPartition,
    position: ReplicaPosition,
    error: ErrorCode,
) -> Result<Fetched, String> {
    let topic = fetcher.client.image().topics.by_id(id.topic_id).map(|it| Arc::clone(&it.name));
    let topic = topic.ok_or("the topic was deleted")?;
    let log = LeaderLog { fetcher, connection: fetcher.connect().await?, topic, id, position };
    let log_start_offset = log.find_offset(EARLIEST).await?;
    if is_tiered(&fetcher.client, id) {
        let first_to_copy = log.first_to_copy().await?;
        if first_to_copy > log_start_offset.max(position.offset) {
            return log.skip_to(first_to_copy, log_start_offset).await;
        }
    }
    if error != ErrorCode::OffsetOutOfRange {
        return Err(error.name().to_owned());
    }
    Ok(Fetched::OutOfRange { log_start_offset, log_end_offset: log.find_offset(LATEST).await? })
}

impl LeaderLog<'_> {
    /// The start of the leader's local log. An empty follower may skip all that is uploaded, if the leader knows that (KIP-1023).
    async fn first_to_copy(&self) -> Result<Offset, String> {
        let local_start = self.find_offset(EARLIEST_LOCAL).await?;
        let skips =
            with_tiering(&self.fetcher.client, |it| async move { it.follower_skips_uploaded() });
        if skips.await == Some(true) && self.position.offset == self.position.log_start_offset {
            return Ok(self
                .find_offset(EARLIEST_PENDING_UPLOAD)
                .await
                .unwrap_or(-1)
                .max(local_start));
        }
        Ok(local_start)
    }

    async fn skip_to(&self, offset: Offset, log_start: Offset) -> Result<Fetched, String> {
        let (client, id) = (&self.fetcher.client, self.id);
        let segments =
            with_tiering(client, move |it| async move { it.segments_at(id, offset).await });
        for segment in segments.await.ok_or(NO_STORE)?.map_err(|error| error.to_string())? {
            if self.contains(&segment).await? {
                let topic = Arc::clone(&self.topic);
                let state = with_tiering(client, move |it| async move {
                    it.state_after(id, &topic, &segment, log_start).await
                });
                let state = state.await.ok_or(NO_STORE)?.map_err(|error| error.to_string())?;
                return Ok(Fetched::Tiered(Box::new(state)));
            }
        }
        Err(format!("no remote segment of the leader's log reaches offset {offset}"))
    }

    /// Whether the leader has the last record of a segment, and thus all earlier ones. An unclean election may have removed it.
    async fn contains(&self, segment: &RemoteSegment) -> Result<bool, String> {
        let Some(last) = segment.epochs.iter().rfind(|it| it.start_offset < segment.end) else {
            return Ok(false);
        };
        let partitions = vec![OffsetForLeaderEpochRequestPartition {
            partition: self.id.partition,
            current_leader_epoch: self.position.leader_epoch,
            leader_epoch: last.epoch,
        }];
        let topics =
            vec![OffsetForLeaderEpochRequestTopic { topic: Str::from(&*self.topic), partitions }];
        let request = OffsetForLeaderEpochRequest { replica_id: self.fetcher.node_id, topics };
        let response = self.connection.call(&request, self.fetcher.config.request_timeout_ms).await;
        let response = response.map_err(|error| error.to_string())?;
        let end = response.topics.first().and_then(|topic| topic.partitions.first());
        let end = end.ok_or("the response to OffsetForLeaderEpoch is empty")?;
        check("OffsetForLeaderEpoch", end.error_code)?;
        Ok(end.leader_epoch == last.epoch && end.end_offset >= segment.end)
    }

    async fn find_offset(&self, timestamp: i64) -> Result<Offset, String> {
        let partitions = vec![ListOffsetsRequestPartition {
            partition_index: self.id.partition,
            current_leader_epoch: self.position.leader_epoch,
            timestamp,
        }];
        let topics = vec![ListOffsetsRequestTopic { name: Str::from(&*self.topic), partitions }];
        let request =
            ListOffsetsRequest { replica_id: self.fetcher.node_id, topics, ..Default::default() };
        let response = self.connection.call(&request, self.fetcher.config.request_timeout_ms).await;
        let response = response.map_err(|error| error.to_string())?;
        let found = response.topics.first().and_then(|topic| topic.partitions.first());
        let found = found.ok_or("the response to ListOffsets is empty")?;
        check("ListOffsets", found.error_code).map(|()| found.offset)
    }
}

fn check(api: &str, error_code: i16) -> Result<(), String> {
    match ErrorCode::from_code(error_code) {
        Some(ErrorCode::None) => Ok(()),
        code => Err(format!("{api} failed: {}", code.map_or("unknown", ErrorCode::name))),
    }
}
