//! Checks the files after a clean shutdown. Segments must end with their last batch, and no unused
//! files may remain.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use millrace_engine::log::offset_checkpoint::PartitionOffset;
use millrace_io::sim::Sim;
use millrace_io::{DirEntry, Env};
use millrace_metadata::controller::topic_name::CONSUMER_OFFSETS;

use super::broker::LOG_DIRS;
use super::compaction;
use super::context::SimContext;
use super::model::TopicState;
use super::wal_dirs::WAL_DIRS;

const FILE_BYTES_MAX: usize = 1 << 30;
const METADATA_DIR: &str = "__cluster_metadata-0";
const WAL_FILE_PREFIX: &str = "millrace-wal-";

/// File names by directory, with the contents of segments.
type DirectoryTree = BTreeMap<String, BTreeMap<String, Vec<u8>>>;

async fn read_directories(env: &Env, log_dirs: usize) -> io::Result<DirectoryTree> {
    let mut tree = DirectoryTree::new();
    let mut dirs = Vec::new();
    for log_dir in LOG_DIRS.into_iter().take(log_dirs) {
        dirs.extend(env.list_dir(Path::new(log_dir)).await?);
    }
    // Directories that are being deleted may disappear at any time.
    let is_kept = |entry: &DirEntry| entry.is_dir && !entry.name.ends_with("-delete");
    for dir in dirs.into_iter().filter(is_kept) {
        let mut files = BTreeMap::new();
        for file in env.list_dir(&dir.path).await? {
            if file.name.ends_with(".log") {
                files.insert(file.name, env.read_file(&file.path, FILE_BYTES_MAX).await?);
            } else {
                files.insert(file.name, Vec::new());
            }
        }
        // Quarantined directories may have the same name in both log directories.
        if tree.insert(dir.name.clone(), files).is_some() && !dir.name.ends_with("-stray") {
            return Err(io::Error::other(format!("{} exists in both log directories", dir.name)));
        }
    }
    Ok(tree)
}

/// Checks all log directories after a clean shutdown. `ends` are the end offsets that the broker
/// reported.
pub fn check_clean_stop(sim: &Sim, context: &SimContext, ends: &[PartitionOffset]) {
    let (env, log_dirs) = (sim.env(0), context.log_dir_count.get());
    let tree = match sim.run(async move { read_directories(&env, log_dirs).await }) {
        Ok(Ok(tree)) => tree,
        Ok(Err(error)) => {
            return context.fail(format!("the log directory cannot be read: {error}"));
        }
        Err(stalled) => return context.fail(stalled.to_string()),
    };
    let ends: BTreeMap<String, i64> =
        ends.iter().map(|end| (format!("{}-{}", end.topic, end.partition), end.offset)).collect();
    for (name, files) in &tree {
        // The next start continues with copies of partitions that were being moved.
        if name.ends_with("-stray") || name.ends_with("-future") {
            continue;
        }
        match ends.get(name) {
            Some(end) => context.check(check_partition(name, files, *end)),
            None => context.check(check_unowned_directory(context, name)),
        }
    }
    for name in ends.keys() {
        if !tree.contains_key(name) {
            context.fail(format!("the directory of {name} is missing"));
        }
    }
    if !ends.contains_key(METADATA_DIR) {
        context.fail("the broker reported no end offset for the metadata log");
    }
}

fn check_partition(name: &str, files: &BTreeMap<String, Vec<u8>>, end: i64) -> Result<(), String> {
    let mut next: Option<i64> = None;
    let is_compacted = [compaction::TOPIC, CONSUMER_OFFSETS].iter().any(|it| name.starts_with(it));
    for (file, content) in files.iter().filter(|(file, _)| file.ends_with(".log")) {
        let base: i64 =
            file.trim_end_matches(".log").parse().map_err(|_| format!("{name}/{file}?"))?;
        if next.is_some_and(|next| next > base || (next < base && !is_compacted)) {
            return Err(format!("{name}/{file} does not start at offset {next:?}"));
        }
        next = Some(check_segment(name, file, content, (base, is_compacted))?);
    }
    match next {
        Some(next) if next == end => Ok(()),
        // The files of a segment are created with its first batch.
        None if end == 0 => Ok(()),
        other => Err(format!("{name} ends at {other:?} on disk, but the broker reported {end}")),
    }
}

