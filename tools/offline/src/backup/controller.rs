//! The directory of a controller of a quorum. Its backup has the metadata as a snapshot, but nothing that makes a voter: no log, no
//! vote and no directory id. A restored node therefore joins a running quorum as a new one, and begins none by itself.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

use millrace_controller::STATE_FILE;
use millrace_engine::boot::METADATA_DIR;
use millrace_engine::log::file_names::METADATA_TOPIC;
use millrace_engine::log::meta_properties::{META_PROPERTIES, MetaProperties};
use millrace_engine::partition::epochs;
use millrace_metadata::loader::LoadedMetadata;
use millrace_metadata::snapshot::{self, SnapshotId};

use super::manifest::FileName;
use super::output::{self, Output};
use super::{Backup, RETRY_DELAY};
use crate::directory::{PartitionFiles, random_uuid};
use crate::quorum_recovery;
use crate::wal_dir::read_meta;

/// How often the log is read if a part of it is unreadable, which may be a write or a removal in progress.
const READS_MAX: usize = 5;

/// Whether a controller of a quorum was the last to write the metadata log. It removes the file of leader epochs that all others write.
pub(super) fn has_log_of_quorum(log_dir: &Path) -> bool {
    let dir = log_dir.join(METADATA_DIR);
    dir.join(STATE_FILE).exists() && !dir.join(epochs::FILE_NAME).exists()
}

/// Loads the metadata. Also returns a line for each part of the log that it had to skip.
fn load(dir: &Path) -> io::Result<(LoadedMetadata, String)> {
    let read = || {
        let mut skipped = Vec::new();
        let files = PartitionFiles::read(dir, METADATA_TOPIC.to_owned(), 0)?;
        let loaded = quorum_recovery::load(&files, &mut skipped)?;
        io::Result::Ok((loaded, String::from_utf8_lossy(&skipped).into_owned()))
    };
    for _ in 1..READS_MAX {
        match read() {
            Ok((loaded, skipped)) if skipped.is_empty() && !loaded.in_transaction => {
                return Ok((loaded, skipped));
            }
            _ => output::sleep(RETRY_DELAY),
        }
    }
    read()
}

impl Backup<'_> {
    /// Writes the metadata at the end of the controller's log as a snapshot.
    pub(super) fn snapshot_metadata(&mut self, dir: &FileName) -> io::Result<()> {
        let path = self.source.path(dir);
        let (loaded, skipped) = load(&path)?;
        if loaded.needs_bootstrap() {
            let text = format!(
                "{} has no readable metadata: repeat the backup when this controller has joined its quorum",
                path.display()
            );
            return Err(io::Error::new(ErrorKind::InvalidData, text));
        }
        let problem = |line| format!("the metadata may be outdated: {line}");
        self.problems.extend(skipped.lines().map(problem));
        let (image, quorum) = (&loaded.image, loaded.quorum_records());
        let bytes = snapshot::write(image, &quorum, image.provenance.timestamp_ms);
        let bytes = bytes.map_err(io::Error::other)?;
        let mut file = self.output.create(&dir.join(&SnapshotId::from_image(image).file_name()))?;
        file.write(&bytes);
        file.finish(None).map(drop)
    }
}

/// Gives the first restored directory an id if it has none. Two restores of a backup get different ones.
pub(super) fn assign_directory_id(output: &mut Output<'_>, first: &Path) -> io::Result<()> {
    let meta = read_meta(first)?;
    if meta.directory_id.is_some() || meta.version == 0 {
        return Ok(());
    }
    let text = MetaProperties { directory_id: Some(random_uuid()), ..meta }.to_text();
    let replace =
        |file: &File| file.set_len(0).and_then(|()| file.write_all_at(text.as_bytes(), 0));
    output.edit(&FileName { log_dir: 0, path: META_PROPERTIES.to_owned() }, replace)
}
