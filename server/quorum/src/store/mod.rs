//! The directory `__cluster_metadata-0` of a controller: Kafka's segments and snapshots, and the state file.
//!
//! Nothing is changed before the first job. Jobs complete in order, and each one is durable when it completes. A job that fails on a full
//! disk can be repeated.
//!
//! Kafka and the controller of a single node write `quorum-state` when they start. While it exists, the state file says nothing about the log.

mod open;
mod read_segments;
mod segments;
mod state_file;

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_engine::boot::refused_node::{self, REFUSAL_FILE};
use millrace_engine::log::file_names::{FileKind, FileState, LogFileName};
use millrace_engine::log::meta_properties::META_PROPERTIES;
use millrace_engine::storage::is_full;
use millrace_formats::types::{NodeId, Offset};
use millrace_io::EnvFile;
use millrace_io::{Env, File, OpenMode};
use millrace_metadata::quorum_state::QUORUM_STATE;
use millrace_metadata::snapshot::SnapshotId;
use millrace_metadata::snapshot_schedule::{SnapshotFile, SnapshotSettings};

pub use self::open::{Format, OpenError, SNAPSHOT_BYTES_MAX, Stored, belongs_to_quorum, open};
use self::segments::Segments;
pub use self::state_file::STATE_FILE;
use self::state_file::StateFile;
use crate::batch::Batch;
use crate::log::{EncodedSnapshot, Position};
use crate::state::NodeState;

#[derive(Debug, Clone)]
pub enum Job {
    /// Writes `meta.properties`.
    Identity(String),
    State(Box<NodeState>),
    /// Prevents the next start with this node id, for this reason. It changes nothing else.
    Refusal(NodeId, String),
    /// Writes `quorum-state`.
    KraftState(String),
    /// Appends batches, after removing those from the first one's offset on.
    Append(Vec<Batch>),
    Truncate(Offset),
    /// Stores a snapshot of a prefix of the log, unless the disk is full.
    Compact(EncodedSnapshot),
    /// Replaces the whole log. With a state, the log is one of the consensus protocol from then on.
    Replace {
        start: Position,
        snapshot: Option<Bytes>,
        state: Option<Box<NodeState>>,
    },
}

/// The jobs that a node has issued.
#[derive(Debug, Default)]
pub struct JobQueue {
    waiting: VecDeque<Job>,
    pub issued: u64,
    pub completed: u64,
}

impl JobQueue {
    /// Returns the number of jobs that are complete when this one is.
    pub fn push(&mut self, job: Job) -> u64 {
        self.waiting.push_back(job);
        self.issued += 1;
        self.issued
    }

    pub const fn is_idle(&self) -> bool {
        self.issued == self.completed
    }

    /// The next job, and how many of the issued ones it combines: consecutive appends share a flush.
    pub fn pop(&mut self) -> Option<(Job, u64)> {
        let (mut job, mut count) = (self.waiting.pop_front()?, 1);
        while let Job::Append(batches) = &mut job
            && let Some(Job::Append(more)) = self.waiting.front_mut()
            && batches.last().map(|it| it.next_offset) == more.first().map(|it| it.offset)
        {
            batches.append(more);
            self.waiting.pop_front();
            count += 1;
        }
        Some((job, count))
    }
}

pub struct Store {
    env: Env,
    dir: PathBuf,
    retention: SnapshotSettings,
    /// What the state file has, or gets with the first job.
    state: NodeState,
    state_file: StateFile,
    segments: Segments,
    is_prepared: bool,
}

impl Store {
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub async fn run(&mut self, job: &Job) -> io::Result<()> {
        if !self.is_prepared && !matches!(job, Job::Refusal(..)) {
            self.prepare().await?;
            self.is_prepared = true;
        }
        match job {
            Job::Identity(text) => {
                let path = self.dir.with_file_name(META_PROPERTIES);
                self.env.write_file_atomically(&path, text.clone().into()).await
            }
            Job::State(state) => {
                self.state = NodeState { base: self.state.base.clone(), ..(**state).clone() };
                self.state_file.write(&self.state).await
            }
            Job::Refusal(node_id, reason) => {
                refused_node::record(&self.env, &self.dir, *node_id, reason).await
            }
            Job::KraftState(text) => {
                let path = self.dir.join(QUORUM_STATE);
                self.env.write_file_atomically(&path, text.clone().into()).await
            }
            Job::Append(batches) => self.segments.append(batches).await,
            Job::Truncate(offset) => self.segments.truncate(*offset).await,
            Job::Compact(snapshot) => self.compact(snapshot).await,
            Job::Replace { start, snapshot, state } => {
                self.replace(*start, snapshot.as_ref(), state.as_deref()).await
            }
        }
    }

