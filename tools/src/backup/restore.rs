//! Verifies a backup, and copies it into new log directories.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use super::manifest::{Checksum, FileName, Manifest, log_dir_path};
use super::output::Output;
use super::source::open_if_present;
use super::target::{Targets, restrict_like};
use super::{Options, Summary};
use crate::chunks::read_chunks;
use crate::quantity::quantity;

/// Verifies every file of a backup.
///
/// # Errors
/// If the backup is incomplete or corrupt.
pub fn check(backup: &Path) -> io::Result<Summary> {
    let manifest = Manifest::read(backup)?;
    verify_files(backup, &manifest, |name, file| {
        let mut checksum = Checksum::default();
        read_chunks(file, name.path.as_ref(), 0..file.metadata()?.len(), |chunk| {
            checksum.append(chunk);
            true
        })?;
        Ok(checksum)
    })?;
    Ok(manifest.summary())
}

/// Copies a backup into new or empty log directories, and verifies it meanwhile. No broker starts on them until that is complete.
///
/// # Errors
/// If the backup is incomplete or corrupt, a directory is not empty, or a file cannot be written. Then the directories are left as empty
/// as they were.
pub fn restore(
    backup: &Path,
    log_dirs: &[PathBuf],
    options: Options,
    out: &mut dyn Write,
) -> io::Result<Summary> {
    let manifest = Manifest::read(backup)?;
    if log_dirs.len() != manifest.log_dirs {
        let count = quantity(manifest.log_dirs, "log directory");
        let text = format!("the backup has {count}: name as many, in the order of log.dirs");
        return Err(io::Error::new(ErrorKind::InvalidInput, text));
    }
    let new: Vec<_> = log_dirs.iter().enumerate().filter(|(_, dir)| !dir.exists()).collect();
    let targets = Targets::claim(log_dirs, &[backup.to_owned()])?;
    let mut output = Output::new(log_dirs.to_vec(), options, out);
    let copy = || {
        for (index, dir) in new {
            restrict_like(dir, &log_dir_path(backup, index))?;
        }
        verify_files(backup, &manifest, |name, file| output.copy(name, file))?;
        output.finish()
    };
    copy().map_err(|error| targets.discard(&error))?;
    targets.release()?;
    Ok(manifest.summary())
}

/// Passes each file to `read`, and compares the checksum that it returns with the manifest.
fn verify_files(
    backup: &Path,
    manifest: &Manifest,
    mut read: impl FnMut(&FileName, &File) -> io::Result<Checksum>,
) -> io::Result<()> {
    for (name, expected) in &manifest.files {
        let path = log_dir_path(backup, name.log_dir).join(&name.path);
        let found = open_if_present(&path)?.map(|file| read(name, &file)).transpose()?;
        let reason = match found {
            Some(found) if found == *expected => continue,
            Some(found) if found.bytes == expected.bytes => "has another checksum".to_owned(),
            Some(found) => format!("has {} bytes instead of {}", found.bytes, expected.bytes),
            None => "is missing".to_owned(),
        };
        let text = format!("the backup is corrupt: {} {reason}", path.display());
        return Err(io::Error::new(ErrorKind::InvalidData, text));
    }
    Ok(())
}
