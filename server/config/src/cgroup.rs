//! Reads the memory limit of this process from its cgroups, in version 1 or 2, and what they charge for sockets.

use std::path::{Path, PathBuf};

use millrace_formats::proc_file::named_field;

/// The lowest limit of the process's cgroup and of those above it, in bytes. `read` returns the content of a file.
pub(super) fn memory_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    // Without a limit, version 2 has the word "max", and version 1 a number near 2^63.
    all_limit_files(&read)?.iter().filter_map(|file| read(file)?.trim_ascii().parse().ok()).min()
}

/// The buffers of all sockets in the process's cgroup, in bytes. Only version 2 counts them.
pub(super) fn socket_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let statistics = all_limit_files(&read)?.first()?.with_file_name("memory.stat");
    named_field(&read(&statistics)?, "sock ")
}

fn all_limit_files(read: &impl Fn(&Path) -> Option<String>) -> Option<Vec<PathBuf>> {
    let memberships = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    Some(mounts.lines().filter_map(|mount| limit_files(mount, &memberships)).flatten().collect())
}

/// The files in one mounted hierarchy that can limit this process. `mount` is a line of `mountinfo`.
fn limit_files(mount: &str, memberships: &str) -> Option<Vec<PathBuf>> {
    let (place, file_system) = mount.split_once(" - ")?;
    let mut place = place.split(' ').skip(3).map(unescape);
    let (root, mount_point) = (place.next()?, PathBuf::from(place.next()?));
    let (controller, name) = match file_system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => ("", "memory.max"),
        ["cgroup", _, options] if has(options, "memory") => ("memory", "memory.limit_in_bytes"),
        _ => return None,
    };
    let own = memberships.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        has(controllers, controller).then_some(Path::new(path))
    })?;
    // A container without a cgroup namespace sees its whole path, but only its own part of the hierarchy is mounted.
    let below = own.strip_prefix(root).ok().filter(|below| !below.starts_with(".."))?;
    Some(below.ancestors().map(|group| mount_point.join(group).join(name)).collect())
}

fn has(list: &str, item: &str) -> bool {
    list.split(',').any(|each| each == item)
}

/// Undoes the escapes of `mountinfo`. The names of systemd's units often contain backslashes.
fn unescape(path: &str) -> String {
    path.replace("\\040", " ").replace("\\134", "\\")
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "40 36 0:36 / /cg/memory rw shared:9 - cgroup cgroup rw,memory\n\
                      41 36 0:37 / /cg/cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
                      46 36 0:42 / /cg/unified rw - cgroup2 cgroup2 rw\n";
    const V2: &str =
        "20 1 8:1 / / rw - ext4 /dev/sda rw\n30 20 0:26 / /cg rw - cgroup2 cgroup2 rw\n";

    fn reader<'a>(
        memberships: &'a str,
        mounts: &'a str,
        files: &'a [(&str, &str)],
    ) -> impl Fn(&Path) -> Option<String> + 'a {
        let proc = [("/proc/self/cgroup", memberships), ("/proc/self/mountinfo", mounts)];
        move |path| {
            let file = proc.iter().chain(files).find(|(name, _)| Path::new(name) == path)?;
            Some(file.1.to_owned())
        }
    }

    fn limit(memberships: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        memory_limit(reader(memberships, mounts, files))
    }

    #[test]
    fn sockets_are_those_of_the_own_group() {
        let files = [
            ("/cg/pod/memory.stat", "anon 1\nsock 9000\n"),
            ("/cg/pod/app/memory.stat", "anon 1\nsock 4096\nsock_throttled 2\n"),
        ];
        assert_eq!(socket_bytes(reader("0::/pod/app\n", V2, &files)), Some(4096));
    }

    #[test]
    fn the_lowest_limit_of_nested_groups_applies() {
        let files = [
            ("/cg/pod/memory.max", "300\n"),
            ("/cg/pod/app/memory.max", "max\n"),
            ("/cg/pod/small/memory.max", "200\n"),
            ("/cg/other/memory.max", "1\n"),
        ];
        assert_eq!(limit("0::/pod/app\n", V2, &files), Some(300));
        assert_eq!(limit("0::/pod/small\n", V2, &files), Some(200));
        assert_eq!(limit("0::/free\n", V2, &files), None);
        let files = [
            ("/cg/memory/a/memory.limit_in_bytes", "500\n"),
            ("/cg/memory/a/b:c/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/cg/memory/x/memory.limit_in_bytes", "1\n"),
        ];
        assert_eq!(limit("5:cpu,cpuacct:/x\n4:memory:/a/b:c\n0::/x\n", V1, &files), Some(500));
    }

    #[test]
    fn a_container_finds_its_limit_at_the_mount_point() {
        let files = [("/cg/memory.max", "256\n"), ("/cg/memory.limit_in_bytes", "128\n")];
        assert_eq!(limit("0::/\n", V2, &files), Some(256));
        let mount = "40 36 0:36 /a\\134x2db /cg ro - cgroup cgroup rw,memory\n";
        assert_eq!(limit("4:memory:/a\\x2db\n", mount, &files), Some(128));
        // These processes are outside of the mounted group.
        assert_eq!(limit("4:memory:/other\n", mount, &files), None);
        assert_eq!(limit("0::/../other\n", V2, &files), None);
        assert_eq!(memory_limit(|_| None), None);
    }
}
