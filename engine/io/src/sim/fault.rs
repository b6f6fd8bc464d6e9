//! Faults of the simulated disk.

/// The kind of a disk operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OpKind {
    /// Opening or creating a file.
    Open,
    /// Reading from a file.
    Read,
    /// Writing to a file.
    Write,
    /// Flushing a file (`fdatasync`) or a whole file system (`syncfs`).
    Sync,
    /// Reserving disk space (`fallocate`).
    Allocate,
    /// Setting the length of a file.
    Truncate,
    /// Creating a directory.
    CreateDir,
    /// Listing a directory.
    ListDir,
    /// Removing a file, or a directory with everything in it.
    Remove,
    /// Renaming a file or directory, or giving a file a second name.
    Rename,
    /// Flushing a directory (`fsync`).
    SyncDir,
}

/// How an operation fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// It returns `EIO`. A write may have reached the disk in part. After a flush, some of the data is lost
    /// for good, even if a later flush succeeds.
    Io,
    /// It returns `ENOSPC`. A write may have reached the disk in part.
    NoSpace,
    /// A write fails after its first sectors. Other operations are not affected.
    ShortWrite,
    /// It takes this many nanoseconds longer; `u64::MAX` means forever.
    Stall(u64),
    /// A read succeeds, but one bit is wrong.
    FlipBit,
}

/// Which operations a fault affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultRule {
    /// The operation with this number, counted from 0 since the start of the simulation.
    Nth(u64, Fault),
    /// The next operation of this kind whose path contains the text.
    Next(OpKind, String, Fault),
    /// Every operation whose path contains the text, until the rules are cleared. [`Fault::NoSpace`] affects
    /// only operations that allocate space.
    Every(String, Fault),
}

#[derive(Debug, Default)]
pub(super) struct Faults {
    rules: Vec<FaultRule>,
    /// Descriptions of the faults that have occurred.
    pub triggered: Vec<String>,
}

impl Faults {
    pub(super) fn add(&mut self, rule: FaultRule) {
        self.rules.push(rule);
    }

    pub(super) fn clear(&mut self) {
        self.rules.clear();
    }

    /// Returns the fault for an operation, and removes its rule unless it applies to every operation.
    pub(super) fn take(&mut self, number: u64, kind: OpKind, path: &str) -> Option<Fault> {
        let matches = |rule: &FaultRule| match rule {
            FaultRule::Nth(at, Fault::ShortWrite) => *at == number && kind == OpKind::Write,
            FaultRule::Nth(at, _) => *at == number,
            FaultRule::Next(of, text, _) => *of == kind && path.contains(text.as_str()),
            FaultRule::Every(text, fault) => {
                let allocates_space = matches!(kind, OpKind::Allocate | OpKind::CreateDir);
                (allocates_space || *fault != Fault::NoSpace) && path.contains(text.as_str())
            }
        };
        let at = self.rules.iter().position(matches)?;
        if let Some(FaultRule::Every(_, fault)) = self.rules.get(at) {
            return Some(*fault);
        }
        let (FaultRule::Nth(_, fault) | FaultRule::Next(_, _, fault) | FaultRule::Every(_, fault)) =
            self.rules.remove(at);
        self.triggered.push(format!("{fault:?} at operation {number}: {kind:?} of {path}"));
        Some(fault)
    }
}
