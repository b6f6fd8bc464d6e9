//! Keeps Apache Kafka from starting on a single node that was not shut down cleanly. Kafka would ignore the records that only the
//! write-ahead log has, and no other replica has them.
//!
//! The guard is an empty file that looks like a producer snapshot of the metadata log, but has no offset in its name. Kafka fails on it
//! before it changes any log, and prints the name. A foreign directory would stop Kafka too, but only while it recovers the other logs.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use millrace_io::{Env, OpenMode};

use super::cluster::ClusterHooks;
use super::settings::{EngineSettings, METADATA_DIR};

/// The name of the guard in the directory of the metadata log.
const KAFKA_GUARD: &str = "millrace-must-start-and-stop-cleanly-first.snapshot";

fn metadata_dir(settings: &EngineSettings) -> PathBuf {
    let of_controller = settings.controller_dir.as_ref().map(|dir| dir.join(METADATA_DIR));
    of_controller.unwrap_or_else(|| settings.metadata_dir())
}

pub(super) fn path(settings: &EngineSettings) -> PathBuf {
    metadata_dir(settings).join(KAFKA_GUARD)
}

/// Creates the guard on a single node, also if it runs a quorum. Elsewhere it removes the guard, because Kafka may replace a crashed broker.
pub(super) async fn update(env: &Env, settings: &EngineSettings, cluster: Option<&ClusterHooks>) {
    let path = path(settings);
    if cluster.is_some_and(|it| !it.is_sole_controller) {
        return warn_unless_removed(env.remove_file(&path).await);
    }
    let created = match env.open(&path, OpenMode::CreateNew).await {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => env.sync_dir(&metadata_dir(settings)).await,
    };
    // The broker has to start on a full disk.
    if let Err(error) = created {
        tracing::warn!(path = %path.display(), %error,
            "cannot create the file that keeps Apache Kafka out: start Kafka only after a clean shutdown");
    }
}

pub(super) fn warn_unless_removed(result: io::Result<()>) {
    if let Some(error) = result.err().filter(|error| error.kind() != ErrorKind::NotFound) {
        tracing::warn!(file = KAFKA_GUARD, %error, "cannot remove the file that keeps Apache Kafka out");
    }
}
