//! The file system and the disk that a directory is on.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// From `linux/magic.h`.
const RAMFS_MAGIC: rustix::fs::FsWord = 0x8584_58f6;

struct Mount {
    mount_point: PathBuf,
    kind: String,
    /// What is mounted, such as `/dev/sda1`.
    source: PathBuf,
}

/// The mount that `directory` is on. If it does not exist, that of its closest existing ancestor.
fn mount_of(directory: &Path) -> Option<Mount> {
    let absolute = std::path::absolute(directory).ok()?;
    let existing = absolute.ancestors().find_map(|path| fs::canonicalize(path).ok())?;
    let mounts = fs::read_to_string("/proc/self/mounts").ok()?;
    mounts
        .lines()
        .filter_map(|line| {
            let mut fields = line.split(' ');
            let (source, mount_point) = (fields.next()?.into(), fields.next()?.into());
            Some(Mount { source, mount_point, kind: fields.next()?.to_owned() })
        })
        .filter(|mount| existing.starts_with(&mount.mount_point))
        .max_by_key(|mount| mount.mount_point.as_os_str().len())
}

/// If `directory` does not exist, the file system of its closest existing ancestor.
pub fn filesystem_type(directory: &Path) -> Option<String> {
    mount_of(directory).map(|mount| mount.kind)
}

/// If `directory` does not exist, the answer is for its closest existing ancestor.
pub fn is_in_memory(directory: &Path) -> bool {
    let absolute = std::path::absolute(directory).unwrap_or_default();
    absolute.ancestors().find_map(is_memory_file_system).unwrap_or(false)
}

/// Whether `directory`, as process `pid` sees it, is in memory. `None` if this user may not look.
pub fn is_in_memory_for(pid: u32, directory: &Path) -> Option<bool> {
    let path = match directory.strip_prefix("/") {
        Ok(below_root) => Path::new(&format!("/proc/{pid}/root")).join(below_root),
        Err(_) => Path::new(&format!("/proc/{pid}/cwd")).join(directory),
    };
    is_memory_file_system(&path)
}

fn is_memory_file_system(path: &Path) -> Option<bool> {
    let kind = rustix::fs::statfs(path).ok()?.f_type;
    Some(kind == libc::TMPFS_MAGIC || kind == RAMFS_MAGIC)
}

/// The device number `major:minor` of the whole disk that `directory` is on, not of its partition.
pub fn disk_number(directory: &Path) -> Option<String> {
    let mount = mount_of(directory)?;
    // File systems that can use several disks, such as btrfs, have a device number of their own.
    let numbers = [fs::metadata(&mount.mount_point).ok()?.dev(), device_number(&mount.source)];
    numbers.into_iter().find_map(|number| {
        let (major, minor) = (libc::major(number), libc::minor(number));
        let device = fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()?;
        let is_partition = device.join("partition").exists();
        let disk = if is_partition { device.parent()? } else { &device };
        Some(fs::read_to_string(disk.join("dev")).ok()?.trim().to_owned())
    })
}

/// 0 if `path` is not a device.
fn device_number(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |metadata| metadata.rdev())
}
