//! Keeps a broker from joining while share groups exist, which would stop working wherever it leads.
//!
//! Only the first start on its log directories is refused. A client must not be able to keep a member of the cluster from restarting.

use std::path::Path;

use super::super::cluster::Quorum;
use super::super::missing_logs::{is_segment, list_if_present};
use super::super::{BootError, EngineSettings};
use crate::group::foreign::{ForeignGroupType, ForeignGroups};
use crate::io::{Env, File, OpenMode};
use crate::limits::READ_BYTES_MAX;
use crate::log::file_names::directory_name;
use crate::metadata::MetadataImage;
use crate::metadata::controller::topic_name::CONSUMER_OFFSETS;
use crate::metadata::support::Refusal;
use crate::metadata::topics::NO_LEADER;
use crate::record::batches::RecordBatches;
use crate::storage::read::segment_reader::SegmentReader;
use crate::types::NodeId;

/// Asks the leaders of `__consumer_offsets` for such groups, and reads the replicas in the log directories that no other broker leads.
/// A single node has no `quorum`.
pub(in crate::boot) async fn check_foreign_groups<E: Env>(
    env: &E,
    settings: &EngineSettings,
    image: &MetadataImage,
    quorum: Option<&dyn Quorum>,
) -> Result<(), BootError> {
    // The groups of a disabled feature do not work on Kafka either.
    let is_enabled = |group_type: ForeignGroupType| image.features.level(group_type.feature()) > 0;
    let topic = image.topics.by_name(CONSUMER_OFFSETS);
    let Some(topic) = topic.filter(|_| ForeignGroupType::ALL.into_iter().any(is_enabled)) else {
        return Ok(());
    };
    let mut found = Vec::new();
    let mut leaders: Vec<NodeId> = Vec::new();
    for partition in &topic.partitions {
        if quorum.is_some() && ![NO_LEADER, settings.node_id].contains(&partition.leader) {
            leaders.push(partition.leader);
            continue;
        }
        let name = directory_name(CONSUMER_OFFSETS, partition.index);
        for log_dir in &settings.log_dirs {
            // Opening the partition reports a directory that cannot be read.
            let groups = read_log(env, &log_dir.join(&name)).await.unwrap_or_default();
            found.extend(groups.iter().map(|(id, group_type)| (id.to_owned(), group_type)));
        }
    }
    leaders.sort_unstable();
    leaders.dedup();
    for leader in leaders.into_iter().filter_map(|id| image.cluster.broker(id)) {
        if let Some(quorum) = quorum {
            found.extend(quorum.list_foreign_groups(leader).await);
        }
    }
    found.retain(|(_, group_type)| is_enabled(*group_type));
    let count = found.len();
    found.into_iter().next().map_or(Ok(()), |(group_id, group_type)| {
        Err(Refusal::ForeignGroups { count, group_id, group_type: group_type.name() }.into())
    })
}

/// Reads each segment up to its first invalid batch, because Kafka may have crashed.
async fn read_log<E: Env>(env: &E, dir: &Path) -> Result<ForeignGroups, BootError> {
    let mut segments = list_if_present(env, dir).await?;
    segments.retain(is_segment);
    segments.sort_by(|a, b| a.name.cmp(&b.name));
    let mut groups = ForeignGroups::default();
    for segment in segments {
        let failed = |source| BootError::Io { path: segment.path.clone(), source };
        let file = env.open(&segment.path, OpenMode::ReadOnly).await.map_err(failed)?;
        let size = file.size().await.map_err(failed)?;
        let mut reader = SegmentReader::new(file, segment.path, size, READ_BYTES_MAX);
        let mut position = 0;
        while let Ok(Some(header)) = reader.header(position).await {
            let end = position + header.size_bytes() as u64;
            if reader.fill(position, end).await.is_err() || !reader.is_intact(position, &header) {
                break;
            }
            let bytes = reader.contiguous(position, end);
            for batch in RecordBatches::new(&bytes).flatten().filter(|_| !header.is_control()) {
                for record in batch.records().flatten() {
                    groups.replay(record.key.unwrap_or_default(), record.value.is_some());
                }
            }
            position = end;
            reader.release_before(position);
        }
    }
    Ok(groups)
}
