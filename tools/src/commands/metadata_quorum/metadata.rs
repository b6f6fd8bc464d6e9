//! Reads the committed metadata from the leader, without becoming one of its replicas.

use std::sync::Arc;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::clock::now;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_controller::{fetched_records, snapshot_part};
use millrace_engine::log::file_names::METADATA_TOPIC;
use millrace_formats::types::{LeaderEpoch, Uuid};
use millrace_metadata::MetadataImage;
use millrace_metadata::loader::MetadataLoader;
use millrace_metadata::observer::{
    FetchTarget, FetchedMetadata, Observer, ObserverError, ObserverReply, QuorumLeader,
};
use millrace_metadata::snapshot::SnapshotId;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{FetchRequestPartition, FetchRequestTopic};
use millrace_protocol::messages::fetch_snapshot::{
    FetchSnapshotRequestPartition, FetchSnapshotRequestSnapshotId, FetchSnapshotRequestTopic,
};
use millrace_protocol::messages::{FetchRequest, FetchSnapshotRequest};

const WHAT: &str = "reading the metadata log";
/// The first version that names topics by id, as KRaft requires.
const FETCH_VERSION: i16 = 13;
const FETCH_BYTES: i32 = 8 << 20;
const FETCH_WAIT_MS: i32 = 100;
const READ_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(300);

/// The inner error means that this release cannot apply the log.
pub(super) fn read(
    client: &mut BlockingClient,
    epoch: LeaderEpoch,
) -> Result<Result<Arc<MetadataImage>, ObserverError>, RequestError> {
    let mut observer = Observer::new(MetadataLoader::new());
    let deadline = now() + READ_TIMEOUT;
    while now() < deadline {
        let fetched = fetch(client, epoch, observer.next_request().target)?;
        let reply = ObserverReply { leader: QuorumLeader { id: None, epoch }, fetched };
        if let Err(error) = observer.on_reply(reply) {
            return Ok(Err(error));
        }
        if observer.is_caught_up()
            && let Some(committed) = observer.take_update()
        {
            return Ok(Ok(committed.update.image));
        }
    }
    Err(RequestError::from_code(WHAT.into(), ErrorCode::RequestTimedOut))
}

fn fetch(
    client: &mut BlockingClient,
    current_leader_epoch: LeaderEpoch,
    target: FetchTarget,
) -> Result<FetchedMetadata, RequestError> {
    let empty = || RequestError::from_code(WHAT.into(), ErrorCode::UnknownServerError);
    match target {
        FetchTarget::Log { offset, last_epoch, .. } => {
            let partition = FetchRequestPartition {
                current_leader_epoch,
                fetch_offset: offset,
                last_fetched_epoch: last_epoch,
                partition_max_bytes: FETCH_BYTES,
                ..Default::default()
            };
            let (topic_id, partitions) = (Uuid::METADATA_TOPIC, vec![partition]);
            let request = FetchRequest {
                max_wait_ms: FETCH_WAIT_MS,
                max_bytes: FETCH_BYTES,
                topics: vec![FetchRequestTopic { topic_id, partitions, ..Default::default() }],
                ..Default::default()
            };
            let response = client.send_and_receive(FETCH_VERSION, &request)?;
            check_error_code(WHAT, response.error_code, None)?;
            let mut partitions = response.responses.into_iter().flat_map(|it| it.partitions);
            let partition = partitions.next().ok_or_else(empty)?;
            check_error_code(WHAT, partition.error_code, None)?;
            Ok(fetched_records(partition))
        }
        FetchTarget::Snapshot { id: SnapshotId { end_offset, epoch }, position } => {
            let partitions = vec![FetchSnapshotRequestPartition {
                current_leader_epoch,
                snapshot_id: FetchSnapshotRequestSnapshotId { end_offset, epoch },
                position: position.cast_signed(),
                ..Default::default()
            }];
            let topics =
                vec![FetchSnapshotRequestTopic { name: METADATA_TOPIC.into(), partitions }];
            let request =
                FetchSnapshotRequest { max_bytes: FETCH_BYTES, topics, ..Default::default() };
            let response = client.request(&request)?;
            check_error_code(WHAT, response.error_code, None)?;
            let mut partitions = response.topics.into_iter().flat_map(|it| it.partitions);
            let partition = partitions.next().ok_or_else(empty)?;
            if partition.error_code == ErrorCode::SnapshotNotFound.code() {
                return Ok(FetchedMetadata::SnapshotMissing);
            }
            check_error_code(WHAT, partition.error_code, None)?;
            Ok(snapshot_part(&partition))
        }
    }
}
