//! Checks whether this host can run shards, and explains what to change if it cannot.

use std::io;
use std::sync::Arc;

use millrace_formats::types::ShardId;

use super::ring::locked_memory::{IS_LIMITED, create_patiently};
use super::ring::sys::kernel_version;
use super::ring::{Backend, Ring, RingOptions, RingWaker, sys};
use super::shortage::Shortage;

/// The first kernel whose io_uring has `IORING_SETUP_DEFER_TASKRUN`.
const KERNEL_MIN: (u32, u32) = (6, 1);
/// Memory that glommio's rings lock (its `MIN_MEMLOCK_LIMIT`).
const MEMLOCK_BYTES_MIN: u64 = 512 * 1024;

/// Why this host cannot run shards, or why a shard could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The kernel is older than 6.1.
    #[error("kernel {found} is too old: io_uring needs Linux 6.1 or newer; update the kernel")]
    KernelTooOld {
        /// The content of `/proc/sys/kernel/osrelease`.
        found: String,
    },
    /// io_uring is disabled by a kernel setting.
    #[error(
        "io_uring is disabled on this host (kernel.io_uring_disabled is {value}); \
         enable it with: sysctl kernel.io_uring_disabled=0"
    )]
    IoUringDisabled {
        /// 1 (disabled for unprivileged processes) or 2 (for all).
        value: String,
    },
    /// io_uring is enabled, but this process may not use it.
    #[error(
        "io_uring is not permitted for this process, probably by a container's seccomp profile; \
         permit it (docker run --security-opt seccomp=unconfined, or a profile with io_uring_setup)"
    )]
    IoUringForbidden,
    /// An epoll instance or its file threads cannot be created.
    #[error(
        "epoll cannot be used: {0}; raise the limits of the process, or permit epoll_create1 and threads in its seccomp profile"
    )]
    EpollUnavailable(io::Error),
    /// The limit of locked memory is too low.
    #[error(
        "the limit of locked memory (RLIMIT_MEMLOCK) is {found} bytes, but {needed} are needed; \
         raise it with: ulimit -l 8192 (systemd: LimitMEMLOCK=8M)"
    )]
    MemlockTooLow {
        /// The limit in bytes.
        found: u64,
        /// The lowest sufficient limit in bytes.
        needed: u64,
    },
    /// The limit of locked memory does not suffice for all shards.
    #[error(
        "the limit of locked memory (RLIMIT_MEMLOCK) is too low for {0} rings and the other processes of this user; \
         raise it with: ulimit -l unlimited (systemd: LimitMEMLOCK=infinity)"
    )]
    TooManyRings(usize),
    /// A shard's thread cannot be pinned to its core.
    #[error(
        "shard {shard} could not start on core {core:?}: {reason}; choose cores of this machine"
    )]
    CorePinning {
        /// The shard.
        shard: ShardId,
        /// The core it should run on.
        core: Option<usize>,
        /// The executor's error.
        reason: String,
    },
    /// The operating system has refused descriptors, memory or threads.
    #[error(
        "shard {shard} could not start, because {shortage}; fewer shards (millrace.shards) need less"
    )]
    Shortage {
        /// The shard.
        shard: ShardId,
        /// What it lacks.
        shortage: Shortage,
    },
    /// Another error of the operating system.
    #[error("shard {shard} could not start: {source}")]
    System {
        /// The shard.
        shard: ShardId,
        /// The system's error.
        source: io::Error,
    },
}

impl StartError {
    pub(super) fn from_system(shard: ShardId, source: io::Error) -> Self {
        match Shortage::of(&source) {
            Some(shortage) => Self::Shortage { shard, shortage },
            None => Self::System { shard, source },
        }
    }

    /// Finds the reason why creating an io_uring for `shard` failed with `source`.
    pub(super) fn from_ring_setup(shard: ShardId, source: io::Error) -> Self {
        if source.kind() != io::ErrorKind::PermissionDenied
            && source.raw_os_error() != Some(libc::ENOSYS)
        {
            return Self::from_system(shard, source);
        }
        let setting = std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled");
        match setting.as_deref().map(str::trim) {
            Ok(value @ ("1" | "2")) => Self::IoUringDisabled { value: value.to_owned() },
            _ => Self::IoUringForbidden,
        }
    }
}

/// Checks the kernel version, the limit of locked memory, and that an io_uring can be created.
///
/// # Errors
/// The first requirement that is not met.
pub fn check_io_uring_support() -> Result<(), StartError> {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let release = release.trim();
    if kernel_version(release).is_some_and(|version| version < KERNEL_MIN) {
        return Err(StartError::KernelTooOld { found: release.to_owned() });
    }
    if let Some(found) = sys::memlock_bytes_max().filter(|&found| found < MEMLOCK_BYTES_MIN) {
        return Err(StartError::MemlockTooLow { found, needed: MEMLOCK_BYTES_MIN });
    }
    probe(Backend::IoUring).map_err(|source| StartError::from_ring_setup(0, source))
}

/// Like [`check_io_uring_support`], for this many rings at once. Only some kernels count them as locked memory.
pub(super) fn check_rings(count: usize) -> Result<(), StartError> {
    check_io_uring_support()?;
    if !*IS_LIMITED {
        return Ok(());
    }
    let options = RingOptions { receive_buffer_bytes: 1, ..RingOptions::default() };
    let create = || Ring::new(options, Arc::new(RingWaker::new()?));
    match (0..count).map(|_| create_patiently(create)).collect::<io::Result<Vec<_>>>() {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::OutOfMemory => {
            Err(StartError::TooManyRings(count))
        }
        Err(error) => Err(StartError::from_ring_setup(0, error)),
    }
}

/// Checks that an epoll instance and file threads can be created.
pub(super) fn check_epoll_support() -> Result<(), StartError> {
    probe(Backend::Epoll).map_err(StartError::EpollUnavailable)
}

fn probe(backend: Backend) -> io::Result<()> {
    let options = RingOptions {
        entries: 8,
        receive_buffers: 1,
        receive_buffer_bytes: 4096,
        shards_per_disk: 1,
    };
    create_patiently(|| Ring::with_backend(backend, options, Arc::new(RingWaker::new()?))).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_versions_are_compared_as_numbers() {
        for (text, version) in [
            ("6.18.44-fc", Some((6, 18))),
            ("5.10.0", Some((5, 10))),
            ("6.1-rc2", Some((6, 1))),
            ("", None),
        ] {
            assert_eq!(kernel_version(text), version, "{text}");
        }
        assert!((5, 19) < KERNEL_MIN);
        assert!((6, 1) >= KERNEL_MIN);
    }

    #[test]
    fn a_ring_that_cannot_be_created_names_the_limit() {
        for (code, limit) in [(libc::ENOMEM, "RLIMIT_MEMLOCK"), (libc::EMFILE, "RLIMIT_NOFILE")] {
            let error = StartError::from_ring_setup(3, io::Error::from_raw_os_error(code));
            assert!(error.to_string().contains(limit), "{error}");
        }
    }

    #[test]
    fn this_host_supports_io_uring() {
        check_io_uring_support().unwrap();
    }
}
