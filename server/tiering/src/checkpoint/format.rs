//! The objects that describe a cluster, under `<key.prefix>millrace/clusters/<cluster id>/`.
//!
//! Each has a CRC-32C of the rest (4 bytes), its version (2 bytes), and a message in Kafka's flexible encoding.

use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::codec::{Message, Reader, Str};
use millrace_formats::message;
use millrace_formats::record::crc;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, TimestampMs, TopicId};
use millrace_metadata::MetadataImage;
use millrace_metadata::snapshot::{self, SnapshotId};
use millrace_metadata::topic_config::TopicConfig;
use millrace_store::{ErrorKind, Listed, Store, StoreError};

/// No larger object is read.
pub const OBJECT_BYTES_MAX: u64 = 1 << 30;
const VERSION: i16 = 0;
const PAGE_OBJECTS: usize = 10_000;

message! {
    /// The metadata of the cluster.
    pub struct SavedMetadata(0..=0, flexible 0..) {
        /// They have all changes before this time.
        time_ms: TimestampMs,
        snapshot: Bytes,
    }

    /// The partitions that one broker led, shortly after the time of a round.
    pub struct Checkpoint(0..=0, flexible 0..) {
        /// Whether the cluster had transaction coordinators.
        has_transactions: bool,
        /// All topics of the cluster.
        topics: Vec<SavedTopic>,
        logs: Vec<SavedLog>,
        groups: Vec<SavedGroups>,
        /// The start offsets of share groups. They have topic ids, but no names.
        shares: Vec<SavedGroups>,
    }

    /// A topic that existed.
    pub struct SavedTopic {
        id: TopicId,
        partitions: i32,
    }

    /// The log of a leader.
    pub struct SavedLog {
        topic_id: TopicId,
        partition: i32,
        leader_epoch: LeaderEpoch,
        start: Offset,
        end: Offset,
        has_transactions: bool,
        /// The limits of the topic, which may come from the broker's defaults. Negative without a limit.
        retention_ms: i64,
        retention_bytes: i64,
        /// The content of `leader-epoch-checkpoint`, if the log is tiered.
        epochs: Bytes,
    }

    /// The committed offsets in one partition of `__consumer_offsets` or `__share_group_state`.
    pub struct SavedGroups {
        partition: i32,
        /// Whether they include all transactions up to the time of the round. They never include a later one.
        is_exact: bool,
        offsets: Vec<SavedOffset>,
    }

    /// A committed offset.
    pub struct SavedOffset {
        group: Str,
        topic: Str,
        topic_id: TopicId,
        partition: i32,
        offset: Offset,
        metadata: Str,
        is_transactional: bool,
    }
}

/// The content of an object that brokers write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    /// [`SavedMetadata`], numbered by their offset.
    Metadata,
    /// A [`Checkpoint`], numbered by the time of its round.
    Checkpoint,
}

/// The name of an object that brokers write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    /// What it contains.
    pub content: Content,
    /// Newer objects have higher numbers.
    pub number: i64,
    /// The broker that wrote it.
    pub broker: NodeId,
}

impl ObjectName {
    /// Its key in a [`folder`].
    pub fn key(&self, folder: &str) -> String {
        let suffix = match self.content {
            Content::Metadata => "metadata",
            Content::Checkpoint => "checkpoint",
        };
        format!("{folder}{:020}-{}.{suffix}", self.number, self.broker)
    }

    /// Lists the objects in a [`folder`], oldest first.
    pub async fn list(store: &dyn Store, folder: &str) -> Result<Vec<Self>, StoreError> {
        let mut names = Vec::new();
        for_each_object(store, folder, |it| names.extend(Self::parse(folder, &it.key))).await?;
        names.sort_unstable();
        Ok(names)
    }

    /// The inverse of [`ObjectName::key`].
    pub fn parse(folder: &str, key: &str) -> Option<Self> {
        let (number, broker) = key.strip_prefix(folder)?.split_once('.')?.0.split_once('-')?;
        let (number, broker) = (number.parse().ok()?, broker.parse().ok()?);
        let names = [Content::Metadata, Content::Checkpoint].map(|content| Self {
            content,
            number,
            broker,
        });
        names.into_iter().find(|name| name.key(folder) == key)
    }
}

impl SavedMetadata {
    /// Encodes an image.
    pub fn new(image: &MetadataImage, time_ms: TimestampMs) -> Result<Self, StoreError> {
        Ok(Self { time_ms, snapshot: snapshot::write(image, &[], time_ms).map_err(malformed)? })
    }

    /// Decodes the image, as the beginning of a new metadata log.
    pub fn image(&self) -> Result<Arc<MetadataImage>, StoreError> {
        let id = SnapshotId { end_offset: 1, epoch: 1 };
        Ok(snapshot::read(id, &self.snapshot).map_err(malformed)?.image)
    }
}

/// The limits of [`SavedLog`] under these settings.
pub fn retention(config: &TopicConfig) -> [i64; 2] {
    if config.cleanup_policy.delete {
        [config.retention_ms, config.retention_bytes]
    } else {
        [-1; 2]
    }
}

/// The folder of a cluster, with its final slash.
pub fn folder(prefix: &str, cluster_id: &str) -> String {
    let name = cluster_id.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_");
    format!("{}{name}/", clusters_folder(prefix))
}

/// The key of the plan with which a restored cluster began.
pub fn plan_key(prefix: &str, cluster_id: &str) -> String {
    folder(prefix, cluster_id) + "plan"
}

/// The parent of each [`folder`].
pub fn clusters_folder(prefix: &str) -> String {
    format!("{prefix}millrace/clusters/")
}

/// Lists all objects below a folder.
pub async fn for_each_object(
    store: &dyn Store,
    folder: &str,
    mut each: impl FnMut(Listed),
) -> Result<(), StoreError> {
    let mut after = None::<String>;
    loop {
        let page = store.list(folder, after.as_deref(), PAGE_OBJECTS).await?;
        after = page.get(PAGE_OBJECTS - 1).map(|last| last.key.clone());
        page.into_iter().for_each(&mut each);
        if after.is_none() {
            return Ok(());
        }
    }
}

/// Encodes an object.
pub fn encode(message: &impl Message) -> Result<Bytes, StoreError> {
    let (version, body) = (VERSION.to_be_bytes(), message.to_bytes(VERSION).map_err(malformed)?);
    let checksum = crc::append(crc::append(0, &version), &body);
    Ok([&checksum.to_be_bytes()[..], &version[..], &body[..]].concat().into())
}

/// Decodes an object. One of a later version is not [`ErrorKind::Corrupt`], so that no caller falls back to an older object.
pub fn decode<M: Message>(bytes: &Bytes) -> Result<M, StoreError> {
    let mut reader = match bytes.split_first_chunk() {
        Some((checksum, rest)) if u32::from_be_bytes(*checksum) == crc::append(0, rest) => {
            Reader::trusted(bytes.slice_ref(rest))
        }
        _ => return Err(malformed("the checksum does not match")),
    };
    match reader.i16().map_err(malformed)? {
        VERSION => M::decode(VERSION, &mut reader).map_err(malformed),
        version => {
            let text = format!("a newer release wrote format version {version}: use that release");
            Err(StoreError::new(ErrorKind::Misconfigured, text))
        }
    }
}

fn malformed(error: impl ToString) -> StoreError {
    StoreError::corrupt(error.to_string())
}
