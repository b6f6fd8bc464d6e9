//! The records of the metadata log (KIP-631) and their encoding.
//!
//! The value of a record starts with the frame version (1), the id of the record type and its
//! version, each as an unsigned varint. The record follows in Kafka's flexible encoding. The
//! schemas are those of Kafka 4.3, `metadata/src/main/resources/common/metadata`. Records of
//! unknown types are errors and cannot be skipped, because their effect on the metadata is unknown.

mod access;
mod broker;
mod partition;
mod settings;
mod transaction;

#[cfg(test)]
mod tests;

pub use access::{
    AccessControlEntry, DelegationToken, RemoveAccessControlEntry, RemoveDelegationToken,
    RemoveUserScramCredential,
};
pub use broker::{
    BrokerRegistrationChange, Endpoint, FeatureRange, FenceBroker, RegisterBroker,
    RegisterController, UnfenceBroker, UnregisterBroker, UnregisterController,
};
use bytes::Bytes;
use millrace_formats::codec::{DecodeError, EncodeError, Frame, Message, Reader, Writer};
pub use millrace_formats::scram::UserScramCredential;
pub use partition::{ClearElr, Partition, PartitionChange, RemoveTopic, Topic};
pub use settings::{ClientQuota, Config, FeatureLevel, ProducerIds, QuotaEntityPart};
pub use transaction::{AbortTransaction, BeginTransaction, EndTransaction, NoOp, ZkMigrationState};

const FRAME_VERSION: u32 = 1;

/// The value of a metadata record cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MetadataRecordError {
    /// The frame version is not supported.
    #[error("unknown frame version {0} of a metadata record")]
    FrameVersion(u32),
    /// The record type is unknown.
    #[error("unknown metadata record type {0}: the log was written by a newer release")]
    Id(u32),
    /// The version of the record type is unknown.
    #[error("unknown version {version} of metadata record type {id}")]
    Version {
        /// The id of the record type.
        id: u32,
        /// The version in the frame.
        version: u32,
    },
    /// The record does not match its schema.
    #[error("malformed metadata record of type {id}: {error}")]
    Malformed {
        /// The id of the record type.
        id: u32,
        /// The cause.
        error: DecodeError,
    },
    /// The frame is truncated or malformed.
    #[error("malformed frame of a metadata record: {0}")]
    Frame(DecodeError),
}

