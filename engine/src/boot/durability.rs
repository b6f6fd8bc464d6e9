//! `millrace-durability`: whether the records in a log directory were flushed before they were acknowledged.
//!
//! If they were, bytes that are missing in the middle of a log are corruption, and the records after them are kept. If not, a power failure
//! can leave such holes, and the log ends at the first one. Recovery needs the rule under which a log was written, not today's setting.

use std::io::ErrorKind;
use std::path::Path;

use millrace_io::{DirEntry, Env};

use super::error::BootError;
use super::files::{DURABILITY, read_text};
use super::settings::EngineSettings;
use super::state::RecoveredBrokerState;
use crate::log::text_file::with_checksum;

fn text(is_flushed: bool) -> String {
    with_checksum(format!("0\n{}\n", if is_flushed { "fsync" } else { "written" }))
}

/// Whether the log directory with these entries says that its records were flushed. None if its file is missing, as before release 0.4,
/// or corrupt.
pub(super) async fn read_durability(
    env: &Env,
    entries: &[DirEntry],
) -> Result<Option<bool>, BootError> {
    let Some(entry) = entries.iter().find(|entry| entry.name == DURABILITY) else {
        return Ok(None);
    };
    let found = read_text(env, &entry.path).await?;
    Ok([true, false].into_iter().find(|is_flushed| text(*is_flushed) == found))
}

/// Whether an unclean shutdown may have left holes, given what the log directories say. An operator may have moved a partition between
/// them. If none says anything, the setting `fsync` has to do.
pub(super) fn may_have_holes(recorded: impl Iterator<Item = Option<bool>>, fsync: bool) -> bool {
    !recorded.flatten().min().unwrap_or(fsync)
}

/// Records in every usable log directory whether all its logs have been flushed and will be.
pub(super) async fn record_durability(
    env: &Env,
    settings: &EngineSettings,
    broker: &RecoveredBrokerState,
    is_flushed: bool,
) -> Result<(), BootError> {
    for (index, _) in &broker.metas {
        let dir = settings.log_dir(*index);
        let written = write(env, dir, is_flushed).await;
        written.map_err(|source| BootError::Io { path: dir.join(DURABILITY), source })?;
    }
    Ok(())
}

async fn write(env: &Env, dir: &Path, is_flushed: bool) -> std::io::Result<()> {
    let (path, text) = (dir.join(DURABILITY), text(is_flushed));
    if env.read_file(&path, text.len()).await.is_ok_and(|found| found == text.as_bytes()) {
        return Ok(());
    }
    let Err(error) = env.write_file_atomically(&path, text.into()).await else { return Ok(()) };
    tracing::warn!(path = %path.display(), %error,
        "cannot record the durability: do not change millrace.durability before a clean shutdown");
    // The broker has to start on a full disk. `written` does no harm to flushed logs, but `fsync` must not stay for others.
    if is_flushed {
        return Ok(());
    }
    match env.remove_file(&path).await {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => env.sync_dir(dir).await,
    }
}
