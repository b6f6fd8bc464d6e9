//! Limits what a broker may write to its disk, as cloud volumes do.
//!
//! The broker is moved to a control group of its own, with a limit for the disk that holds its data.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::filesystem;
use super::start_error::{StartError, io_error};
use crate::units::{format, parse};

/// Followed by the process id of this program.
const GROUP_PREFIX: &str = "millrace-bench-";
const MOUNTS: &str = "/proc/self/mountinfo";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskLimit {
    pub bytes_per_s: u64,
    pub operations_per_s: u64,
}

impl FromStr for DiskLimit {
    type Err = String;

    /// For example `125MB,3000`.
    fn from_str(text: &str) -> Result<Self, String> {
        let (bytes, operations) = text
            .split_once(',')
            .ok_or("expected BYTES,OPERATIONS per second, such as 125MB,3000")?;
        let bytes = bytes.trim().strip_suffix("/s").unwrap_or(bytes);
        let limit = Self {
            bytes_per_s: parse::bytes(bytes)?,
            operations_per_s: parse::count(operations.trim())?,
        };
        if limit.bytes_per_s == 0 || limit.operations_per_s == 0 {
            return Err("both limits must be positive".into());
        }
        Ok(limit)
    }
}

impl std::fmt::Display for DiskLimit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let rate = format::byte_rate(self.bytes_per_s as f64);
        write!(f, "{rate} and {} operations/s", self.operations_per_s)
    }
}

/// What controls the I/O of processes on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Controller {
    /// `blkio` of cgroup v1. Does not limit how the kernel writes back the page cache.
    Blkio(PathBuf),
    /// `io` of cgroup v2.
    Io(PathBuf),
}

impl Controller {
    /// `mounts` is the content of `/proc/self/mountinfo`.
    fn find(mounts: &str) -> Option<Self> {
        let mut groups = mounts.lines().filter_map(|line| {
            let (mount, file_system) = line.split_once(" - ")?;
            let mut fields = file_system.split(' ');
            let (kind, options) = (fields.next()?, fields.nth(1)?);
            Some((kind, options, PathBuf::from(mount.split(' ').nth(4)?)))
        });
        groups.find_map(|(kind, options, root)| match kind {
            "cgroup" if options.split(',').any(|name| name == "blkio") => Some(Self::Blkio(root)),
            "cgroup2" => {
                let controllers = fs::read_to_string(root.join("cgroup.controllers")).ok()?;
                controllers.split_whitespace().any(|name| name == "io").then_some(Self::Io(root))
            }
            _ => None,
        })
    }

    fn root(&self) -> &Path {
        match self {
            Self::Blkio(root) | Self::Io(root) => root,
        }
    }

    /// Sets the limit of a group for the device `major:minor`.
    fn set_limit(&self, group: &Path, device: &str, limit: DiskLimit) -> io::Result<()> {
        let DiskLimit { bytes_per_s, operations_per_s } = limit;
        match self {
            Self::Blkio(_) => {
                let set = |name, value| fs::write(group.join(name), format!("{device} {value}"));
                set("blkio.throttle.write_bps_device", bytes_per_s)?;
                set("blkio.throttle.write_iops_device", operations_per_s)
            }
            Self::Io(_) => fs::write(
                group.join("io.max"),
                format!("{device} wbps={bytes_per_s} wiops={operations_per_s}"),
            ),
        }
    }
}

/// A control group whose processes write at a limited rate. Dropping it lifts the limit.
pub struct LimitedGroup {
    pub limit: DiskLimit,
    controller: Controller,
    path: PathBuf,
    /// `major:minor` of the disk with the data.
    device: String,
}

impl LimitedGroup {
    /// Limits writes to the disk that holds `directory`.
    pub fn create(limit: DiskLimit, directory: &Path) -> Result<Self, StartError> {
        let mounts =
            fs::read_to_string(MOUNTS).map_err(io_error(format!("cannot read {MOUNTS}")))?;
        let controller = Controller::find(&mounts).ok_or_else(|| {
            StartError::MissingDependency(
                "--disk-limit needs the blkio controller of cgroup v1 or the io controller of cgroup v2".into(),
            )
        })?;
        let device = filesystem::disk_number(directory).ok_or_else(|| {
            StartError::Usage(format!(
                "--disk-limit: {} is not on a disk (choose another --data-dir)",
                directory.display()
            ))
        })?;
        remove_abandoned_groups(controller.root());
        if let Controller::Io(root) = &controller {
            // The memory controller attributes the page cache to the group. Without it, the limit still holds for
            // direct and flushed writes.
            fs::write(root.join("cgroup.subtree_control"), "+memory").ok();
            fs::write(root.join("cgroup.subtree_control"), "+io").map_err(group_error(root))?;
        }
        let name = (0..)
            .map(|index| format!("{GROUP_PREFIX}{}-{index}", std::process::id()))
            .find(|name| !controller.root().join(name).exists())
            .unwrap_or_default();
        let path = controller.root().join(name);
        fs::create_dir(&path).map_err(group_error(&path))?;
        let group = Self { limit, controller, path, device };
        let set = group.controller.set_limit(&group.path, &group.device, limit);
        set.map_err(group_error(&group.path))?;
        Ok(group)
    }

