//! Files on file systems that refuse direct I/O.
//!
//! The page cache can hold bytes that are not on disk: those that a killed process did not flush, and those whose flush has failed,
//! which the kernel then treats as clean. The engine relies on reading what is on disk, and on each write reporting its own error. So a
//! buffered file is flushed and dropped from the cache when it is opened, each write is flushed, and a failure drops the cache again.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use super::core::Ring;
use super::descriptor::SharedFd;

static IS_USED: AtomicBool = AtomicBool::new(false);

/// Whether this process has opened a file without direct I/O, because its file system refused that.
#[must_use]
pub fn uses_buffered_files() -> bool {
    IS_USED.load(Ordering::Relaxed)
}

/// Logs the first use.
pub(super) fn report_use(path: &Path) {
    if !IS_USED.swap(true, Ordering::Relaxed) {
        tracing::info!(
            file = %path.display(),
            "the file system refuses direct I/O (O_DIRECT): using buffered files and flushing every write"
        );
    }
}

/// Makes later reads of a file return what is on disk.
///
/// # Errors
/// The error of the flush. The cache is dropped in that case, too.
pub(super) async fn forget_cache(ring: &Ring, file: SharedFd) -> io::Result<()> {
    let flushed = ring.sync_data(SharedFd::clone(&file)).await;
    flushed.and(ring.drop_cache(file).await.0.unit())
}
