//! Downloads and uploads the manifest of a segment together with its checksums.

use futures_lite::future::zip;

use crate::format::{CHECKSUMS_BYTES, MANIFEST_BYTES_MAX, ObjectKeys, StoredManifest};
use crate::{ErrorKind, Store, StoreError};

impl StoredManifest {
    /// Reads both objects in parallel.
    pub async fn download(store: &dyn Store, keys: &ObjectKeys) -> Result<Self, StoreError> {
        let manifest = store.get(&keys.manifest, MANIFEST_BYTES_MAX);
        let (manifest, checksums) =
            zip(manifest, store.get(&keys.checksums, CHECKSUMS_BYTES)).await;
        let manifest = manifest?.bytes;
        let checksums = match checksums {
            Err(error) if error.kind == ErrorKind::NotFound => None,
            result => Some(result?.bytes),
        };
        Ok(Self { manifest, checksums })
    }

    /// Writes the checksums, which have to precede the manifest: without them, a segment passes for one of Kafka.
    pub async fn upload_checksums(
        &self,
        store: &dyn Store,
        keys: &ObjectKeys,
    ) -> Result<(), StoreError> {
        let Some(checksums) = self.checksums.clone() else { return Ok(()) };
        store.put(&keys.checksums, vec![checksums]).await
    }
}
