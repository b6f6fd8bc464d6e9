//! Computes the offsets to which a group is reset.

use millrace_client::admin::OffsetSpec;
use millrace_client::cluster::Cluster;
use millrace_client::metadata::TopicSelection;
use millrace_client::offsets::Offsets;
use millrace_client::partition::{NamedPartition, by_topic};
use millrace_client::request_error::RequestError;

/// Where a group continues.
#[derive(Clone, Copy, Debug)]
pub enum ResetTarget<'a> {
    /// At the first record.
    Earliest,
    /// At the end.
    Latest,
    /// At the committed offset, or at the end if there is none.
    Current,
    /// At the first record from this time on, or at the end if there is none. Milliseconds since 1970.
    Time(i64),
    /// At the same offset in each partition.
    Offset(i64),
    /// At this distance from the committed offset.
    Shift(i64),
    /// At an offset for each partition.
    Each(&'a Offsets),
}

/// The reset of one partition.
#[derive(Debug)]
pub struct PartitionReset {
    /// The partition.
    pub partition: NamedPartition,
    /// The offset of its first record.
    pub start: i64,
    /// The offset after its last record.
    pub end: i64,
    /// The offset that the target names, which can be outside of the log. `None` if it names none in this partition.
    pub wanted: Option<i64>,
    /// The new offset: the nearest one in the log, or else its end.
    pub offset: i64,
}

/// Why a reset is not possible.
#[derive(Debug)]
pub enum ResetError {
    /// The group has no offset in this partition.
    NothingToShift(NamedPartition),
    /// A request failed.
    Request(RequestError),
}

impl ResetTarget<'_> {
    /// Computes the reset of `partitions`, in their order, for a group with the offsets `committed`.
    pub fn plan(
        self,
        cluster: &mut Cluster,
        partitions: &[NamedPartition],
        committed: &Offsets,
    ) -> Result<Vec<PartitionReset>, ResetError> {
        if let Self::Shift(_) = self
            && let Some(partition) = partitions.iter().find(|it| !committed.contains_key(it))
        {
            return Err(ResetError::NothingToShift(partition.clone()));
        }
        let mut find = |spec| look_up(cluster, partitions, spec).map_err(ResetError::Request);
        let (starts, ends) = (find(OffsetSpec::Earliest)?, find(OffsetSpec::Latest)?);
        let at_time = match self {
            Self::Time(time_ms) => find(OffsetSpec::Timestamp(time_ms))?,
            _ => Offsets::new(),
        };
        let reset = |partition: &NamedPartition| {
            let (start, end) = (starts[partition], ends[partition]);
            let wanted = match self {
                Self::Earliest => Some(start),
                Self::Latest => Some(end),
                Self::Current => committed.get(partition).copied(),
                Self::Time(_) => Some(at_time[partition]).filter(|offset| *offset >= 0),
                Self::Offset(offset) => Some(offset),
                Self::Shift(shift) => Some(committed[partition].saturating_add(shift)),
                Self::Each(offsets) => offsets.get(partition).copied(),
            };
            let offset = match self {
                // These offsets come from the brokers, and are taken as they are.
                Self::Earliest | Self::Current | Self::Time(_) => wanted.unwrap_or(end),
                _ => wanted.unwrap_or(end).max(start).min(end),
            };
            PartitionReset { partition: partition.clone(), start, end, wanted, offset }
        };
        Ok(partitions.iter().map(reset).collect())
    }
}

/// All partitions of `topics`. Fails if one of them does not exist.
pub fn partitions_of(
    cluster: &mut Cluster,
    topics: &[String],
) -> Result<Vec<NamedPartition>, RequestError> {
    cluster.retry(|cluster| cluster.refresh_metadata(TopicSelection::Named(topics)))?;
    let mut partitions = Vec::new();
    for topic in topics {
        cluster.last_metadata().topic(topic)?;
        partitions.extend(cluster.last_metadata().partitions(topic));
    }
    Ok(partitions)
}

/// Returns an offset for every partition. Fails at once if one does not exist or has no leader.
pub fn look_up(
    cluster: &mut Cluster,
    partitions: &[NamedPartition],
    spec: OffsetSpec,
) -> Result<Offsets, RequestError> {
    let topics =
        by_topic(partitions.iter().map(|partition| (partition, ())), |name, _| String::from(name));
    let mut found = Offsets::new();
    cluster.retry(|cluster| {
        cluster.refresh_metadata(TopicSelection::Named(&topics))?;
        match partitions
            .iter()
            .try_for_each(|partition| cluster.last_metadata().leader(partition).map(drop))
        {
            Ok(()) => cluster.find_offsets(partitions, spec, &mut found).map(Ok),
            missing => Ok(missing),
        }
    })??;
    Ok(found)
}
