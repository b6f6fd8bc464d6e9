//! A new file system on a loop device, to measure file systems that the machine does not have.
//!
//! The device uses direct I/O, and every block of its image is written in advance. So neither the page cache nor the allocation of
//! blocks in the underlying file system is measured.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::ValueEnum;
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};

use super::start_error::{StartError, io_error};
use crate::sys;

/// The name of a mount point ends with this and the process id of this program.
const MOUNT_POINT_INFIX: &str = "-volume-";
const REWRITE_BYTES: u64 = 16 << 20;
/// Without it, the kernel would zero the inode tables during the measurement.
const EXT4_MOUNT_OPTIONS: &str = "noinit_itable";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FileSystem {
    Ext4,
    Ext4NoJournal,
    Xfs,
}

impl FileSystem {
    pub fn label(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Ext4NoJournal => "ext4 without a journal",
            Self::Xfs => "xfs",
        }
    }

    /// The program that creates it, its flags, and the mount options.
    fn setup(self) -> (&'static str, &'static [&'static str], &'static str) {
        match self {
            Self::Ext4 => ("mkfs.ext4", &["-b4096", "-Ohas_journal"], EXT4_MOUNT_OPTIONS),
            Self::Ext4NoJournal => ("mkfs.ext4", &["-b4096", "-O^has_journal"], EXT4_MOUNT_OPTIONS),
            Self::Xfs => ("mkfs.xfs", &[], "defaults"),
        }
    }
}

/// A mounted file system. Dropping it releases the mount point, the loop device and the space of the image.
pub struct LoopVolume {
    mount_point: PathBuf,
}

impl LoopVolume {
    /// Creates a volume of `bytes` bytes in the directory `parent`. `name` distinguishes it from other volumes of this process.
    pub fn create(
        file_system: FileSystem,
        bytes: u64,
        parent: &Path,
        name: &str,
    ) -> Result<Self, StartError> {
        if !rustix::process::geteuid().is_root() {
            return Err(StartError::MissingDependency("a loop device needs root".into()));
        }
        remove_abandoned_volumes(parent);
        let mount_point = parent.join(format!("{name}{MOUNT_POINT_INFIX}{}", std::process::id()));
        let created = fs::create_dir_all(&mount_point);
        created.map_err(io_error(format!("cannot create {}", mount_point.display())))?;
        let volume = Self { mount_point };
        let path = volume.image();
        let failed = || io_error(format!("cannot write {bytes} bytes to {}", path.display()));
        let image = File::create_new(&path).map_err(failed())?;
        image.set_len(bytes).map_err(failed())?;
        let (mkfs, flags, mount_options) = file_system.setup();
        run(Command::new(mkfs).arg("-q").args(flags).arg(&path))?;
        // After mkfs, which discards blocks instead of writing zeros.
        rewrite(&image, bytes).map_err(failed())?;
        let device =
            run(Command::new("losetup").args(["--find", "--show", "--direct-io=on"]).arg(&path))?;
        let mounted =
            run(Command::new("mount").args(["-o", mount_options, &device]).arg(volume.path()));
        // The kernel keeps a mounted device and its image until the file system is unmounted.
        run(Command::new("losetup").args(["--detach", &device]))?;
        fs::remove_file(&path).map_err(io_error(format!("cannot remove {}", path.display())))?;
        mounted.map(|_| volume)
    }

    /// The root directory of the file system.
    pub fn path(&self) -> &Path {
        &self.mount_point
    }

    fn image(&self) -> PathBuf {
        self.mount_point.with_added_extension("img")
    }
}

impl Drop for LoopVolume {
    fn drop(&mut self) {
        // Lazily, because a process that was killed may still have open files.
        run(Command::new("umount").arg("--lazy").arg(&self.mount_point)).ok();
        fs::remove_file(self.image()).ok();
        fs::remove_dir(&self.mount_point).ok();
    }
}

/// Writes every block of a file without changing its content.
fn rewrite(file: &File, bytes: u64) -> io::Result<()> {
    fallocate(file, FallocateFlags::empty(), 0, bytes)?;
    let mut buffer = Vec::new();
    let mut position = 0;
    while position < bytes {
        if sys::is_interrupted() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let len = REWRITE_BYTES.min(bytes - position);
        buffer.resize(len as usize, 0);
        file.read_exact_at(&mut buffer, position)?;
        file.write_all_at(&buffer, position)?;
        file.sync_data()?;
        fadvise(file, 0, None, Advice::DontNeed)?;
        position += len;
    }
    Ok(())
}

/// Returns what the program has printed.
fn run(command: &mut Command) -> Result<String, StartError> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(io_error(format!("cannot run {program}")))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        let reason = reason.lines().next().unwrap_or_default().to_owned();
        return Err(io_error(format!("{program} failed"))(io::Error::other(reason)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Removes the volumes of processes of this program that were killed.
fn remove_abandoned_volumes(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let owner =
            name.to_str().and_then(|name| name.rsplit_once(MOUNT_POINT_INFIX)?.1.parse().ok());
        if owner.is_some_and(|pid: u32| !Path::new(&format!("/proc/{pid}")).exists()) {
            drop(LoopVolume { mount_point: entry.path() });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    fn new_directory(name: &str) -> PathBuf {
        let directory = std::env::temp_dir().join(format!("bench-{name}-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        directory
    }

    #[test]
    fn rewritten_image_keeps_its_content_and_has_no_holes() {
        let directory = new_directory("image");
        let (path, bytes) = (directory.join("image"), REWRITE_BYTES + 4096);
        let image = File::create_new(&path).unwrap();
        image.set_len(bytes).unwrap();
        image.write_all_at(b"superblock", 1024).unwrap();
        let before = fs::read(&path).unwrap();
        rewrite(&image, bytes).unwrap();
        assert!(fs::read(&path).unwrap() == before);
        assert!(image.metadata().unwrap().blocks() * 512 >= bytes);
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn only_volumes_of_ended_processes_are_removed() {
        let directory = new_directory("volumes");
        let [own, abandoned] = [std::process::id(), u32::MAX]
            .map(|pid| directory.join(format!("a{MOUNT_POINT_INFIX}{pid}")));
        for mount_point in [&own, &abandoned] {
            fs::create_dir(mount_point).unwrap();
            fs::write(mount_point.with_extension("img"), "").unwrap();
        }
        remove_abandoned_volumes(&directory);
        assert!(own.exists() && own.with_extension("img").exists());
        assert!(!abandoned.exists() && !abandoned.with_extension("img").exists());
        fs::remove_dir_all(directory).unwrap();
    }
}
