//! Descriptors that stay open as long as they have operations.
//!
//! A thread may look up the number of a descriptor long after the operation was queued. If the descriptor had been closed meanwhile, a
//! write could reach another file that has received the same number. So each operation shares the ownership of its descriptor, also
//! after its future has been dropped.

use std::ops::Deref;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::rc::Rc;

use super::core::Ring;
use super::operation::Close;

/// The share of an operation in its descriptor.
pub(super) type SharedFd = Rc<dyn AsRawFd>;

/// A file or socket that the shard's backend closes.
#[derive(Debug)]
pub(super) struct Descriptor<T: Into<OwnedFd>> {
    /// `None` only in `drop`.
    inner: Option<T>,
    ring: Ring,
    close: Close,
}

impl<T: Into<OwnedFd>> Descriptor<T> {
    pub(super) fn new(inner: T, ring: &Ring, close: Close) -> Rc<Self> {
        Rc::new(Self { inner: Some(inner), ring: ring.clone(), close })
    }
}

impl<T: Into<OwnedFd> + AsFd> Descriptor<T> {
    /// Makes the backend forget a socket that stays open.
    pub(crate) fn detach(mut self) -> Option<T> {
        self.inner.take().inspect(|socket| self.ring.detach(socket.as_fd()))
    }
}

impl<T: Into<OwnedFd>> Deref for Descriptor<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.inner.as_ref().expect("taken only in drop")
    }
}

impl<T: Into<OwnedFd> + AsRawFd> AsRawFd for Descriptor<T> {
    fn as_raw_fd(&self) -> RawFd {
        T::as_raw_fd(self)
    }
}

impl<T: Into<OwnedFd>> Drop for Descriptor<T> {
    fn drop(&mut self) {
        if let Some(inner) = self.inner.take() {
            self.ring.close(inner.into(), self.close);
        }
    }
}
