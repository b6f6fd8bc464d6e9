//! A bucket of S3, Google Cloud Storage or Azure.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_lite::{StreamExt, stream};
use object_store::{
    Attribute, Attributes, GetOptions, GetResult, MultipartUpload, ObjectStore, PutMode,
    PutPayload, UpdateVersion,
};

use super::explain::explain;
use super::http::Download;
use super::worker::Worker;
use super::{check_size, folder_path, misconfigured, object_path, total_bytes, unavailable};
use crate::config::Backend;
use crate::{
    Condition, ErrorKind, Listed, Object, Pending, Store, StoreConfig, StoreError, Upload, Version,
};

/// Listing or deleting an object gets as much time as the transfer of so many bytes.
const BYTES_PER_KEY: u64 = 4 << 10;

pub(super) struct Bucket {
    cloud: Arc<dyn ObjectStore>,
    backend: Backend,
    storage_class: Option<String>,
    worker: Worker,
}

struct BucketUpload {
    /// None after the completion.
    parts: Option<Box<dyn MultipartUpload>>,
    bytes: u64,
    worker: Worker,
}

impl Bucket {
    pub(super) fn new(cloud: Arc<dyn ObjectStore>, config: &StoreConfig, worker: Worker) -> Self {
        let class = config.values.text("storage.s3.storage.class");
        let storage_class = class.filter(|_| config.backend == Backend::S3).map(str::to_owned);
        Self { cloud, backend: config.backend, storage_class, worker }
    }

    /// Only records get the storage class: the colder ones bill a minimum size and age for every object.
    fn attributes(&self, key: &str) -> Attributes {
        let class = self.storage_class.clone().filter(|_| key.ends_with(".log"));
        class.into_iter().map(|class| (Attribute::StorageClass, class)).collect()
    }
}

impl Store for Bucket {
    fn get(&self, key: &str, bytes_max: u64) -> Pending<Object> {
        let (cloud, path, backend) = (Arc::clone(&self.cloud), object_path(key), self.backend);
        self.worker.run(bytes_max, async move {
            let mut found = cloud.get_opts(&path?, download(None)).await.map_err(explain)?;
            check_size(found.meta.size, 0, bytes_max)?;
            let version = version(backend, found.meta.e_tag.take(), found.meta.version.take())?;
            Ok(Object { bytes: read_body(found).await?, version })
        })
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Pending<Bytes> {
        let (cloud, path, end) = (Arc::clone(&self.cloud), object_path(key), range.end);
        self.worker.run(end - range.start, async move {
            let found = cloud.get_opts(&path?, download(Some(range))).await.map_err(explain)?;
            check_size(found.meta.size, end, u64::MAX)?;
            read_body(found).await
        })
    }

    fn put(&self, key: &str, pieces: Vec<Bytes>) -> Pending<()> {
        let (cloud, path, attributes) =
            (Arc::clone(&self.cloud), object_path(key), self.attributes(key));
        self.worker.run(total_bytes(&pieces), async move {
            cloud
                .put_opts(&path?, payload(pieces), attributes.into())
                .await
                .map(drop)
                .map_err(explain)
        })
    }

    fn put_if(&self, key: &str, bytes: Bytes, condition: Condition) -> Pending<Version> {
        let (cloud, path, backend) = (Arc::clone(&self.cloud), object_path(key), self.backend);
        let mode = match condition {
            Condition::Absent => PutMode::Create,
            Condition::Matches(Version(text)) => {
                PutMode::Update(UpdateVersion { e_tag: Some(text.clone()), version: Some(text) })
            }
        };
        self.worker.run(bytes.len() as u64, async move {
            match cloud.put_opts(&path?, bytes.into(), mode.into()).await.map_err(explain) {
                Ok(written) => version(backend, written.e_tag, written.version),
                Err(error) if error.kind == ErrorKind::NotFound => {
                    Err(StoreError { kind: ErrorKind::Conflict, ..error })
                }
                Err(error) => Err(error),
            }
        })
    }

    fn start_upload(&self, key: &str) -> Pending<Box<dyn Upload>> {
        let (cloud, path, attributes) =
            (Arc::clone(&self.cloud), object_path(key), self.attributes(key));
        let worker = self.worker.clone();
        let started = self.worker.run(0, async move {
            let parts =
                cloud.put_multipart_opts(&path?, attributes.into()).await.map_err(explain)?;
            Ok(BucketUpload { parts: Some(parts), bytes: 0, worker })
        });
        Box::pin(async move { Ok(Box::new(started.await?) as Box<dyn Upload>) })
    }

    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        let cloud = Arc::clone(&self.cloud);
        self.worker.run(keys.len() as u64 * BYTES_PER_KEY, async move {
            let paths: Result<Vec<_>, _> =
                keys.iter().map(|key| object_path(key).map(Ok)).collect();
            let (mut results, mut count) = (cloud.delete_stream(stream::iter(paths?).boxed()), 0);
            while let Some(result) = results.next().await {
                match result.map_err(explain) {
                    Err(error) if error.kind != ErrorKind::NotFound => return Err(error),
                    _ => count += 1,
                }
            }
            // A 404 for a whole batch is a single result.
            if count < keys.len() {
                return Err(unavailable("the store did not confirm every deletion"));
            }
            Ok(())
        })
    }

