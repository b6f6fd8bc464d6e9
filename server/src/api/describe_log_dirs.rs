//! DescribeLogDirs, versions 1 to 5.
//!
//! Describes each log directory with the sizes of the requested partitions in it (null requests all partitions), and
//! from version 4 with the total and usable size of its file system (KIP-827). An offline directory has the error
//! `KAFKA_STORAGE_ERROR` and no partitions. A partition that is being moved is in two directories, and the copy is a "future" one. Like in Kafka, partitions without a replica on this broker are omitted,
//! and so is the metadata log.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use millrace_engine::shard::call::GetPartitionSizes;
use millrace_engine::shard::log_dir_moves::FutureReplica;
use millrace_formats::codec::Str;
use millrace_formats::types::TopicPartition;
use millrace_metadata::MetadataImage;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::fanout::Scatter;
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_log_dirs::{
    DescribeLogDirsRequestTopic, DescribeLogDirsResponseDir, DescribeLogDirsResponsePartition,
    DescribeLogDirsResponseTopic,
};
use crate::protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    if let Err(error) = broker.authorize(context, Operation::Describe, Resource::Cluster) {
        return DescribeLogDirsResponse { error_code: error.code(), ..Default::default() };
    }
    let image = broker.image();
    let requested = requested_partitions(&image, request.topics);
    let ids: Vec<_> = requested.iter().map(|(_, id)| (*id, *id)).collect();
    let sizes = Scatter::begin(&broker.client, ids, GetPartitionSizes).gather().await;
    let log_dirs = broker.client.log_dirs();
    let config = broker.current_config();
    let paths = &config.log_dirs;
    let mut by_dir: Vec<BTreeMap<Str, Vec<_>>> = vec![BTreeMap::new(); paths.len()];
    for ((topic, id), size) in requested.into_iter().zip(sizes) {
        let index = image
            .topics
            .partition(id)
            .and_then(|partition| log_dirs.index_for_partition(partition));
        let Some(size) = size else { continue };
        let mut add = |index: usize, bytes, offset_lag, is_future_key| {
            let Some(topics) = by_dir.get_mut(index) else { return };
            topics.entry(topic.clone()).or_default().push(DescribeLogDirsResponsePartition {
                partition_index: id.partition,
                partition_size: i64::try_from(bytes).unwrap_or(i64::MAX),
                offset_lag,
                is_future_key,
            });
        };
        if let Some(index) = index {
            add(index, size.bytes, 0, false);
        }
        if let Some(FutureReplica { log_dir, copied }) = size.future {
            add(log_dir, copied.bytes, size.log_end_offset - copied.end_offset, true);
        }
    }
    let dirs = paths.iter().zip(by_dir).enumerate();
    let results = dirs.map(|(index, (path, topics))| {
        let topics = topics.into_iter();
        let topics =
            topics.map(|(name, partitions)| DescribeLogDirsResponseTopic { name, partitions });
        let disks = &broker.client.signals().disks;
        let space =
            (!disks.has_failed(index)).then(|| disk_space(path, disks.returnable_bytes(index)));
        let is_cordoned = config.cordoned_log_dirs.contains(&index);
        DescribeLogDirsResponseDir { is_cordoned, ..log_dir(path, space, topics.collect()) }
    });
    DescribeLogDirsResponse { results: results.collect(), ..DescribeLogDirsResponse::default() }
}

/// The requested partitions that exist, without duplicates.
fn requested_partitions(
    image: &MetadataImage,
    topics: Option<Vec<DescribeLogDirsRequestTopic>>,
) -> BTreeSet<(Str, TopicPartition)> {
    let mut found = BTreeSet::new();
    match topics {
        None => {
            for topic in image.topics.iter() {
                let name = Str::from(&*topic.name);
                found.extend(topic.partitions.iter().map(|partition| {
                    let id = TopicPartition { topic_id: topic.id, partition: partition.index };
                    (name.clone(), id)
                }));
            }
        }
        Some(topics) => {
            for requested in topics {
                let Some(topic) = image.topics.by_name(&requested.topic) else { continue };
                let known = requested.partitions.into_iter();
                let known = known.filter(|partition| topic.partition(*partition).is_some());
                found.extend(known.map(|partition| {
                    (requested.topic.clone(), TopicPartition { topic_id: topic.id, partition })
                }));
            }
        }
    }
    found
}

/// The path of a log directory in responses and requests.
pub(super) fn absolute_path(path: &Path) -> String {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string()
}

/// An offline directory has no `space`.
fn log_dir(
    path: &Path,
    space: Option<std::io::Result<(i64, i64)>>,
    topics: Vec<DescribeLogDirsResponseTopic>,
) -> DescribeLogDirsResponseDir {
    let absolute = absolute_path(path);
    let (total_bytes, usable_bytes, error) = match space {
        None => (-1, -1, ErrorCode::KafkaStorageError),
        Some(Ok((total, usable))) => (total, usable, ErrorCode::None),
        Some(Err(error)) => {
            tracing::error!(path = absolute, %error, "cannot read the file system size");
            (-1, -1, ErrorCode::KafkaStorageError)
        }
    };
    DescribeLogDirsResponseDir {
        error_code: error.code(),
        log_dir: absolute.into(),
        topics: if error.is_none() { topics } else { Vec::new() },
        total_bytes,
        usable_bytes,
        is_cordoned: false,
    }
}

/// The total and usable bytes of the file system that contains `path`. Records can also use the `returnable` bytes of the broker.
///
/// # Errors
/// If the path cannot be accessed.
pub fn disk_space(path: &Path, returnable: u64) -> std::io::Result<(i64, i64)> {
    let stat = rustix::fs::statvfs(path)?;
    let bytes =
        |blocks: u64| i64::try_from(blocks.saturating_mul(stat.f_frsize)).unwrap_or(i64::MAX);
    let total = bytes(stat.f_blocks);
    Ok((total, bytes(stat.f_bavail).saturating_add_unsigned(returnable).min(total)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_offline_directories_have_a_storage_error() {
        let (total, usable) = disk_space(Path::new("."), 0).expect("there is a current directory");
        assert!(0 < total && usable <= total);
        let missing = Path::new("/nowhere/at/all");
        let dir = log_dir(missing, Some(disk_space(missing, 0)), vec![]);
        assert_eq!((dir.error_code, dir.total_bytes), (56, -1));
        let dir = log_dir(Path::new("."), None, vec![DescribeLogDirsResponseTopic::default()]);
        assert_eq!((dir.error_code, dir.total_bytes, dir.topics.len()), (56, -1, 0));
        let dir = log_dir(missing, Some(disk_space(missing, 0)), vec![]);
        assert_eq!(dir.log_dir, "/nowhere/at/all");
    }
}
