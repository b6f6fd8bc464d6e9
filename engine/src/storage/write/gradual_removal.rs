//! Removes large files step by step.
//!
//! If a file system is mounted with the option `discard`, it tells the disk which blocks have become free, and commits wait
//! meanwhile. Some disks take a second for each GiB.

use std::io;
use std::path::Path;

use futures_lite::future;
use millrace_base::limits::{REMOVAL_PAUSE_FACTOR, REMOVAL_STEP_BYTES};
use millrace_formats::types::Nanos;
use millrace_io::EnvFile;
use millrace_io::{File, OpenMode};

use crate::storage::{Storage, none_if_missing};

/// How often a removal that waits for its turn checks whether it has become urgent.
const URGENCY_CHECK_MS: u64 = 500;
/// How often it checks whether the removals of other shards have ended.
const TURN_POLL_MS: u64 = 20;
/// After this time it begins anyway, so that removals keep up with any producer.
const TURN_WAIT_MS_MAX: u64 = 30_000;

impl Storage {
    /// Removes a file that nothing reads any more. While the disk is full, or as soon as `is_urgent` returns true, this takes only
    /// one more step.
    pub(super) async fn remove_gradually(
        &self,
        path: &Path,
        is_urgent: impl Fn() -> bool,
    ) -> io::Result<()> {
        let env = self.env();
        // The caller may hold up a truncation of its partition while it waits.
        let permit = self.0.removal_permits.acquire();
        let Some(_permit) = self.unless(&is_urgent, permit).await else {
            let removed = self.retry_while_full(async || env.remove_file(path).await).await;
            return none_if_missing(removed).map(drop);
        };
        // The content stays allocated while the file is open.
        let file = env.open(path, OpenMode::ReadWrite).await;
        none_if_missing(self.retry_while_full(async || env.remove_file(path).await).await)?;
        if let Err(error) = async { self.shrink(&file?, is_urgent).await }.await
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::debug!(path = %path.display(), %error, "cannot truncate a deleted file");
        }
        Ok(())
    }

    /// The same for a file of a deleted segment. If that fails, the next start removes it.
    pub(crate) async fn remove_deleted_file(&self, path: &Path, is_urgent: impl Fn() -> bool) {
        if let Err(error) = self.remove_gradually(path, is_urgent).await {
            tracing::warn!(path = %path.display(), %error, "cannot remove a file of a deleted segment");
        }
    }

    async fn unless<T>(
        &self,
        is_urgent: impl Fn() -> bool,
        wait: impl Future<Output = T>,
    ) -> Option<T> {
        let becomes_urgent = async {
            while !is_urgent() {
                self.env().sleep_until(self.env().now().plus_ms(URGENCY_CHECK_MS)).await;
            }
            None
        };
        future::or(async { Some(wait.await) }, becomes_urgent).await
    }

    /// Truncates an open file step by step, unless it still has a name.
    pub(super) async fn shrink(
        &self,
        file: &EnvFile,
        is_urgent: impl Fn() -> bool,
    ) -> io::Result<()> {
        // It was a hard link or a symbolic link. A file without any name cannot get one again.
        if file.link_count()? > 0 {
            return Ok(());
        }
        let mut bytes = file.size().await?;
        if bytes <= REMOVAL_STEP_BYTES.get() {
            return Ok(());
        }
        let step = async || {
            bytes -= REMOVAL_STEP_BYTES.get();
            file.truncate(bytes).await?;
            file.sync_data().await.map(|()| bytes > REMOVAL_STEP_BYTES.get())
        };
        self.free_in_steps(is_urgent, step).await
    }

    /// Repeats a step with pauses while it returns true. Ends early if the disk is full or `is_urgent` returns true.
    pub(crate) async fn free_in_steps<E>(
        &self,
        is_urgent: impl Fn() -> bool,
        mut step: impl AsyncFnMut() -> Result<bool, E>,
    ) -> Result<(), E> {
        let env = self.env();
        let is_urgent = || is_urgent() || self.must_free_space();
        let queues = self.0.disk_queues.borrow().clone();
        let deadline = env.now().plus_ms(TURN_WAIT_MS_MAX);
        let _turn = self
            .unless(
                || is_urgent() || env.now() >= deadline,
                queues.removals.turn(env, TURN_POLL_MS),
            )
            .await;
        let mut has_more = true;
        while has_more && !is_urgent() {
            let start = env.now();
            has_more = step().await?;
            let end = env.now();
            env.sleep_until(Nanos(end.0 + (end.0 - start.0) * REMOVAL_PAUSE_FACTOR)).await;
        }
        Ok(())
    }
}