macro_rules! records {
    ($($(#[$meta:meta])* $id:literal $name:ident,)+) => {
        /// A record of the metadata log.
        #[derive(Debug, Clone, PartialEq)]
        pub enum MetadataRecord {
            $($(#[$meta])* $name($name),)+
        }

        impl MetadataRecord {
            /// The ids of all record types in ascending order.
            pub const IDS: &'static [u16] = &[$($id),+];

            /// The names of all record types, in the same order.
            pub const NAMES: &'static [&'static str] = &[$(stringify!($name)),+];

            /// The id of the record type.
            #[must_use]
            pub const fn id(&self) -> u16 {
                match self { $(Self::$name(_) => $id,)+ }
            }

            /// The highest supported version of the record type.
            #[must_use]
            pub const fn version_max(&self) -> i16 {
                match self { $(Self::$name(_) => *<$name as Message>::VERSIONS.end(),)+ }
            }

            fn put(&self, version: i16, writer: &mut Writer) {
                match self { $(Self::$name(record) => record.encode(version, writer),)+ }
            }

            fn get(id: u32, version: u32, reader: &mut Reader) -> Result<Self, MetadataRecordError> {
                let unknown = MetadataRecordError::Version { id, version };
                let malformed = |error| match error {
                    DecodeError::Version(_) => unknown,
                    error => MetadataRecordError::Malformed { id, error },
                };
                let version = i16::try_from(version).map_err(|_too_large| unknown)?;
                match id {
                    $($id => $name::decode(version, reader).map(Self::$name).map_err(malformed),)+
                    _ => Err(MetadataRecordError::Id(id)),
                }
            }

            /// Returns a random record of each type, in its highest version.
            #[cfg(test)]
            pub(crate) fn samples(sampler: &mut millrace_formats::codec::Sampler) -> Vec<Self> {
                vec![$(Self::$name($name::sample_of(*$name::VERSIONS.end(), sampler))),+]
            }
        }

        $(impl From<$name> for MetadataRecord {
            fn from(record: $name) -> Self {
                Self::$name(record)
            }
        })+
    };
}

records! {
    /// Registers a broker.
    0 RegisterBroker,
    /// Removes a broker from the cluster.
    1 UnregisterBroker,
    /// Creates a topic.
    2 Topic,
    /// Creates a partition.
    3 Partition,
    /// Sets or removes a configuration value.
    4 Config,
    /// Changes a partition.
    5 PartitionChange,
    /// Fences a broker (legacy).
    7 FenceBroker,
    /// Unfences a broker (legacy).
    8 UnfenceBroker,
    /// Deletes a topic with its partitions and its configuration.
    9 RemoveTopic,
    /// Creates or renews a delegation token.
    10 DelegationToken,
    /// Sets the SCRAM credential of a user.
    11 UserScramCredential,
    /// Finalizes a feature at a level.
    12 FeatureLevel,
    /// Sets or removes a client quota.
    14 ClientQuota,
    /// Allocates a block of producer ids.
    15 ProducerIds,
    /// Changes the registration of a broker.
    17 BrokerRegistrationChange,
    /// Adds an access control entry.
    18 AccessControlEntry,
    /// Removes an access control entry.
    19 RemoveAccessControlEntry,
    /// Has no effect.
    20 NoOp,
    /// The state of a migration from ZooKeeper.
    21 ZkMigrationState,
    /// Removes the SCRAM credential of a user.
    22 RemoveUserScramCredential,
    /// Starts a metadata transaction.
    23 BeginTransaction,
    /// Commits the open metadata transaction.
    24 EndTransaction,
    /// Discards the records of the open metadata transaction.
    25 AbortTransaction,
    /// Removes a delegation token.
    26 RemoveDelegationToken,
    /// Registers a controller.
    27 RegisterController,
    /// Clears the eligible leader replicas of partitions.
    28 ClearElr,
    /// Removes a controller from the cluster (since Kafka 4.4).
    29 UnregisterController,
}

/// The first `metadata.version` level with registrations of controllers (3.7-IV0, KIP-919).
pub(super) const LEVEL_CONTROLLERS: i16 = 15;
/// The first `metadata.version` level with several log directories (3.7-IV2, KIP-858).
pub(super) const LEVEL_DIRECTORIES: i16 = 17;
/// The first `metadata.version` level with eligible leader replicas (4.0-IV1, KIP-966).
pub(super) const LEVEL_ELR: i16 = 23;
/// The first `metadata.version` level with cordoned log directories (4.3-IV0).
pub const LEVEL_CORDONED: i16 = 30;
/// The first `metadata.version` level with ZooKeeper migrations in registrations (3.4-IV0).
const LEVEL_MIGRATION: i16 = 8;

impl MetadataRecord {
    /// The version in which to write the record if `metadata.version` is finalized at `level`.
    #[must_use]
    pub const fn version_at(&self, level: i16) -> i16 {
        match self {
            Self::RegisterBroker(_) if level >= LEVEL_CORDONED => 4,
            Self::RegisterBroker(_) if level >= LEVEL_DIRECTORIES => 3,
            Self::RegisterBroker(_) if level >= LEVEL_MIGRATION => 2,
            Self::RegisterBroker(_) => 1,
            Self::BrokerRegistrationChange(_) if level >= LEVEL_CORDONED => 3,
            Self::BrokerRegistrationChange(_) if level >= LEVEL_DIRECTORIES => 2,
            Self::BrokerRegistrationChange(_) => 1,
            Self::Partition(_) | Self::PartitionChange(_) if level >= LEVEL_ELR => 2,
            Self::Partition(_) | Self::PartitionChange(_) if level >= LEVEL_DIRECTORIES => 1,
            _ => 0,
        }
    }

    /// Encodes the record as a value of the metadata log.
    ///
    /// # Errors
    /// [`EncodeError`] if the version is not supported.
    pub fn encode(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut writer = Writer::contiguous();
        writer.put_uvarint(FRAME_VERSION);
        writer.put_uvarint(u32::from(self.id()));
        let framed = u16::try_from(version).map_err(|_negative| EncodeError::Version(version))?;
        writer.put_uvarint(u32::from(framed));
        self.put(version, &mut writer);
        writer.finish().map(Frame::into_bytes)
    }

    /// Decodes a value of the metadata log.
    ///
    /// # Errors
    /// [`MetadataRecordError`]. The log cannot be loaded then.
    pub fn decode(value: Bytes) -> Result<Self, MetadataRecordError> {
        let mut reader = Reader::trusted(value);
        let frame_version = reader.uvarint().map_err(MetadataRecordError::Frame)?;
        if frame_version != FRAME_VERSION {
            return Err(MetadataRecordError::FrameVersion(frame_version));
        }
        let id = reader.uvarint().map_err(MetadataRecordError::Frame)?;
        let version = reader.uvarint().map_err(MetadataRecordError::Frame)?;
        let record = Self::get(id, version, &mut reader)?;
        reader.finish().map_err(|error| MetadataRecordError::Malformed { id, error })?;
        Ok(record)
    }
}
