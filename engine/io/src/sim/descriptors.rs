//! The file descriptors of a simulated process, and their limit.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use super::disk::os_error;

/// Counts the descriptors of files and directories.
#[derive(Debug, Default)]
pub struct Descriptors {
    open: Cell<usize>,
    peak: Cell<usize>,
    limit: Cell<Option<usize>>,
}

impl Descriptors {
    /// Sets `RLIMIT_NOFILE`. Descriptors that are open stay open.
    pub fn set_limit(&self, limit: Option<usize>) {
        self.limit.set(limit);
    }

    /// The largest number that has been open at the same time.
    #[must_use]
    pub fn peak(&self) -> usize {
        self.peak.get()
    }

    pub(super) fn allocate(self: &Rc<Self>) -> io::Result<Descriptor> {
        if self.limit.get().is_some_and(|limit| self.open.get() >= limit) {
            return Err(os_error(libc::EMFILE));
        }
        self.open.update(|open| open + 1);
        self.peak.update(|peak| peak.max(self.open.get()));
        Ok(Descriptor(Rc::clone(self)))
    }
}

/// Counts as open until it is dropped.
pub(super) struct Descriptor(Rc<Descriptors>);

impl Drop for Descriptor {
    fn drop(&mut self) {
        self.0.open.update(|open| open - 1);
    }
}
