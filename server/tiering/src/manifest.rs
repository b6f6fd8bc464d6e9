//! Completes the objects of a segment, and checks that they are complete.

use millrace_store::format::{Checksum, Indexes, Manifest, ObjectKeys, StoredManifest};
use millrace_store::{ErrorKind, StoreError};

use crate::host::Urgency;
use crate::{Tiering, TieringError, ownership};

/// Writes the manifest, which tells a restore that all other objects exist. Returns its size.
pub(crate) async fn upload(
    tiering: &Tiering,
    keys: &ObjectKeys,
    stored: StoredManifest,
) -> Result<u64, TieringError> {
    ownership::ensure(tiering).await?;
    stored.upload_checksums(&*tiering.store, keys).await?;
    let bytes = stored.manifest.len() as u64;
    ownership::ensure(tiering).await?;
    tiering.store.put(&keys.manifest, vec![stored.manifest]).await?;
    // A restore that has taken the prefix meanwhile may not have seen the manifest.
    ownership::ensure(tiering).await?;
    Ok(bytes)
}

/// Returns the manifest and the checksums of the indexes. Fails with `NotFound` if there is no manifest, and with `Corrupt` if it is
/// unusable or another object is missing or too short.
pub(crate) async fn inspect(
    tiering: &Tiering,
    keys: &ObjectKeys,
) -> Result<(Manifest, Option<Indexes<Checksum>>), TieringError> {
    let stored = StoredManifest::download(&*tiering.store, keys).await?;
    let (own, checksums) = tiering.host.compute(Urgency::Client, move || stored.decode()).await??;
    let sizes = [(&keys.indexes, own.indexes_bytes()), (&keys.log, own.chunks.stored_bytes())];
    for (key, end) in sizes.into_iter().filter(|(_, end)| *end > 0) {
        tiering.store.get_range(key, end - 1..end).await.map_err(|error| match error.kind {
            ErrorKind::NotFound => StoreError::corrupt(error.message),
            _ => error,
        })?;
    }
    Ok((own, checksums))
}