    /// Creates the state file, and removes what would describe the old log to Kafka.
    async fn prepare(&mut self) -> io::Result<()> {
        self.env.create_dir(&self.dir).await?;
        // Topics must be deletable on a full disk.
        if let Err(error) = self.env.disable_copy_on_write(&self.dir).await {
            tracing::warn!(%error, "cannot disable copy-on-write for the metadata log: changes may fail while the disk is full");
        }
        for entry in self.env.list_dir(&self.dir).await? {
            let is_derived = LogFileName::parse(&entry.name)
                .is_some_and(|it| it.kind != FileKind::Log || it.state != FileState::Live);
            // The refusal was for another node id.
            let is_outdated = ["leader-epoch-checkpoint", REFUSAL_FILE].contains(&&*entry.name);
            if is_derived || is_outdated || entry.name.ends_with(".tmp") {
                self.env.remove_file(&entry.path).await?;
            }
        }
        self.segments.remove_void().await?;
        self.state.has_void_segments = false;
        self.state_file.write(&self.state).await?;
        // A torn end would look like damage once a snapshot ends after it.
        self.segments.activate().await
    }

    async fn write_snapshot(&self, id: SnapshotId, bytes: &Bytes) -> io::Result<()> {
        self.env.write_file_atomically(&self.dir.join(id.file_name()), bytes.clone()).await
    }

    async fn compact(&mut self, snapshot: &EncodedSnapshot) -> io::Result<()> {
        let id = snapshot.position.snapshot_id();
        match self.write_snapshot(id, &snapshot.bytes).await {
            Err(error) if is_full(&error) => {
                tracing::warn!(%error, "cannot write a snapshot of the metadata: keeping the log");
                return Ok(());
            }
            written => written?,
        }
        self.state.base = snapshot.position.into();
        self.state_file.write(&self.state).await?;
        self.segments.on_snapshot(id.end_offset);
        let mut files = Vec::new();
        for older in list_snapshots(&self.env, &self.dir).await?.into_iter().filter(|it| *it <= id)
        {
            let file = self.env.open(&self.dir.join(older.file_name()), OpenMode::ReadOnly).await?;
            let (bytes, written_ms) = (file.size().await?, file.modified_ms().await?);
            files.push(SnapshotFile { id: older, bytes, written_ms });
        }
        let log_bytes = |offset| self.segments.bytes_from(offset);
        let expired = self.retention.count_expired(&files, log_bytes, self.env.wall_ms());
        for file in files.drain(..expired) {
            self.env.remove_file(&self.dir.join(file.id.file_name())).await?;
        }
        // With a single snapshot, the log before it is the only other copy.
        match files.as_slice() {
            [oldest, _, ..] => self.segments.remove_before(oldest.id.end_offset).await,
            _ => Ok(()),
        }
    }

    async fn replace(
        &mut self,
        start: Position,
        snapshot: Option<&Bytes>,
        state: Option<&NodeState>,
    ) -> io::Result<()> {
        let id = start.snapshot_id();
        if let Some(bytes) = snapshot {
            self.write_snapshot(id, bytes).await?;
        }
        if let Some(state) = state {
            // Batches of the old log could seem to continue the snapshot.
            let has_void_segments = !self.segments.is_empty();
            self.state = NodeState { base: start.into(), has_void_segments, ..state.clone() };
            self.state_file.write(&self.state).await?;
            match self.env.remove_file(&self.dir.join(QUORUM_STATE)).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.and(self.env.sync_dir(&self.dir).await)?,
            }
        }
        self.segments.clear().await?;
        for other in list_snapshots(&self.env, &self.dir).await?.into_iter().filter(|it| *it != id)
        {
            self.env.remove_file(&self.dir.join(other.file_name())).await?;
        }
        if std::mem::take(&mut self.state.has_void_segments) {
            self.state_file.write(&self.state).await?;
        }
        // Reserves its space while there is some.
        self.segments.begin(start.offset).await
    }
}

/// The snapshots in a directory, oldest first, without the one of `storage format`.
async fn list_snapshots(env: &Env, dir: &Path) -> io::Result<Vec<SnapshotId>> {
    let entries = env.list_dir(dir).await?;
    let ids = entries.iter().filter_map(|entry| SnapshotId::from_file_name(&entry.name));
    Ok(ids.filter(|id| id.end_offset > 0).collect())
}

/// Writes bytes at an aligned position, with zeros up to the end of their last block.
async fn write_blocks(env: &Env, file: &EnvFile, position: u64, parts: &[&[u8]]) -> io::Result<()> {
    let len: usize = parts.iter().map(|part| part.len()).sum();
    let padded = usize::try_from(millrace_io::memory::align_up(len as u64)).unwrap_or(len);
    let mut buffer = env.pool().buffer(padded);
    let mut rest = buffer.as_mut_slice();
    for part in parts {
        let (filled, after) = rest.split_at_mut(part.len());
        filled.copy_from_slice(part);
        rest = after;
    }
    rest.fill(0);
    file.write_at(position, vec![buffer.into_aligned_slice()]).await
}