    fn list(&self, folder: &str, after: Option<&str>, count_max: usize) -> Pending<Vec<Listed>> {
        let (cloud, folder, backend) = (Arc::clone(&self.cloud), folder_path(folder), self.backend);
        let after = after.map(object_path).transpose();
        self.worker.run((count_max as u64).saturating_mul(BYTES_PER_KEY), async move {
            let (folder, after, mut listed) = (folder?, after?, Vec::new());
            let mut objects = match &after {
                Some(after) => cloud.list_with_offset(folder.as_ref(), after),
                None => cloud.list(folder.as_ref()),
            };
            while listed.len() < count_max
                && let Some(object) = objects.try_next().await.map_err(explain)?
            {
                // Not every version of Azure's protocol can start a listing in the middle.
                if backend != Backend::Azure || Some(&object.location) > after.as_ref() {
                    listed.push(Listed { key: object.location.into(), size: object.size });
                }
            }
            Ok(listed)
        })
    }
}

impl BucketUpload {
    fn parts(&mut self) -> &mut dyn MultipartUpload {
        self.parts.as_deref_mut().expect("the completion consumes the upload")
    }
}

impl Upload for BucketUpload {
    fn put_part(&mut self, pieces: Vec<Bytes>) -> Pending<()> {
        let bytes = total_bytes(&pieces);
        self.bytes += bytes;
        // This only numbers the part. The future computes its checksum and sends it.
        let sent = self.parts().put_part(payload(pieces));
        self.worker.run(bytes, async move { sent.await.map_err(explain) })
    }

    fn complete(mut self: Box<Self>) -> Pending<()> {
        self.worker.clone().run_completion(self.bytes, async move {
            self.parts().complete().await.map_err(explain)?;
            self.parts = None;
            Ok(())
        })
    }
}

impl Drop for BucketUpload {
    fn drop(&mut self) {
        if let Some(mut parts) = self.parts.take() {
            // If this fails, the parts stay until a lifecycle rule of the bucket removes them.
            self.worker.detach(async move { drop(parts.abort().await) });
        }
    }
}

fn payload(pieces: Vec<Bytes>) -> PutPayload {
    pieces.into_iter().filter(|piece| !piece.is_empty()).collect()
}

fn download(range: Option<Range<u64>>) -> GetOptions {
    let mut options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
    options.extensions.insert(Download);
    options
}

/// Copies the body, so that it pins no buffer of the connection. The library has checked the announced range, but not the length.
async fn read_body(found: GetResult) -> Result<Bytes, StoreError> {
    let length = (found.range.end - found.range.start) as usize;
    let (mut bytes, mut pieces) = (Vec::new(), found.into_stream());
    bytes.try_reserve_exact(length).map_err(|error| unavailable(error.to_string()))?;
    while bytes.len() <= length
        && let Some(piece) = pieces.try_next().await.map_err(explain)?
    {
        bytes.extend_from_slice(&piece);
    }
    if bytes.len() != length {
        return Err(unavailable(format!(
            "the response does not have the announced {length} bytes"
        )));
    }
    Ok(bytes.into())
}

fn version(
    backend: Backend,
    tag: Option<String>,
    generation: Option<String>,
) -> Result<Version, StoreError> {
    let text = if backend == Backend::Gcs { generation } else { tag };
    text.map(Version).ok_or_else(|| misconfigured("the store does not report versions of objects"))
}
