//! What the console shows of this node besides its shards.

use std::path::Path;

use millrace_console::report::{Certificate, Disk};

use super::AdminState;
use super::health::Health;
use crate::api::disk_space;

impl AdminState {
    /// Why the node is not fully healthy.
    pub fn problem(&self) -> Option<String> {
        let health = Health::current(self);
        (health != Health::Running { offline_log_dirs: 0 }).then(|| health.message())
    }

    /// The lines that this state contributes to `api/conditions.rs`.
    pub(crate) fn conditions(&self) -> Vec<String> {
        let stalled =
            self.has_stalled_writes().then(|| "stalled-writes=no progress for 10 s".to_owned());
        stalled.into_iter().chain(self.problem().map(|it| format!("readiness={it}"))).collect()
    }

    /// When the certificates of each listener expire.
    pub fn certificates(&self) -> Vec<Certificate> {
        let all = self.config.tls.contexts.iter().filter_map(|(listener, context)| {
            let first = context.expiries().into_iter().map(|expiry| expiry.time).min()?;
            Some(Certificate { listener: listener.clone(), expires_ms: first.saturating_mul(1000) })
        });
        all.collect()
    }

    /// The log directories and the directories of their write-ahead logs. This can block.
    pub fn disks(&self) -> Vec<Disk> {
        let mut disks = Vec::new();
        for (index, dir) in self.log_dirs().enumerate() {
            disks.push(disk(&dir.path, dir.is_online, dir.returnable_bytes));
            let wal = self.config.wal_dirs.get(index).filter(|wal| **wal != dir.path);
            disks.extend(wal.map(|wal| disk(wal, dir.is_online, 0)));
        }
        disks
    }
}

fn disk(path: &Path, is_online: bool, returnable_bytes: u64) -> Disk {
    let space = if is_online { disk_space(path, returnable_bytes).ok() } else { None };
    let (total_bytes, free_bytes) =
        space.map(|(total, free)| (total.cast_unsigned(), free.cast_unsigned())).unzip();
    Disk { path: path.display().to_string(), is_online, total_bytes, free_bytes }
}