/// Returns the offset after the last batch of a segment. The file must end there. Offsets may be missing if the topic is
/// compacted.
fn check_segment(
    name: &str,
    file: &str,
    mut content: &[u8],
    (base, is_compacted): (i64, bool),
) -> Result<i64, String> {
    let mut next = base;
    let whole = content.len();
    while !content.is_empty() {
        let at = whole - content.len();
        let invalid = |what: &str| format!("{name}/{file}: {what} at {at} of {whole}");
        let head: &[u8; 61] = content.first_chunk().ok_or_else(|| invalid("less than a batch"))?;
        let number =
            |at: usize| i32::from_be_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let offset =
            i64::from_be_bytes(*content.first_chunk().ok_or_else(|| invalid("no offset"))?);
        if offset < next || (offset > next && !is_compacted) || head[16] != 2 {
            return Err(invalid(&format!("offset {offset}, expected {next}")));
        }
        let length = usize::try_from(number(8)).map_err(|_| invalid("a negative length"))?;
        let batch = content.get(..12 + length).ok_or_else(|| invalid("a truncated batch"))?;
        let crc = crc32c::crc32c(batch.get(21..).unwrap_or_default());
        if crc != number(17).cast_unsigned() {
            return Err(invalid("a wrong checksum"));
        }
        next = offset + i64::from(number(23)) + 1;
        content = content.get(12 + length..).unwrap_or_default();
    }
    Ok(next)
}

/// Checks that a directory without a live partition may exist because it is being created or
/// deleted.
fn check_unowned_directory(context: &SimContext, name: &str) -> Result<(), String> {
    let model = context.model.borrow();
    let is_open = model.topics.iter().any(|topic| {
        matches!(topic.state, TopicState::Creating | TopicState::Deleting)
            && name.starts_with(&format!("{}-", topic.name))
    });
    let is_growing = model.topics.iter().any(|topic| {
        topic.requested_partitions > topic.partitions
            && name.starts_with(&format!("{}-", topic.name))
    });
    if is_open || is_growing {
        return Ok(());
    }
    Err(format!("the directory {name} belongs to no partition"))
}

/// Removes the WAL files. The broker must not need them after a clean shutdown.
pub fn remove_wal_files(sim: &Sim, context: &SimContext) {
    let (env, log_dirs) = (sim.env(0), context.log_dir_count.get());
    let has_wal_dirs = context.has_wal_dirs;
    let removed = sim.run(async move {
        let wal_dirs = WAL_DIRS.into_iter().take(log_dirs).flatten().filter(|_| has_wal_dirs);
        for dir in LOG_DIRS.into_iter().take(log_dirs).chain(wal_dirs).map(Path::new) {
            env.create_dir(dir).await?;
            for entry in env.list_dir(dir).await? {
                if entry.name.starts_with(WAL_FILE_PREFIX) {
                    env.remove_file(&entry.path).await?;
                }
            }
            env.sync_dir(dir).await?;
        }
        Ok::<_, io::Error>(())
    });
    match removed {
        Ok(Ok(())) => {}
        Ok(Err(error)) => context.fail(format!("cannot remove the WAL files: {error}")),
        Err(stalled) => context.fail(stalled.to_string()),
    }
}

/// Returns the total size of all files, used to choose the capacity of a disk that fills up.
pub fn used_bytes(sim: &Sim, has_wal_dirs: bool) -> u64 {
    let env = sim.env(0);
    let used = sim.run(async move {
        let mut used = 0;
        let wal_dirs = WAL_DIRS.into_iter().flatten().filter(|_| has_wal_dirs);
        let mut dirs: Vec<_> = LOG_DIRS.into_iter().chain(wal_dirs).map(PathBuf::from).collect();
        while let Some(dir) = dirs.pop() {
            let Ok(entries) = env.list_dir(&dir).await else { continue };
            for entry in entries {
                if entry.is_dir {
                    dirs.push(entry.path);
                } else if let Ok(bytes) = env.read_file(&entry.path, FILE_BYTES_MAX).await {
                    used += bytes.len() as u64;
                }
            }
        }
        used
    });
    used.unwrap_or_default()
}
