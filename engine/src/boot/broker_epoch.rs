//! `millrace-broker-epoch`: the registration under which a broker of a cluster has flushed every record before it acknowledged it.
//!
//! After a crash, the broker reports this epoch, and the controllers may elect its replicas again. A disk from an earlier run has another one.

use std::path::PathBuf;

use millrace_io::{DirEntry, Env};

use super::error::BootError;
use super::files::{BROKER_EPOCH, read_text};
use super::settings::EngineSettings;
use super::state::RecoveredBrokerState;
use crate::log::text_file::{verify_checksum, with_checksum};
use crate::rpc::ShardClient;

/// How often to check whether the broker is registered. Milliseconds.
const REGISTRATION_CHECK_MS: u64 = 50;

/// The epoch in the log directory with these entries; -1 if its file is missing or corrupt.
pub(super) async fn read_broker_epoch(env: &Env, entries: &[DirEntry]) -> Result<i64, BootError> {
    let Some(entry) = entries.iter().find(|entry| entry.name == BROKER_EPOCH) else {
        return Ok(-1);
    };
    let text = read_text(env, &entry.path).await?;
    let line = verify_checksum(&text).ok().and_then(|text| text.lines().nth(1));
    Ok(line.and_then(|line| line.parse().ok()).unwrap_or(-1))
}

/// Records the epoch in the usable log directories as soon as the broker is registered, if it flushes.
pub(super) fn record_broker_epoch(
    client: &ShardClient,
    settings: &EngineSettings,
    broker: &RecoveredBrokerState,
) {
    if settings.fsync {
        let dirs = broker.metas.iter().map(|(index, _)| settings.log_dir(*index).to_owned());
        client.env().spawn(write_when_registered(client.clone(), dirs.collect()));
    }
}

async fn write_when_registered(client: ShardClient, log_dirs: Vec<PathBuf>) {
    let env = client.env();
    while client.broker_epoch() < 0 && !client.is_stopping() {
        env.sleep_until(env.now().plus_ms(REGISTRATION_CHECK_MS)).await;
    }
    let text = with_checksum(format!("0\n{}\n", client.broker_epoch()));
    let mut written = 0;
    for dir in log_dirs.iter().take_while(|_| !client.is_stopping()) {
        let path = dir.join(BROKER_EPOCH);
        if let Err(error) = env.write_file_atomically(&path, text.clone().into()).await {
            tracing::warn!(path = %path.display(), %error,
                "cannot record the broker epoch: if all replicas of a partition crash, this one will not count as complete");
        } else {
            written += 1;
        }
    }
    if written == log_dirs.len() {
        client.signals().recorded_epoch.set(client.broker_epoch());
    }
}
