//! An operator who adds, changes and removes `millrace.wal.dirs` between incarnations, whenever the manual allows it.

use std::io;
use std::path::{Path, PathBuf};

use millrace_engine::log::clean_shutdown::CLEAN_SHUTDOWN;
use millrace_engine::log::meta_properties::{META_PROPERTIES, MetaProperties};
use millrace_engine::log::wal_identity::{WAL_IDENTITY, WalIdentity};
use millrace_io::Env;
use millrace_io::sim::Sim;

use super::broker::LOG_DIRS;
use super::context::SimContext;

/// Two WAL directories for each of [`LOG_DIRS`]. One of them fails together with the second log directory.
pub const WAL_DIRS: [[&str; 2]; 2] = [["/wal/a", "/wal/b"], ["/wal/c", "/second/wal"]];
const FILE_BYTES_MAX: usize = 4096;

/// Chooses the WAL directories of the next incarnation, and prepares them.
pub fn choose(sim: &Sim, context: &SimContext) -> Vec<PathBuf> {
    if !context.has_wal_dirs {
        return Vec::new();
    }
    let wants_any = context.rng.chance_percent(70);
    let wanted = WAL_DIRS.iter().take(context.log_dir_count.get());
    let wanted = wanted.map(|dirs| dirs[usize::from(context.rng.chance_percent(30))].into());
    match sim.run(prepare(sim.env(0), wanted.collect(), wants_any)) {
        Ok(Ok(dirs)) => return dirs,
        Ok(Err(error)) => {
            context.fail_unless_disk_fault(|| format!("cannot prepare a WAL directory: {error}"));
        }
        Err(stalled) => context.fail(stalled.to_string()),
    }
    Vec::new()
}

async fn prepare(
    env: Env,
    mut dirs: Vec<PathBuf>,
    mut wants_any: bool,
) -> io::Result<Vec<PathBuf>> {
    for (dir, log_dir) in dirs.iter_mut().zip(LOG_DIRS.map(Path::new)) {
        // What a killed broker has left must not be undone by a power failure after the operator has acted on it.
        env.create_dir(log_dir).await?;
        env.sync_dir(log_dir).await?;
        let meta = read(&env, &log_dir.join(META_PROPERTIES)).await?;
        let meta = meta.and_then(|bytes| MetaProperties::from_bytes(&bytes).ok());
        let linked = meta.as_ref().and_then(|meta| meta.wal.as_ref()).map(|link| &link.path);
        if let Some(linked) = linked
            && read(&env, &log_dir.join(CLEAN_SHUTDOWN)).await?.is_none()
        {
            dir.clone_from(linked);
            wants_any = true;
        }
        // A directory whose first use was interrupted has to work as it is.
        if linked != Some(dir)
            && let Some(bytes) = read(&env, &dir.join(WAL_IDENTITY)).await?
            && WalIdentity::from_bytes(&bytes).is_ok_and(|found| {
                linked.is_some() || found.previous_id.is_none_or(|id| !id.is_zero())
            })
        {
            env.remove_dir(dir).await?;
        }
        env.create_dir(dir).await?;
        for changed in dir.ancestors() {
            env.sync_dir(changed).await?;
        }
    }
    Ok(if wants_any { dirs } else { Vec::new() })
}

async fn read(env: &Env, path: &Path) -> io::Result<Option<Vec<u8>>> {
    match env.read_file(path, FILE_BYTES_MAX).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}
