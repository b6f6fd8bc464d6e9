//! Counts the failures that have happened, so that a kind cannot drop out of the simulation unnoticed.

use std::collections::BTreeMap;
use std::fmt;

/// Kinds of events that are counted.
pub trait Counted: Copy + Ord + fmt::Debug + Send {
    /// What they are called.
    const PLURAL: &str;
    /// From this number of clusters on, every kind has to happen.
    const CLUSTERS_MIN: u64;

    fn all() -> impl Iterator<Item = Self>;
}

macro_rules! failure_kinds {
    ($($(#[$doc:meta])* $kind:ident = $weight:literal,)*) => {
        /// Something that goes wrong in a cluster.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FailureKind {
            $($(#[$doc])* $kind,)*
        }

        impl FailureKind {
            /// All kinds, each with its share of the random failures. Those without a share happen in other ways.
            pub const WEIGHTS: &[(Self, u64)] = &[$((Self::$kind, $weight)),*];
        }
    };
}

failure_kinds! {
    /// A broker is killed.
    Kill = 10,
    /// A machine loses power.
    PowerCut = 10,
    /// All machines lose power.
    TotalPowerCut = 4,
    /// A broker hands its partitions over and stops.
    Shutdown = 10,
    /// A machine stands still.
    Suspension = 13,
    /// The monotonic clock jumps forward.
    ClockJump = 5,
    /// The wall clock is set.
    WallClockChange = 5,
    /// The preferred replica of a partition is elected.
    Election = 5,
    /// A partition moves to other brokers.
    Reassignment = 5,
    /// A partition moves to another log directory.
    LogDirMove = 4,
    /// A flush, a write or a read fails.
    DiskError = 4,
    /// A disk is full.
    FullDisk = 4,
    /// Links of a broker fail.
    LinkFailure = 18,
    /// An append reaches a shard although another broker leads the partition.
    LateAppend = 4,
    /// A request does not reach the controller.
    LostRequest = 4,
    /// A request reaches the controller late, perhaps after its repetition.
    DelayedRequest = 4,
    /// The controller processes a request, but the broker does not learn that.
    LostResponse = 4,
    /// A response of the controller arrives late.
    DelayedResponse = 4,
    /// A controller is killed.
    ControllerKill = 3,
    /// A controller loses power while it writes.
    ControllerPowerCut = 5,
    /// All controllers lose power while one of them writes.
    QuorumPowerCut = 2,
    /// A controller hands its leadership over and stops.
    ControllerShutdown = 3,
    /// The machine of a controller stands still.
    ControllerSuspension = 4,
    /// Links of a controller fail.
    ControllerLinkFailure = 7,
    /// A flush of a controller takes long.
    StalledMetadataFlush = 3,
    /// The disk of a controller is full.
    FullControllerDisk = 2,
    /// A controller starts with an empty disk, and replaces its former self as a voter.
    EmptyControllerDisk = 8,
    /// An operator removes a voter.
    VoterRemoval = 4,
    /// An operator adds a voter.
    VoterAddition = 8,
    /// A broker needs a snapshot of the metadata.
    CompactedMetadata = 0,
    /// Controllers that have lost power are asked for a second vote in one epoch.
    SecondVote = 0,
    /// All controllers lose power while the disks of the followers stall.
    SlowVoters = 0,
    /// A voter of the only majority with the latest changes loses its disk, and then the leader fails.
    EmptyVoter = 0,
    /// A broker starts with an empty disk.
    EmptyDisk = 0,
    /// A broker that acknowledges without flushing starts without what it had not flushed.
    LostUnflushedData = 0,
    /// A broker cannot reach the other brokers.
    Isolation = 0,
    /// A follower loses its records while the proposal to add it to the in-sync replicas is repeated.
    LossDuringProposal = 0,
    /// A leader fails while its proposal to remove its followers is repeated.
    LostShrink = 0,
    /// The last in-sync replica loses power while its disk stalls.
    PowerCutDuringStall = 0,
    /// The last in-sync replica starts without its disk.
    UnmountedDisk = 0,
    /// A group coordinator moves away and back while it loads.
    MoveDuringLoad = 0,
    /// An EndTxn request arrives after its repetition.
    DelayedEndTxn = 0,
    /// An EndTxn request arrives again after its response.
    DuplicatedEndTxn = 0,
    /// Another request of a transactional client arrives late.
    LateClientRequest = 0,
    /// A transaction marker arrives again.
    DuplicatedMarker = 0,
    /// A producer continues its transaction after its successor has started.
    Zombie = 0,
}

impl Counted for FailureKind {
    const PLURAL: &str = "failures";
    const CLUSTERS_MIN: u64 = 24;

    fn all() -> impl Iterator<Item = Self> {
        Self::WEIGHTS.iter().map(|(kind, _)| *kind)
    }
}

/// How often each kind has happened.
#[derive(Debug, Clone)]
pub struct Coverage<K = FailureKind>(BTreeMap<K, u64>);

impl<K> Default for Coverage<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Counted> Coverage<K> {
    pub fn count(&mut self, kind: K) {
        *self.0.entry(kind).or_default() += 1;
    }

    pub fn of(&self, kind: K) -> u64 {
        self.0.get(&kind).copied().unwrap_or_default()
    }

    pub fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(kind, count)| *self.0.entry(*kind).or_default() += count);
    }

    /// The kinds that have never happened.
    pub fn missing(&self) -> Vec<K> {
        K::all().filter(|kind| self.of(*kind) == 0).collect()
    }
}

impl<K: Counted> fmt::Display for Coverage<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<_> =
            self.0.iter().map(|(kind, count)| format!("{count} {kind:?}")).collect();
        f.write_str(&counts.join(", "))
    }
}
