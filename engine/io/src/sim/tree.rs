//! Copies of directories of the simulated disk, as an operator makes and restores them.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use millrace_formats::types::TimestampMs;

use super::disk::{Disk, Edit};
use super::namespace::Node;
use super::sparse_file::SparseFile;

/// A directory and everything below it, by absolute path. Directories have no content.
pub type TreeCopy = BTreeMap<PathBuf, Option<FileCopy>>;

/// A file at one moment. It shares its blocks with the disk, so it costs little.
#[derive(Debug, Clone)]
pub struct FileCopy {
    /// The same in all copies of one file, also after it has changed.
    pub inode: u64,
    content: SparseFile,
}

impl FileCopy {
    /// A file that is not from a simulated disk.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        let mut content = SparseFile::default();
        content.write(0, bytes);
        Self { inode: 0, content }
    }

    /// The length of the file in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.content.len()
    }

    /// A hash of the content.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        self.content.fingerprint()
    }

    /// The start of the file. Only zeros follow.
    #[must_use]
    pub fn written_bytes(&self) -> Vec<u8> {
        self.content.read(0, usize::try_from(self.content.written_end()).unwrap_or(usize::MAX))
    }
}

pub(super) fn copy(disk: &Disk, dir: &Path) -> TreeCopy {
    let (mut tree, mut dirs) = (TreeCopy::new(), vec![dir.to_owned()]);
    while let Some(dir) = dirs.pop() {
        let Ok(entries) = disk.list(&dir) else { continue };
        tree.insert(dir, None);
        for (path, node) in entries {
            match node {
                Node::Dir => dirs.push(path),
                Node::File(inode) => {
                    tree.insert(path, Some(FileCopy { inode, content: disk.content(inode) }));
                }
            }
        }
    }
    tree
}

pub(super) fn replace(
    disk: &mut Disk,
    dir: &Path,
    tree: &TreeCopy,
    now_ms: TimestampMs,
) -> io::Result<()> {
    if disk.lookup(dir).is_some() {
        disk.remove_tree(dir)?;
    }
    for (path, file) in tree.iter().filter(|(path, _)| path.starts_with(dir)) {
        let dirs: Vec<_> = path.ancestors().skip(usize::from(file.is_some())).collect();
        for dir in dirs.into_iter().rev() {
            if disk.lookup(dir).is_none() {
                disk.create_dir(dir)?;
            }
        }
        let Some(file) = file else { continue };
        let inode = disk.open(path, true)?;
        for edit in [Edit::Write(0, file.written_bytes().into()), Edit::Truncate(file.size())] {
            let id = disk.begin_edit(inode, edit)?;
            disk.complete_edit(inode, id)?;
        }
        disk.set_modified(inode, now_ms)?;
        disk.close(inode);
    }
    disk.sync_tree(Path::new("/"), disk.last_change_id())
}
