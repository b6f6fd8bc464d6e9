//! Limits what a broker may write to its disk, as cloud volumes do.
//!
//! The broker is moved to a control group of its own, with a limit for the disk that holds its data.

use std::fs;
use std::io;
use std::path::Path;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::control_group::{ControlGroup, Controller, Hierarchy, has_controller};
use super::filesystem;
use super::start_error::StartError;
use crate::units::{format, parse};

/// `blkio` does not limit how the kernel writes back the page cache.
const CONTROLLER: Controller = Controller { flag: "--disk-limit", v1_name: "blkio", v2_name: "io" };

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

impl DiskLimit {
    /// Sets the limit of a group for the device `major:minor`.
    fn set(self, hierarchy: &Hierarchy, group: &Path, device: &str) -> io::Result<()> {
        let Self { bytes_per_s, operations_per_s } = self;
        match hierarchy {
            Hierarchy::V1(_) => {
                let set = |name, value| fs::write(group.join(name), format!("{device} {value}"));
                set("blkio.throttle.write_bps_device", bytes_per_s)?;
                set("blkio.throttle.write_iops_device", operations_per_s)
            }
            Hierarchy::V2(_) => fs::write(
                group.join("io.max"),
                format!("{device} wbps={bytes_per_s} wiops={operations_per_s}"),
            ),
        }
    }
}

/// A control group whose processes write at a limited rate. Dropping it lifts the limit.
pub struct LimitedGroup {
    pub limit: DiskLimit,
    group: ControlGroup,
    /// `major:minor` of the disk with the data.
    device: String,
}

impl LimitedGroup {
    /// Limits writes to the disk that holds `directory`.
    pub fn create(limit: DiskLimit, directory: &Path) -> Result<Self, StartError> {
        let device = filesystem::disk_number(directory).ok_or_else(|| {
            StartError::Usage(format!(
                "--disk-limit: {} is not on a disk (choose another --data-dir)",
                directory.display()
            ))
        })?;
        let group = ControlGroup::create(CONTROLLER)?;
        let set = limit.set(&group.hierarchy, &group.path, &device);
        set.map_err(CONTROLLER.error(&group.path))?;
        Ok(Self { limit, group, device })
    }

    /// Gives the disk that holds `directory` the same limit of its own.
    pub fn limit_wal_volume(&self, directory: &Path) -> Result<(), StartError> {
        let device = filesystem::disk_number(directory).filter(|device| *device != self.device);
        let device = device.ok_or_else(|| {
            StartError::Usage(
                "--disk-limit: --wal-volume must be on another disk than --data-dir".into(),
            )
        })?;
        let ControlGroup { hierarchy, path } = &self.group;
        self.limit.set(hierarchy, path, &device).map_err(CONTROLLER.error(path))
    }

    /// Limits a process with all its threads, and the processes that it starts from now on.
    pub fn add(&self, pid: u32) -> Result<(), StartError> {
        let processes = self.group.processes_file();
        fs::write(&processes, pid.to_string()).map_err(CONTROLLER.error(&processes))
    }

    /// Whether the limit includes records that were acknowledged from the page cache and are written later.
    pub fn includes_page_cache(&self) -> bool {
        has_controller(&self.group.path, "memory")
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
        assert_eq!(CONTROLLER.find(v1), Some(Hierarchy::V1("/cg/blkio".into())));
        let directory = std::env::temp_dir().join(format!("bench-cgroup-{}", std::process::id()));
        fs::create_dir_all(&directory).expect("a new directory");
        let v2 = format!("42 32 0:38 / {} rw - cgroup2 cgroup2 rw\n", directory.display());
        for (controllers, expected) in
            [("cpu io memory\n", Some(Hierarchy::V2(directory.clone()))), ("hugetlb\n", None)]
        {
            fs::write(directory.join("cgroup.controllers"), controllers).expect("a new file");
            assert_eq!(CONTROLLER.find(&v2), expected);
        }
        let limit = DiskLimit { bytes_per_s: 1000, operations_per_s: 10 };
        for (hierarchy, file, expected) in [
            (Hierarchy::V2(directory.clone()), "io.max", "8:0 wbps=1000 wiops=10"),
            (Hierarchy::V1(directory.clone()), "blkio.throttle.write_iops_device", "8:0 10"),
        ] {
            limit.set(&hierarchy, &directory, "8:0").expect("a writable directory");
            let text = fs::read_to_string(directory.join(file)).expect("the file exists");
            assert_eq!(text, expected);
        }
        fs::remove_dir_all(&directory).expect("the directory exists");
    }
}
