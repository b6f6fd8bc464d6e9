//! Finds the log directory of each partition.
//!
//! The disks are authoritative, not the metadata: an operator may have moved a partition's directory while the broker was stopped, and
//! metadata of older versions do not record the log directory.

use std::collections::BTreeMap;
use std::path::PathBuf;

use millrace_formats::types::{TopicPartition, Uuid};
use millrace_io::Env;
use millrace_metadata::MetadataImage;
use millrace_metadata::placement::LogDirs;
use millrace_metadata::topics::{DIRECTORY_LOST, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED};

use super::error::BootError;
use super::files::{list_partitions, read_topic_id};
use super::settings::{EngineSettings, METADATA_DIR};
use super::strays::Strays;
use crate::log::file_names::{DirectoryKind, PartitionDirectoryName};

/// A partition's directory.
struct PartitionLocation {
    index: usize,
    path: PathBuf,
    name: PartitionDirectoryName,
}

/// Returns the partitions that are in another log directory than recorded in the metadata, with the ids of the directories where
/// they are. Disposes of directories that belong to no partition.
///
/// # Errors
/// If a log directory cannot be read or changed, or a partition is in two of them, the metadata name neither, and it cannot be copied
/// from another broker.
pub(super) async fn locate_partitions(
    start: &Strays<'_>,
) -> Result<BTreeMap<TopicPartition, Uuid>, BootError> {
    let Strays { env, settings, image, broker } = *start;
    let directories = &broker.identity.log_dirs;
    let (found, mut strays) = list_partition_dirs(env, settings, directories, image).await?;
    let mut moved = BTreeMap::new();
    for (at, places) in found {
        let Some(partition) = image.topics.partition(at) else { continue };
        if !partition.replicas.contains(&settings.node_id) {
            // The replica was assigned to another broker while this one was down.
            strays.extend(places);
            continue;
        }
        let recorded = partition.directory_on(settings.node_id);
        let is_recorded = |place: &PartitionLocation| match recorded {
            // With a single directory, metadata of older versions are good enough.
            Some(id) if directories.count() == 1 => directories.index_of(id).is_some(),
            Some(id) => directories.id(place.index) == Some(id),
            None => true,
        };
        if let [only] = places.as_slice()
            && is_recorded(only)
        {
            continue;
        }
        let (mut named, mut nameless) = (Vec::new(), Vec::new());
        for place in places {
            match read_topic_id(env, &place.path).await? {
                Some(id) if id == at.topic_id => named.push(place),
                // It belonged to an earlier topic of the same name.
                Some(_) => strays.push(place),
                None => nameless.push(place),
            }
        }
        // A directory without a topic id was being created when its disk failed or the broker stopped. Use it only if no
        // other directory can be the partition's, and it is where the metadata expect the partition.
        if let Some(index) = nameless.iter().position(is_recorded)
            && named.is_empty()
        {
            named.push(nameless.remove(index));
        }
        let is_elsewhere = recorded.is_some_and(|id| directories.index_of(id).is_none());
        let rest = if named.is_empty() && !is_elsewhere { &mut named } else { &mut strays };
        rest.append(&mut nameless);
        // The disk of the other directory may have failed while the partition moved to the recorded one.
        if recorded.is_some()
            && let Some(index) = named.iter().position(is_recorded)
        {
            let place = named.swap_remove(index);
            strays.append(&mut named);
            named.push(place);
        }
        // A replica may have returned to the broker before a disk that hangs had removed it. Nothing shows which directory is the newer one.
        if named.len() > 1 && partition.can_be_copied_to(settings.node_id) {
            strays.append(&mut named);
        }
        let mut found = named.into_iter();
        let here = found.next();
        if let (Some(first), Some(second)) = (&here, found.next()) {
            let (topic, partition) = (first.name.topic.clone(), at.partition);
            let (first, second) = (first.path.clone(), second.path);
            return Err(BootError::DuplicatePartition { topic, partition, first, second });
        }
        if let Some(place) = here.filter(|place| !is_recorded(place))
            && let Some(id) = directories.id(place.index)
        {
            // A replica that was withdrawn is recorded as lost.
            let unnamed = [DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, DIRECTORY_LOST];
            if recorded.is_some_and(|id| !unnamed.contains(&id)) {
                tracing::warn!(directory = %place.path.display(),
                    "partition has moved to another log directory: updating the metadata");
            }
            moved.insert(at, id);
        }
    }
    for PartitionLocation { path, name, .. } in strays {
        start.dispose(&path, &name).await?;
    }
    Ok(moved)
}

/// Lists the directories of all partitions in the metadata, and separately those of unknown partitions.
async fn list_partition_dirs(
    env: &Env,
    settings: &EngineSettings,
    directories: &LogDirs,
    image: &MetadataImage,
) -> Result<(BTreeMap<TopicPartition, Vec<PartitionLocation>>, Vec<PartitionLocation>), BootError> {
    let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut strays = Vec::new();
    for index in (0..settings.log_dirs.len()).filter(|index| directories.id(*index).is_some()) {
        for (path, name) in list_partitions(env, settings.log_dir(index)).await? {
            if name.kind != DirectoryKind::Current || path.ends_with(METADATA_DIR) {
                continue;
            }
            // Opening the partition detects a directory of an earlier topic with the same name.
            let topic = image.topics.by_name(&name.topic);
            let at = topic.filter(|topic| topic.partition(name.partition).is_some());
            let at =
                at.map(|topic| TopicPartition { topic_id: topic.id, partition: name.partition });
            let place = PartitionLocation { index, path, name };
            match at {
                Some(at) => found.entry(at).or_default().push(place),
                None => strays.push(place),
            }
        }
    }
    Ok((found, strays))
}
