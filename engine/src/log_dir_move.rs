//! Carries out a move of a partition to another log directory, on the shard that has the partition. The shards involved decide what
//! happens when, see [`crate::shard::log_dir_moves`].

use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_base::limits::FULL_DISK_RETRY_MS;
use millrace_formats::types::{Nanos, ShardId};
use millrace_metadata::controller::call::AssignLogDir;

use crate::log::segment::SealedSegment;
use crate::rpc::{CONTROLLER_SHARD, ShardClient};
use crate::shard::log_dir_moves::{
    AbandonMove, AnnouncePartition, ClosedLog, ContinueMove, CopiedLog, MoveStep,
    OpenMovedPartition, ReserveShard, StartedMove,
};
use crate::storage::write::copy_log::LogCopy;
use crate::storage::{Abort, Storage};

/// Time between two questions to the shard while it writes or seals a segment, in milliseconds.
const POLL_MS: u64 = 2;
/// The longest time without a check whether the move was cancelled, in milliseconds.
const PAUSE_MS_MAX: u64 = 50;

/// Moves a partition. Each shard moves one partition at a time.
pub(crate) async fn run(storage: Storage, client: ShardClient, started: StartedMove) {
    let permit = storage.acquire_move().await;
    let moving = Move { storage: &storage, client: &client, started: &started };
    let (topic, partition) = (&started.topic, started.partition.partition);
    let target = started.target.display();
    match moving.run().await {
        Ok(()) => {
            tracing::info!(%topic, partition, %target, "moved a partition to another log directory")
        }
        // The next start begins the move again.
        Err(Abort::Cancelled) if client.is_stopping() => {}
        Err(Abort::Cancelled) => {
            tracing::info!(%topic, partition, %target, "the move of a partition was cancelled");
        }
        Err(Abort::Failed(error)) => tracing::error!(%topic, partition, %target, %error,
            "cannot move a partition: it stays in its log directory"),
    }
    drop(permit);
}

struct Move<'a> {
    storage: &'a Storage,
    client: &'a ShardClient,
    started: &'a StartedMove,
}

impl Move<'_> {
    async fn run(&self) -> Result<(), Abort> {
        let StartedMove { partition, number, dir, target, topic, .. } = self.started;
        let name = (&**topic, partition.partition);
        let copy = LogCopy::new(self.storage, dir, target, name);
        let path = copy.path().to_owned();
        let copied = async {
            copy.create_dir(partition.topic_id).await?;
            let log = self.copy_sealed_segments(&copy).await?;
            copy.finish(&log).await?;
            let log_dir = self.started.log_dir;
            if self.client.signals().disks.has_failed(log_dir) {
                return Err(Abort::Cancelled);
            }
            let reserve = ReserveShard { partition: *partition, log_dir };
            let shard = self.client.call(CONTROLLER_SHARD, reserve).await;
            Ok((log, shard.ok_or(Abort::Cancelled)?))
        };
        let copied = copied.await;
        match copied {
            Ok((log, shard)) => self.hand_over(log, path, shard).await,
            Err(abort) if self.client.is_stopping() => Err(abort),
            Err(abort) => {
                let abandon = AbandonMove { partition: *partition, number: *number };
                self.client.call(self.client.shard(), abandon).await;
                self.storage.remove_copy(&path).await;
                Err(abort)
            }
        }
    }

    /// Copies sealed segments until the log is closed.
    async fn copy_sealed_segments(&self, copy: &LogCopy) -> Result<ClosedLog, Abort> {
        let mut copied = CopiedLog::default();
        let mut missing = None;
        loop {
            match self.next_step(copy, copied).await? {
                MoveStep::Copy { segment, .. } => {
                    let (mut bytes, mut began) = (copied.bytes, self.client.env().now());
                    let continues = async |written| {
                        bytes += written;
                        let copied = CopiedLog { bytes, ..copied };
                        let continues =
                            self.throttle(copy, copied, &segment, (began, written)).await;
                        began = self.client.env().now();
                        continues
                    };
                    let base_offset = segment.base_offset;
                    if copy.copy_segment(base_offset, segment.bytes, continues).await? {
                        copied.bytes += segment.bytes;
                        copied.end_offset = segment.next_offset.max(base_offset + 1);
                    } else if bytes == copied.bytes && missing.replace(segment) == Some(segment) {
                        // Retention would have told the shard.
                        return Err(copy.missing_segment(base_offset).into());
                    }
                }
                MoveStep::Finish(log) => return Ok(*log),
                MoveStep::Wait | MoveStep::Cancelled => {
                    let env = self.client.env();
                    env.sleep_until(env.now().plus_ms(POLL_MS)).await;
                }
            }
        }
    }

    /// Waits until the throttle allows the next write, after one that began at a time and had so many bytes. Returns false if the
    /// segment shall not be copied any more.
    async fn throttle(
        &self,
        copy: &LogCopy,
        copied: CopiedLog,
        current: &SealedSegment,
        (began, written): (Nanos, u64),
    ) -> bool {
        let env = self.client.env();
        let rate = &self.client.signals().throttled.between_log_dirs;
        let mut unrecorded = Some(written);
        loop {
            let step = self.next_step(copy, copied).await;
            let Ok(MoveStep::Copy { segment, bytes_per_second }) = step else { return false };
            let end = bytes_per_second.and_then(|limit| {
                if let Some(bytes) = unrecorded.take() {
                    rate.record(began, bytes, limit);
                }
                rate.exceeded_until(env.now())
            });
            let Some(end) = end.filter(|_| segment == *current) else {
                return segment == *current;
            };
            env.sleep_until(end.min(env.now().plus_ms(PAUSE_MS_MAX))).await;
        }
    }

    async fn next_step(&self, copy: &LogCopy, copied: CopiedLog) -> Result<MoveStep, Abort> {
        let StartedMove { partition, number, .. } = *self.started;
        let call = ContinueMove { partition, number, copied };
        let step = self.client.call(self.client.shard(), call).await;
        let is_cancelled = matches!(step, MoveStep::Cancelled) || copy.is_cancelled();
        if is_cancelled || self.client.is_stopping() { Err(Abort::Cancelled) } else { Ok(step) }
    }

    /// Gives the partition to the shard of the other log directory. The commit point is the record in the metadata log.
    async fn hand_over(&self, log: ClosedLog, copy: PathBuf, shard: ShardId) -> Result<(), Abort> {
        let StartedMove { partition, log_dir, .. } = *self.started;
        let (client, env) = (self.client, self.client.env());
        let log_dirs = client.log_dirs();
        let copy: Arc<Path> = Arc::from(copy);
        client.call(shard, AnnouncePartition { log, copy: Arc::clone(&copy) }).await;
        let assign = AssignLogDir { partition, log_dir: log_dirs.id(log_dir).unwrap_or_default() };
        // After a failure the record may still become durable, so nothing else can be done than to try again.
        while client.call_controller(assign).await.is_err() {
            if client.is_stopping() || client.signals().disks.has_lost_metadata() {
                return Err(Abort::Cancelled);
            }
            env.sleep_until(env.now().plus_ms(FULL_DISK_RETRY_MS)).await;
        }
        // Only one of the two directories may be found at the next start.
        self.storage.wait_until_removed(&self.started.dir).await;
        if client.call(shard, OpenMovedPartition(partition)).await {
            return Ok(());
        }
        self.storage.remove_copy(&copy).await;
        Err(Abort::Cancelled)
    }
}
