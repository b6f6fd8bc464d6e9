//! The finalized features of an image.

use std::collections::{BTreeMap, BTreeSet};

use super::record::LEVEL_ELR;

/// The feature whose level determines the versions of metadata records.
pub const METADATA_VERSION: &str = "metadata.version";
/// The feature of the Raft protocol. Its level is in control records, see [`Features::kraft_version`].
pub const KRAFT_VERSION: &str = "kraft.version";
/// The feature of transactions: level 1 has flexible records, level 2 the protocol of KIP-890.
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// The feature of consumer groups (KIP-848).
pub const GROUP_VERSION: &str = "group.version";
/// The feature of eligible leader replicas (KIP-966).
pub const ELR_VERSION: &str = "eligible.leader.replicas.version";
/// The feature of share groups (KIP-932). Level 2 adds dead letters.
pub const SHARE_VERSION: &str = "share.version";
/// The level of [`SHARE_VERSION`] that adds dead letters.
pub const LEVEL_DEAD_LETTERS: i16 = 2;
/// The feature of streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// The lowest supported `metadata.version`: 3.3-IV3, the first that is ready for production.
pub const METADATA_VERSION_MIN: i16 = 7;
/// The highest supported `metadata.version`: 4.4-IV2.
pub const METADATA_VERSION_MAX: i16 = 33;

/// The highest `metadata.version` of Kafka 3.9, which is the last release with ZooKeeper.
pub const LEVEL_KAFKA_3_9: i16 = 21;

/// The finalized features with their levels. Features at level 0 are not listed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Features {
    levels: BTreeMap<String, i16>,
    implied: BTreeSet<&'static str>,
    pub(super) kraft_version: i16,
    /// Kafka's `ZkMigrationState`.
    pub(super) zk_migration_state: i8,
}

impl Features {
    /// The level of a feature, which is 0 if it is not finalized.
    #[must_use]
    pub fn level(&self, name: &str) -> i16 {
        self.levels.get(name).copied().unwrap_or_default()
    }

    /// The finalized `metadata.version`, or the lowest supported one if the log has none.
    #[must_use]
    pub fn metadata_version(&self) -> i16 {
        self.level(METADATA_VERSION).max(METADATA_VERSION_MIN)
    }

    /// The level of `transaction.version`, from 0 to 2.
    #[must_use]
    pub fn transaction_version(&self) -> i16 {
        self.level(TRANSACTION_VERSION)
    }

    /// Whether controllers keep eligible leader replicas (KIP-966).
    #[must_use]
    pub fn has_eligible_leader_replicas(&self) -> bool {
        self.level(ELR_VERSION) > 0 && self.metadata_version() >= LEVEL_ELR
    }

    /// Whether share groups write dead letters (KIP-1191).
    #[must_use]
    pub fn has_dead_letters(&self) -> bool {
        self.level(SHARE_VERSION) >= LEVEL_DEAD_LETTERS
    }

    /// Whether Kafka's controllers still copy the metadata from or to ZooKeeper (KIP-866).
    #[must_use]
    pub fn is_migrating_from_zookeeper(&self) -> bool {
        const MIGRATION: i8 = 1;
        const PRE_MIGRATION: i8 = 2;
        [MIGRATION, PRE_MIGRATION].contains(&self.zk_migration_state)
            && self.metadata_version() <= LEVEL_KAFKA_3_9
    }

    /// The level of `kraft.version`, which the other methods do not know.
    #[must_use]
    pub const fn kraft_version(&self) -> i16 {
        self.kraft_version
    }

    /// Whether the level of a feature applies although the log does not have it.
    ///
    /// A single node implies the features that the previous release on its directories did not know. That release refuses a log
    /// with them, so they are written only when a client first uses them.
    #[must_use]
    pub fn is_implied(&self, name: &str) -> bool {
        self.implied.contains(name)
    }

    /// All finalized features in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i16)> {
        self.levels.iter().map(|(name, level)| (name.as_str(), *level))
    }

    pub(super) fn imply(&mut self, name: &'static str, level: i16) {
        self.set(name, level);
        self.implied.insert(name);
    }

    pub(super) fn set(&mut self, name: &str, level: i16) {
        self.implied.remove(name);
        if level == 0 {
            self.levels.remove(name);
        } else {
            self.levels.insert(name.to_owned(), level);
        }
    }
}