    /// Gives the disk that holds `directory` the same limit of its own.
    pub fn limit_wal_volume(&self, directory: &Path) -> Result<(), StartError> {
        let device = filesystem::disk_number(directory).filter(|device| *device != self.device);
        let device = device.ok_or_else(|| {
            StartError::Usage(
                "--disk-limit: --wal-volume must be on another disk than --data-dir".into(),
            )
        })?;
        self.controller.set_limit(&self.path, &device, self.limit).map_err(group_error(&self.path))
    }

    /// Limits a process with all its threads, and the processes that it starts from now on.
    pub fn add(&self, pid: u32) -> Result<(), StartError> {
        let procs = self.path.join("cgroup.procs");
        fs::write(&procs, pid.to_string()).map_err(group_error(&procs))
    }

    /// Whether the limit includes records that were acknowledged from the page cache and are written later.
    pub fn includes_page_cache(&self) -> bool {
        matches!(self.controller, Controller::Io(_))
            && fs::read_to_string(self.path.join("cgroup.controllers"))
                .is_ok_and(|names| names.split_whitespace().any(|name| name == "memory"))
    }
}

impl Drop for LimitedGroup {
    fn drop(&mut self) {
        // A group can only be removed without processes.
        let processes = fs::read_to_string(self.path.join("cgroup.procs")).unwrap_or_default();
        for pid in processes.lines() {
            fs::write(self.controller.root().join("cgroup.procs"), pid).ok();
        }
        fs::remove_dir(&self.path).ok();
    }
}

fn group_error(path: &Path) -> impl FnOnce(io::Error) -> StartError {
    io_error(format!("--disk-limit needs root: cannot change {}", path.display()))
}

/// Removes the groups of processes of this program that were killed. Does nothing to groups with processes.
fn remove_abandoned_groups(root: &Path) {
    for entry in fs::read_dir(root).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let owner =
            name.to_str().and_then(|name| name.strip_prefix(GROUP_PREFIX)?.split('-').next());
        if owner.is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
            fs::remove_dir(entry.path()).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_parsed() {
        let limit = DiskLimit { bytes_per_s: 125_000_000, operations_per_s: 3000 };
        for text in ["125MB,3000", "125MB/s, 3k"] {
            assert_eq!(text.parse(), Ok(limit), "{text}");
        }
        assert_eq!(limit.to_string(), "125.0 MB/s and 3000 operations/s");
        for text in ["125MB", "0,3000", "125MB,0", "fast,3000", "125MB,3000,1"] {
            assert!(text.parse::<DiskLimit>().is_err(), "{text}");
        }
    }

    #[test]
    fn controllers_are_found_in_mounts() {
        let v1 = "30 27 0:27 / /dev/pts rw,relatime - devpts devpts rw,mode=600\n\
                  38 32 0:34 / /cg/memory rw,relatime shared:1 - cgroup cgroup rw,memory\n\
                  39 32 0:36 / /cg/blkio rw,relatime - cgroup cgroup rw,blkio\n";
        assert_eq!(Controller::find(v1), Some(Controller::Blkio("/cg/blkio".into())));
        let directory = std::env::temp_dir().join(format!("bench-cgroup-{}", std::process::id()));
        fs::create_dir_all(&directory).expect("a new directory");
        let v2 = format!("42 32 0:38 / {} rw - cgroup2 cgroup2 rw\n", directory.display());
        for (controllers, expected) in
            [("cpu io memory\n", Some(Controller::Io(directory.clone()))), ("hugetlb\n", None)]
        {
            fs::write(directory.join("cgroup.controllers"), controllers).expect("a new file");
            assert_eq!(Controller::find(&v2), expected);
        }
        let limit = DiskLimit { bytes_per_s: 1000, operations_per_s: 10 };
        for (controller, file, expected) in [
            (Controller::Io(directory.clone()), "io.max", "8:0 wbps=1000 wiops=10"),
            (Controller::Blkio(directory.clone()), "blkio.throttle.write_iops_device", "8:0 10"),
        ] {
            controller.set_limit(&directory, "8:0", limit).expect("a writable directory");
            let text = fs::read_to_string(directory.join(file)).expect("the file exists");
            assert_eq!(text, expected);
        }
        fs::remove_dir_all(&directory).expect("the directory exists");
    }
}
