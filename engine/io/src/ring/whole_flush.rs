//! Flushes of a whole file system with `syncfs(2)`, where that is as reliable as a flush of each file.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::LazyLock;

use rustix::fs::{fstatfs, syncfs};

use super::sys::kernel_version;

/// Linux reports the errors of writing files back since 5.8, and those of the file system's own flush since 5.17.
const KERNEL_MIN: (u32, u32) = (5, 17);

/// The device number of a file, if its file system can be flushed as a whole. Others, such as those in user space, may ignore the call.
pub(super) fn flushable_device(file: &File) -> io::Result<Option<u64>> {
    static IS_RELIABLE: LazyLock<bool> = LazyLock::new(|| {
        let version = kernel_version(&rustix::system::uname().release().to_string_lossy());
        version.is_some_and(|version| version >= KERNEL_MIN)
    });
    let is_flushable = *IS_RELIABLE
        && [libc::EXT4_SUPER_MAGIC, libc::XFS_SUPER_MAGIC].contains(&fstatfs(file)?.f_type);
    Ok(is_flushable.then_some(file.metadata()?.dev()))
}

/// Flushes the file system of a regular file. This blocks.
pub(super) fn flush(file: &File) -> io::Result<()> {
    syncfs(file)?;
    // ext4 without a journal writes inodes after it has flushed the disk's cache, and xfs flushes that cache only together with its log.
    // Both flush it for any file.
    file.sync_data()
}
