//! Keeps io_uring within the limit of locked memory (`RLIMIT_MEMLOCK`), which all processes of a user share.

use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use rustix::thread::{CapabilitySet, capabilities};

use super::sys;

const RETRY_PAUSE: Duration = Duration::from_millis(20);
const RETRIES_MAX: usize = 50;

/// Whether the kernel applies a limit to this process.
pub(crate) static IS_LIMITED: LazyLock<bool> = LazyLock::new(|| {
    // The capability counts only in the initial user namespace, which maps all ids.
    let is_exempt = || {
        capabilities(None).is_ok_and(|it| it.effective.contains(CapabilitySet::IPC_LOCK))
            && std::fs::read_to_string("/proc/self/uid_map")
                .is_ok_and(|map| map.split_whitespace().eq(["0", "0", "4294967295"]))
    };
    sys::memlock_bytes_max().is_some() && !is_exempt()
});

/// Creates a ring. The kernel frees closed rings in the background, so those of a probe or of a previous broker may still count.
#[expect(clippy::disallowed_methods, reason = "no shard runs yet")]
pub(crate) fn create_patiently<T>(create: impl Fn() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..RETRIES_MAX {
        match create() {
            Err(error) if error.kind() == io::ErrorKind::OutOfMemory => {
                std::thread::sleep(RETRY_PAUSE);
            }
            result => return result,
        }
    }
    create()
}
