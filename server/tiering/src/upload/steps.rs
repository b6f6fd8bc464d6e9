//! The durable steps that complete a remote segment, in the same order for a local segment, a filler and a copy.

use millrace_engine::shard::tiering::TieredLog;
use millrace_store::ObjectWriter;
use millrace_store::format::{Checksum, Indexes, Manifest, StoredManifest};

use super::pace::Pace;
use crate::catalog::RemoteSegment;
use crate::host::Urgency;
use crate::{Tiering, TieringError, manifest, ownership};

/// Writes the objects of a segment whose start is in the catalog, and then records that it has finished.
///
/// The indexes come first, to free their memory before `batches` runs. Only a local segment has a `pace`, and gets the plugin's custom fields.
pub(crate) async fn complete<'a>(
    tiering: &'a Tiering,
    log: &TieredLog,
    record: &RemoteSegment,
    indexes: ObjectWriter<'a>,
    checksums: Option<Indexes<Checksum>>,
    batches: impl Future<Output = Result<(ObjectWriter<'a>, Manifest), TieringError>>,
    pace: Option<&Pace>,
) -> Result<(), TieringError> {
    let Tiering { host, catalog, config, .. } = tiering;
    let (partition, topic) = (log.version.partition, &*log.topic);
    // Parts are invisible until their writer finishes, so only that step needs the lease.
    ownership::ensure(tiering).await?;
    indexes.finish().await?;
    let (batches, own) = batches.await?;
    ownership::ensure(tiering).await?;
    batches.finish().await?;
    let mut bytes = own.indexes_bytes() + own.chunks.stored_bytes();
    let encode = move || StoredManifest::new(&own, checksums);
    let stored = match pace {
        Some(pace) => pace.compute(&**host, encode).await??,
        None => host.compute(Urgency::Client, encode).await??,
    };
    bytes += manifest::upload(tiering, &tiering.keys(partition, topic, record)?, stored).await?;
    let name = record.name(partition, topic);
    let plugin_data =
        pace.and_then(|_| config.custom_fields.encode(&config.key_prefix, &name, bytes));
    catalog.finish(partition, record.id, plugin_data).await
}
