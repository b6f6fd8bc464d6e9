//! The log directories of a broker, with their replicas and their free space.

use millrace_client::blocking_client::BlockingClient;
use millrace_client::partition::{NamedPartition, by_topic};
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_log_dirs::{
    DescribeLogDirsRequest, DescribeLogDirsRequestTopic, DescribeLogDirsResponseDir,
};

#[derive(Clone, Debug, Default)]
pub struct BrokerDir {
    pub path: String,
    /// Why the directory is offline, or 0.
    pub error_code: i16,
    /// The size of the file system, if the broker knows it. Several directories can share one.
    pub total_bytes: Option<u64>,
    pub usable_bytes: Option<u64>,
    /// Whether it is in `cordoned.log.dirs`, and so gets no new replicas.
    pub is_cordoned: bool,
    /// Sorted by partition.
    pub replicas: Vec<StoredReplica>,
}

#[derive(Clone, Debug)]
pub struct StoredReplica {
    pub partition: NamedPartition,
    pub bytes: u64,
    pub offset_lag: i64,
    /// Whether it is the copy that a move from another directory is making.
    pub is_future: bool,
}

impl BrokerDir {
    pub fn replica(&self, partition: &NamedPartition) -> Option<&StoredReplica> {
        let position = self.replicas.binary_search_by(|it| it.partition.cmp(partition));
        self.replicas.get(position.ok()?)
    }
}

impl From<DescribeLogDirsResponseDir> for BrokerDir {
    fn from(dir: DescribeLogDirsResponseDir) -> Self {
        let replicas = dir.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| StoredReplica {
                partition: NamedPartition::new(&topic.name, it.partition_index),
                bytes: it.partition_size.try_into().unwrap_or(0),
                offset_lag: it.offset_lag,
                is_future: it.is_future_key,
            })
        });
        let mut replicas: Vec<_> = replicas.collect();
        replicas.sort_by(|one, other| one.partition.cmp(&other.partition));
        Self {
            path: dir.log_dir.into(),
            error_code: dir.error_code,
            total_bytes: dir.total_bytes.try_into().ok(),
            usable_bytes: dir.usable_bytes.try_into().ok(),
            is_cordoned: dir.is_cordoned,
            replicas,
        }
    }
}

/// The directories of one broker, sorted by path. They list the replicas of `partitions`, or all replicas for `None`.
pub fn describe(
    client: &mut BlockingClient,
    partitions: Option<&[NamedPartition]>,
) -> Result<Vec<BrokerDir>, RequestError> {
    let topics = partitions.map(|partitions| {
        let indexes = partitions.iter().map(|partition| (partition, partition.index));
        by_topic(indexes, |topic, partitions| DescribeLogDirsRequestTopic { topic, partitions })
    });
    let response = client.request(&DescribeLogDirsRequest { topics })?;
    let what = format!("describing the log directories of {}", client.address());
    check_error_code(&what, response.error_code, None)?;
    if response.results.is_empty() {
        // This is how versions without an error code refuse the request.
        return Err(RequestError::from_code(what, ErrorCode::ClusterAuthorizationFailed));
    }
    let mut dirs: Vec<_> = response.results.into_iter().map(BrokerDir::from).collect();
    dirs.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(dirs)
}
