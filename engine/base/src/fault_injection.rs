//! Deliberate bugs that can be activated one at a time, to check that the tests and simulations find them.
//!
//! `if inject_fault!(SkipCrc) { … }` marks the place of a bug. In a release the macro is the constant `false`.

use std::cell::Cell;

/// Whether this build contains the faults.
pub const HAS_FAULTS: bool = cfg!(any(debug_assertions, feature = "injected_faults"));

/// Whether a fault is active.
#[doc(hidden)]
#[macro_export]
macro_rules! inject_fault {
    ($name:ident) => {
        $crate::fault_injection::HAS_FAULTS
            && $crate::fault_injection::is_active($crate::fault_injection::InjectedFault::$name)
    };
}

/// Defines the faults with their names on the command line.
macro_rules! define_faults {
    ($($(#[$doc:meta])* $fault:ident = $name:literal,)*) => {
        /// A deliberate bug.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum InjectedFault {
            $($(#[$doc])* $fault,)*
        }

        impl InjectedFault {
            /// All faults.
            pub const ALL: &[Self] = &[$(Self::$fault),*];

            /// Returns the name of the fault on the command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$fault => $name,)*
                }
            }
        }
    };
}

define_faults! {
    /// Appends are acknowledged before they are flushed.
    AckBeforeFlush = "ack-before-flush",
    /// Appends that are written directly to their segment are acknowledged before they are flushed.
    AckBeforeSegmentFlush = "ack-before-segment-flush",
    /// Appends to a recycled segment do not update its end mark.
    KeepEndMark = "keep-end-mark",
    /// Batches on disk are considered valid regardless of their checksums.
    SkipCrc = "skip-crc",
    /// Some batches are assigned the offset of the previous record.
    ReuseOffset = "reuse-offset",
    /// Recovery ignores producer snapshots.
    IgnoreProducerSnapshots = "ignore-producer-snapshots",
    /// The directory is not flushed after a segment has been created.
    NoDirectoryFlush = "no-directory-flush",
    /// Recovery replays entries of previous incarnations of a WAL file, and entries of deleted segments.
    ReplayStaleWalEntries = "replay-stale-wal-entries",
    /// A failed flush of the WAL counts as successful.
    IgnoreFailedFlush = "ignore-failed-flush",
    /// A coordinator drops some committed offsets while it is loaded.
    LoseCommittedOffset = "lose-committed-offset",
    /// After recovery, the first append overwrites the content of the last partial block with zeros.
    DropLastPartialBlock = "drop-last-partial-block",
    /// Fetches are not fenced by their leader epoch.
    IgnoreLeaderEpoch = "ignore-leader-epoch",
    /// An append to several partitions waits as a whole while one of them opens, and later appends overtake it.
    ReorderWhileOpening = "reorder-while-opening",
    /// The log cleaner replaces segments by one that is not flushed.
    SwapBeforeFlush = "swap-before-flush",
    /// The lock on a log directory ends with a killed process, whose disk operations complete while its successor runs.
    ReleaseLockEarly = "release-lock-early",
    /// A follower keeps records that its leader does not have.
    KeepDivergingRecords = "keep-diverging-records",
    /// A follower reports records to its leader before they are flushed.
    ReplicateBeforeFlush = "replicate-before-flush",
    /// A leader takes the offset of a follower that fetches ahead of its disk for an acknowledgement.
    CountUnflushedOffsets = "count-unflushed-offsets",
    /// The high watermark does not wait for followers.
    AdvanceHighWatermarkEarly = "advance-high-watermark-early",
    /// A leader relies on new in-sync replicas before the controller has confirmed them.
    AssumeInSyncChange = "assume-in-sync-change",
    /// Followers that lag behind stay in sync.
    KeepLaggingInSync = "keep-lagging-in-sync",
    /// Followers become in sync before they have all committed records.
    JoinInSyncEarly = "join-in-sync-early",
    /// A broker accepts appends although it does not lead the partition any more.
    AppendAsFollower = "append-as-follower",
    /// What a cancelled load of a coordinator still reads reaches the next load.
    ReplayCancelledLoad = "replay-cancelled-load",
    /// A proposal to add a follower to the in-sync replicas is repeated with the broker epoch of its latest fetch.
    RetryWithNewBrokerEpoch = "retry-with-new-broker-epoch",
    /// A replica on a lost disk begins again if metadata from before the broker's registration have another one in sync.
    ReplaceBeforeRegistration = "replace-before-registration",
    /// A transaction coordinator sometimes sends no marker to the partitions of one topic.
    LoseMarker = "lose-marker",
    /// A marker that arrives twice is written again, and ends the next transaction of its producer.
    WriteMarkerTwice = "write-marker-twice",
    /// The last stable offset waits for the newest open transaction instead of the oldest one.
    AdvanceLastStableEarly = "advance-last-stable-early",
    /// A transaction coordinator lets a producer with an earlier epoch end the current transaction.
    SkipProducerFencing = "skip-producer-fencing",
    /// WAL entries stay valid after a clean shutdown, and after a repair.
    KeepWalAfterShutdown = "keep-wal-after-shutdown",
    /// A log keeps its generation although recovery has discarded its end.
    KeepGeneration = "keep-generation",
    /// Recovery follows the present `millrace.durability`, not the one with which the logs were written.
    RecoverBySetting = "recover-by-setting",
    /// A snapshot of the data volume is accepted beside a newer WAL volume.
    AcceptOldLogDir = "accept-old-log-dir",
    /// Metadata are committed to a write-ahead log that may be lost.
    MetadataInWal = "metadata-in-wal",
    /// A backup leaves its transactions as they were when each log was copied.
    BackupWithoutCut = "backup-without-cut",
    /// A follower joins the in-sync replicas although it has missed a deletion of records.
    MissLogStart = "miss-log-start",
    /// A shard changes between its own write-ahead log and the shared one without regard to the sequences of their files.
    UnorderedSharedWal = "unordered-shared-wal",
    /// A shard lets the shared write-ahead log reuse files with records whose result it has not received yet.
    ReleaseSharedWalEarly = "release-shared-wal-early",
    /// A partition moves to another shard with records that only the write-ahead log has on disk.
    MoveBeforeFlush = "move-before-flush",
    /// The new shard of a partition takes calls before those that went to the old one.
    OvertakeForwardedCalls = "overtake-forwarded-calls",
    /// A partition that moves to another shard forgets its producers.
    MoveWithoutProducers = "move-without-producers",
    /// Some commits do not wake the consumers that wait for them.
    LoseConsumerWakeUp = "lose-consumer-wake-up",
    /// Some appends do not wake the followers that wait for them.
    LoseFollowerWakeUp = "lose-follower-wake-up",
    /// Some commits do not wake the share consumers that wait for them.
    LoseShareWakeUp = "lose-share-wake-up",
    /// A controller forgets its vote when it restarts.
    ForgetVote = "forget-vote",
    /// A controller reports metadata to its leader before they are flushed.
    ReplicateMetadataBeforeFlush = "replicate-metadata-before-flush",
    /// The active controller replies before a majority has the change.
    ReplyBeforeCommit = "reply-before-commit",
    /// A new leader of the controllers serves brokers before it has applied the earlier epochs.
    ServeBeforeApplying = "serve-before-applying",
    /// A controller that does not lead skips some records.
    SkipMetadataRecord = "skip-metadata-record",
    /// A controller with an empty disk votes as its former self.
    VoteWithEmptyDisk = "vote-with-empty-disk",
    /// The controller admits a replica to the in-sync replicas although its broker has restarted or is fenced.
    AdmitIneligibleReplica = "admit-ineligible-replica",
    /// The controller elects a replica that lacks committed records.
    ElectIncompleteReplica = "elect-incomplete-replica",
    /// A remote segment counts as soon as its upload has started.
    TrustUnfinishedUpload = "trust-unfinished-upload",
    /// Remote segments count although an unclean election has abandoned their records.
    IgnoreRemoteEpochs = "ignore-remote-epochs",
    /// Objects are not deleted again after late requests have had their time.
    DeleteObjectsOnce = "delete-objects-once",
    /// The objects of a deleted topic stay in the store.
    KeepDeletedTopic = "keep-deleted-topic",
    /// Downloaded batches are considered valid regardless of their checksums.
    SkipRemoteCrc = "skip-remote-crc",
    /// A read from the store misses aborted transactions whose markers are in later segments.
    MissLaterAborts = "miss-later-aborts",
    /// An acknowledgement of a share consumer is answered before it is stored.
    AnswerAcknowledgementEarly = "answer-acknowledgement-early",
    /// A share consumer acquires records that another one holds.
    AcquireHeldRecords = "acquire-held-records",
    /// A share partition that is loaded treats the offsets between its stored ranges as finished.
    SkipUnstoredRecords = "skip-unstored-records",
    /// Local retention deletes segments of a tiered log that are not uploaded.
    DeleteBeforeUpload = "delete-before-upload",
    /// A tiered log starts at its first local segment after a restart.
    ForgetRemoteStart = "forget-remote-start",
    /// A follower that continues after a remote segment ignores its producer snapshot.
    RebuildWithoutProducers = "rebuild-without-producers",
    /// A replica that the metadata lack is deleted without a record of its removal.
    DeleteUnlistedReplica = "delete-unlisted-replica",
    /// A follower drops committed records that its leader lacks, without a quarantine.
    DropCommittedRecords = "drop-committed-records",
    /// A segment with missing records is neither repaired nor kept from being uploaded, and counts as a copy of all its offsets.
    UploadMissingRecords = "upload-missing-records",
    /// A broker uploads to a prefix that lacks its earlier segments.
    TrustAnyPrefix = "trust-any-prefix",
    /// A restore from the bucket silently deletes the segments of another history.
    DeleteOtherHistory = "delete-other-history",
    /// A recovered copy calls the controllers of its original, which stop for it.
    ObeyRecoveredCopy = "obey-recovered-copy",
    /// A copy of a cluster writes to the bucket of its original.
    ShareBucketWithCopy = "share-bucket-with-copy",
    /// The last leader is elected after a crash without a look at the other logs.
    TrustLastLeader = "trust-last-leader",
    /// An empty controller joins any cluster that calls it.
    BelieveAnyCaller = "believe-any-caller",
    /// Controllers without their disks found a second cluster, and brokers join it.
    JoinSecondCluster = "join-second-cluster",
    /// A tiered log without producer snapshots does not ask the store for its open transactions.
    ForgetRemoteProducers = "forget-remote-producers",
    /// The segment that stands for lost records does not abort the open transactions.
    FillWithoutAborts = "fill-without-aborts",
    /// A repair does not record where the lost records of a tiered log end.
    ForgetLostEnd = "forget-lost-end",
    /// A mirror keeps the producer ids of its source, which local producers get too.
    KeepSourceProducerIds = "keep-source-producer-ids",
    /// A mirror continues a log without comparing it with the source.
    TrustMirrorSource = "trust-mirror-source",
    /// A mirror stops without aborting open transactions.
    KeepMirroredTransactions = "keep-mirrored-transactions",
    /// Clients can write to a mirrored topic.
    WriteToMirror = "write-to-mirror",
}

thread_local! {
    static ACTIVE_FAULT: Cell<Option<InjectedFault>> = const { Cell::new(None) };
}

/// Activates a fault in the shards that this thread simulates, and deactivates the previous one.
pub fn set_active_fault(fault: Option<InjectedFault>) {
    ACTIVE_FAULT.set(fault);
}

/// Returns the fault that is active in the shards that this thread simulates.
#[must_use]
pub fn active_fault() -> Option<InjectedFault> {
    ACTIVE_FAULT.get()
}

/// Whether this fault is active.
#[must_use]
pub fn is_active(fault: InjectedFault) -> bool {
    ACTIVE_FAULT.get() == Some(fault)
}
