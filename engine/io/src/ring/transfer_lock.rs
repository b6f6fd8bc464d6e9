//! Allows one transfer at a time in each direction of a connection.

use std::cell::Cell;
use std::io;

/// Rejects concurrent transfers, and all transfers after one that was dropped half-way, because it is unknown
/// how much of that one has been transferred.
#[derive(Default)]
pub(super) struct TransferLock {
    locked: Cell<bool>,
    poisoned: Cell<bool>,
}

pub(super) struct TransferGuard<'a> {
    lock: &'a TransferLock,
    poison_on_drop: bool,
}

impl TransferLock {
    /// `poison_on_drop` is for transfers that lose data if they are dropped before
    /// [`TransferGuard::finish`].
    pub(super) fn try_lock(&self, poison_on_drop: bool) -> io::Result<TransferGuard<'_>> {
        if self.poisoned.get() {
            return Err(io::Error::other("an earlier transfer on this connection was abandoned"));
        }
        if self.locked.replace(true) {
            return Err(io::Error::other("another transfer in this direction is in progress"));
        }
        Ok(TransferGuard { lock: self, poison_on_drop })
    }
}

impl TransferGuard<'_> {
    pub(super) fn finish(mut self) {
        self.poison_on_drop = false;
    }
}

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        self.lock.locked.set(false);
        if self.poison_on_drop {
            self.lock.poisoned.set(true);
        }
    }
}
