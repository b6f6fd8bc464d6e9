//! Checks the directories of `millrace.wal.dirs`, and links each log directory to its own ([`crate::log::wal_identity`]).
//!
//! A link is made before the first record goes to the WAL directory, and is dropped only while the marker of a clean shutdown shows that
//! the segments have all records.

use std::io::ErrorKind;
use std::path::Path;

use millrace_base::inject_fault;
use millrace_formats::types::Uuid;
use millrace_io::Env;

use super::error::BootError;
use super::files::{read_small, write_file};
use super::old_wal::find_wal_files;
use super::reserved_space::{release_reserved_space, reserve_for_start};
use super::settings::EngineSettings;
use super::state::{LogDirContents, WalFileFound};
use crate::log::clean_shutdown::CLEAN_SHUTDOWN;
use crate::log::meta_properties::{META_PROPERTIES, MetaProperties};
use crate::log::wal_identity::{WAL_IDENTITY, WalIdentity, WalLink, WalMismatch, check_progress};
use crate::shard::RecoveredState;
use crate::shard::event::CheckpointFile;
use crate::storage::write::checkpoint_files::read_offsets;
use crate::storage::write::data_progress::is_log_dir_behind;

/// Checks the WAL directory of a log directory, and changes nothing. Returns the link and the WAL files if the two stay linked.
pub(super) async fn read_wal_dir(
    env: &Env,
    settings: &EngineSettings,
    directory: &LogDirContents,
) -> Result<Option<(WalLink, Vec<WalFileFound>)>, BootError> {
    let (log_dir, meta) = (settings.log_dir(directory.index), directory.meta.as_ref());
    let link = meta.and_then(|meta| meta.wal.as_ref());
    let needed = link.filter(|_| !directory.contains(CLEAN_SHUTDOWN));
    let Some(dir) = settings.wal_dirs.get(directory.index) else {
        let refusal = |link: &WalLink| WalMismatch::NotConfigured.between(log_dir, &link.path);
        return needed.map_or(Ok(None), |link| Err(refusal(link).into()));
    };
    let refusal = |reason: WalMismatch| BootError::from(reason.between(log_dir, dir));
    // A killed process may not have flushed the files that it created and renamed.
    let list = async {
        env.sync_dir(dir).await?;
        env.list_dir(dir).await
    };
    let entries = list.await.map_err(|source| match source.kind() {
        ErrorKind::NotFound => refusal(WalMismatch::Missing),
        _ => BootError::Io { path: dir.clone(), source },
    })?;
    let files = find_wal_files(env, directory.index, &entries).await?;
    let contains = |name| entries.iter().any(|entry| entry.name == name);
    if contains(META_PROPERTIES) || (!contains(WAL_IDENTITY) && !files.is_empty()) {
        return Err(refusal(WalMismatch::NotEmpty));
    }
    if !contains(WAL_IDENTITY) {
        return match needed {
            // Also after a clean shutdown, or the log would continue in the mount point of its volume.
            _ if link.is_some_and(|link| link.path == *dir) => Err(refusal(WalMismatch::Missing)),
            Some(link) => Err(refusal(WalMismatch::PreviousNeeded(link.path.clone()))),
            None => Ok(None),
        };
    }
    let path = dir.join(WAL_IDENTITY);
    let identity = WalIdentity::from_bytes(&read_small(env, &path).await?)
        .map_err(|error| BootError::Malformed { path, reason: error.to_string() })?;
    identity.check(meta).map_err(refusal)?;
    if let Some(link) = needed {
        let points = read_offsets(env, log_dir, CheckpointFile::RecoveryPoints).await?;
        let used = files.iter().filter_map(|file| Some((file.shard, file.sequence?)));
        check_progress(link, &points.unwrap_or_default(), &used.collect::<Vec<_>>())
            .map_err(refusal)?;
        if is_log_dir_behind(env, log_dir, link.id, &entries).await?
            && !inject_fault!(AcceptOldLogDir)
        {
            return Err(refusal(WalMismatch::OldLogDir));
        }
    }
    Ok(link.map(|link| (link.clone(), files)))
}

/// Gives a log directory with this `meta.properties` and its WAL directory, if it has one, a new WAL id. After a crash at any step, they
/// still match.
pub(super) async fn renew_link(
    env: &Env,
    settings: &EngineSettings,
    index: usize,
    meta: &mut MetaProperties,
) -> Result<(), BootError> {
    let Some(dir) = settings.wal_dirs.get(index) else { return Ok(()) };
    let entries = env.list_dir(dir).await;
    let entries = entries.map_err(|source| BootError::Io { path: dir.clone(), source })?;
    release_reserved_space(env, dir, &entries).await?;
    let previous_id = Some(meta.wal.take().map_or(Uuid::ZERO, |link| link.id));
    let id = super::identity::new_id(env);
    let identity = WalIdentity { owner: meta.clone(), id, previous_id };
    meta.wal = Some(WalLink { path: dir.clone(), id });
    let write =
        async |dir: &Path, name: &str, text: String| write_file(env, &dir.join(name), text).await;
    write(dir, WAL_IDENTITY, identity.to_text()).await?;
    write(settings.log_dir(index), META_PROPERTIES, meta.to_text()).await?;
    // From here on, a copy of the log directory from the previous run is refused.
    write(dir, WAL_IDENTITY, WalIdentity { previous_id: None, ..identity }.to_text()).await?;
    reserve_for_start(env, dir, 0).await
}

/// Links the log directories that have no link yet, and tells the shards their WAL ids. This is the last step before the shards start,
/// so that Apache Kafka can still use directories whose metadata the broker has refused.
pub(super) async fn link_wal_dirs(
    env: &Env,
    settings: &EngineSettings,
    metas: &mut [(usize, MetaProperties)],
    shards: &mut [RecoveredState],
) -> Result<(), BootError> {
    for (index, meta) in metas {
        if meta.wal.is_none() {
            renew_link(env, settings, *index, meta).await?;
        }
        for shard in shards.iter_mut().skip(*index).step_by(settings.log_dirs.len()) {
            shard.wal_id = meta.wal.as_ref().map(|link| link.id);
        }
    }
    Ok(())
}
