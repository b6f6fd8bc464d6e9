//! Control groups of Linux, in version 1 or 2, which limit the brokers that this program starts.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::start_error::{StartError, io_error};

/// Followed by the process id of this program.
const GROUP_PREFIX: &str = "millrace-bench-";
const MOUNTS: &str = "/proc/self/mountinfo";

/// Where a controller is mounted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hierarchy {
    V1(PathBuf),
    V2(PathBuf),
}

/// What limits a resource.
#[derive(Clone, Copy, Debug)]
pub struct Controller {
    /// The flag that needs it.
    pub flag: &'static str,
    pub v1_name: &'static str,
    pub v2_name: &'static str,
}

impl Controller {
    /// `mounts` is the content of `/proc/self/mountinfo`.
    pub fn find(self, mounts: &str) -> Option<Hierarchy> {
        let mut groups = mounts.lines().filter_map(|line| {
            let (mount, file_system) = line.split_once(" - ")?;
            let mut fields = file_system.split(' ');
            let (kind, options) = (fields.next()?, fields.nth(1)?);
            Some((kind, options, PathBuf::from(mount.split(' ').nth(4)?)))
        });
        groups.find_map(|(kind, options, root)| match kind {
            "cgroup" if options.split(',').any(|name| name == self.v1_name) => {
                Some(Hierarchy::V1(root))
            }
            "cgroup2" if has_controller(&root, self.v2_name) => Some(Hierarchy::V2(root)),
            _ => None,
        })
    }

    pub fn error(self, path: &Path) -> impl FnOnce(io::Error) -> StartError {
        io_error(format!("{} needs root: cannot change {}", self.flag, path.display()))
    }
}

impl Hierarchy {
    fn root(&self) -> &Path {
        match self {
            Self::V1(root) | Self::V2(root) => root,
        }
    }
}

/// Dropping it removes the group, which lifts its limits.
pub struct ControlGroup {
    pub hierarchy: Hierarchy,
    pub path: PathBuf,
}

impl ControlGroup {
    /// A new group without processes or limits.
    pub fn create(controller: Controller) -> Result<Self, StartError> {
        let Controller { flag, v1_name, v2_name } = controller;
        let mounts =
            fs::read_to_string(MOUNTS).map_err(io_error(format!("cannot read {MOUNTS}")))?;
        let hierarchy = controller.find(&mounts).ok_or_else(|| {
            StartError::MissingDependency(format!(
                "{flag} needs the {v1_name} controller of cgroup v1 or the {v2_name} controller of cgroup v2"
            ))
        })?;
        remove_abandoned_groups(hierarchy.root());
        if let Hierarchy::V2(root) = &hierarchy {
            // The memory controller attributes the page cache to the group. Without it, a limit of the disk still holds for
            // direct and flushed writes.
            let enabled = root.join("cgroup.subtree_control");
            fs::write(&enabled, "+memory").ok();
            fs::write(&enabled, format!("+{v2_name}")).map_err(controller.error(root))?;
        }
        let name = (0..)
            .map(|index| format!("{GROUP_PREFIX}{}-{index}", std::process::id()))
            .find(|name| !hierarchy.root().join(name).exists())
            .unwrap_or_default();
        let path = hierarchy.root().join(name);
        fs::create_dir(&path).map_err(controller.error(&path))?;
        Ok(Self { hierarchy, path })
    }

    /// The file that lists the processes of the group. Writing a process id to it adds that process.
    pub fn processes_file(&self) -> PathBuf {
        self.path.join("cgroup.procs")
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        // A group can only be removed without processes.
        let processes = fs::read_to_string(self.processes_file()).unwrap_or_default();
        for pid in processes.lines() {
            fs::write(self.hierarchy.root().join("cgroup.procs"), pid).ok();
        }
        fs::remove_dir(&self.path).ok();
    }
}

/// Whether a group of cgroup v2 has a controller.
pub fn has_controller(group: &Path, name: &str) -> bool {
    fs::read_to_string(group.join("cgroup.controllers"))
        .is_ok_and(|names| names.split_whitespace().any(|each| each == name))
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
