//! Completes the objects of a segment.

use millrace_store::format::{ObjectKeys, StoredManifest};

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
