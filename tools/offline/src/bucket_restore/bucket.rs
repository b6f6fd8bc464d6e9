//! Reads the objects of a bucket.

use std::cell::RefCell;

use bytes::Bytes;
use millrace_formats::codec::Message;
use millrace_store::format::{
    Checksum, Indexes, Manifest, ObjectKeys, SegmentName, StoredManifest,
};
use millrace_store::{ErrorKind, Store, StoreConfig, StoreError};
use millrace_tiering::checkpoint::format::{self, OBJECT_BYTES_MAX, ObjectName};

use super::known_segments::KnownSegments;
use super::plan::Plan;
use super::retrying_store::RetryingStore;

type Result<T> = std::result::Result<T, StoreError>;

pub(super) struct Bucket {
    pub store: RetryingStore,
    pub config: StoreConfig,
    pub known: RefCell<KnownSegments>,
}

/// A segment whose manifest has been read.
pub(super) struct OpenSegment<'a> {
    bucket: &'a Bucket,
    pub keys: ObjectKeys,
    pub manifest: Manifest,
    checksums: Option<Indexes<Checksum>>,
}

impl Bucket {
    pub fn folder(&self, cluster_id: &str) -> String {
        format::folder(&self.config.key_prefix, cluster_id)
    }

    pub fn plan_key(&self, cluster_id: &str) -> String {
        format::plan_key(&self.config.key_prefix, cluster_id)
    }

    pub async fn plan(&self, cluster_id: &str) -> Result<Option<Plan>> {
        self.read(&self.plan_key(cluster_id)).await
    }

    /// What the brokers of a cluster have written, oldest first.
    pub async fn names(&self, cluster_id: &str) -> Result<Vec<ObjectName>> {
        ObjectName::list(&self.store, &self.folder(cluster_id)).await
    }

    pub async fn read<M: Message>(&self, key: &str) -> Result<Option<M>> {
        let object = if_found(self.store.get(key, OBJECT_BYTES_MAX).await)?;
        object.map(|it| format::decode(&it.bytes).map_err(self.with_key(key))).transpose()
    }

    fn with_key(&self, key: &str) -> impl Fn(StoreError) -> StoreError {
        move |error| StoreError::new(error.kind, format!("{}: {error}", self.config.describe(key)))
    }

    /// The cluster that has written the newest checkpoint.
    pub async fn last_writer(&self) -> Result<Option<String>> {
        let (all, mut newest) = (format::clusters_folder(&self.config.key_prefix), None);
        format::for_each_object(&self.store, &all, |object| {
            let Some((id, _)) = object.key.strip_prefix(&all).and_then(|it| it.split_once('/'))
            else {
                return;
            };
            let name = ObjectName::parse(&self.folder(id), &object.key);
            newest = newest.take().max(name.map(|name| (name, id.to_owned())));
        })
        .await?;
        Ok(newest.map(|(_, id)| id))
    }

    pub fn keys(&self, name: &SegmentName) -> Result<ObjectKeys> {
        name.keys(&self.config.key_prefix, &[])
    }

    pub async fn open(&self, name: &SegmentName) -> Result<OpenSegment<'_>> {
        let keys = self.keys(name)?;
        let stored = StoredManifest::download(&self.store, &keys).await?;
        let (manifest, checksums) = stored.decode().map_err(self.with_key(&keys.manifest))?;
        Ok(OpenSegment { bucket: self, keys, manifest, checksums })
    }
}

impl OpenSegment<'_> {
    /// Downloads and verifies the indexes. Kafka's uploads have no checksums.
    pub async fn indexes(&self) -> Result<Indexes<Bytes>> {
        let size = self.manifest.indexes_bytes();
        if size > OBJECT_BYTES_MAX {
            return Err(self.corrupt("its indexes are too large"));
        }
        let all = self.bucket.store.get_range(&self.keys.indexes, 0..size).await?;
        let indexes =
            self.manifest.indexes.clone().map(|it| all.slice(it.start as usize..it.end as usize));
        match &self.checksums {
            Some(checksums) if *checksums != indexes.checksums() => {
                Err(self.corrupt("its indexes have other checksums"))
            }
            _ => Ok(indexes),
        }
    }

    /// The size of the pieces that [`Self::piece`] returns.
    pub fn piece_bytes(&self) -> u64 {
        self.manifest.chunks.compressed_chunk_bytes().unwrap_or(4 << 20)
    }

    /// The positions of all pieces.
    pub fn pieces(&self) -> impl Iterator<Item = u64> + use<> {
        (0..self.manifest.chunks.segment_bytes()).step_by(self.piece_bytes() as usize)
    }

    pub async fn piece(&self, position: u64) -> Result<Bytes> {
        let span = self.manifest.chunks.span(position..position + self.piece_bytes());
        let stored = self.bucket.store.get_range(&self.keys.log, span.stored.clone()).await?;
        span.decode(stored).map_err(|error| self.corrupt(error))
    }

    pub fn corrupt(&self, reason: impl std::fmt::Display) -> StoreError {
        let key = self.bucket.config.describe(&self.keys.manifest);
        StoreError::corrupt(format!(
            "a segment is corrupt: {reason} (to restore without it, remove {key})"
        ))
    }
}

pub(super) fn if_found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
