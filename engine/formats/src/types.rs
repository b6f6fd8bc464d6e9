//! Basic types that all modules share: offsets, ids, and time.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use base64::display::Base64Display;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use base64::{Engine, alphabet};

/// The position of a record in its partition, counted from 0.
pub type Offset = i64;
/// The number of leader changes of a partition (KIP-101). `-1` means unknown.
pub type LeaderEpoch = i32;
/// Milliseconds since the Unix epoch. `-1` means no timestamp.
pub type TimestampMs = i64;
/// The id of an idempotent or transactional producer (KIP-98). `-1` means none.
pub type ProducerId = i64;
/// Distinguishes producer instances with the same id, so that old ones can be fenced. `-1` means none.
pub type ProducerEpoch = i16;
/// The `node.id` of a broker.
pub type NodeId = i32;
/// The index of a shard, counted from 0. Each shard runs on its own core.
pub type ShardId = u16;

/// Identifies one continuous history of a partition's log: it changes when records are removed from the log's end.
/// Whatever describes the log from outside its segment files (WAL entries, checkpoints) names the generation that it
/// describes, and is void for another one. Directories made by Apache Kafka have generation 0.
pub type Generation = u32;

/// Monotonic time in nanoseconds since an arbitrary start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Nanos(pub u64);

impl Nanos {
    /// A deadline that is never reached.
    pub const NEVER: Self = Self(u64::MAX);

    /// Returns this time plus `ms` milliseconds. Saturates at [`Nanos::NEVER`].
    #[must_use]
    pub const fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms.saturating_mul(1_000_000)))
    }

    /// Returns the milliseconds between `earlier` and this time, or 0 if `earlier` is later.
    #[must_use]
    pub const fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0) / 1_000_000
    }
}

/// The time that is passed into a state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Clock {
    /// Monotonic time, for deadlines.
    pub monotonic: Nanos,
    /// Wall-clock time, for timestamps.
    pub wall_ms: TimestampMs,
}

/// A Kafka UUID. Its text form is 22 characters of URL-safe base64 without padding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Uuid(pub u128);

/// The id of a topic (KIP-516). Unlike names, ids are never reused.
pub type TopicId = Uuid;

/// Only two bits of the last character of an id count. Kafka ignores the others, too.
static BASE64_URL: GeneralPurpose =
    GeneralPurpose::new(&alphabet::URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

impl Uuid {
    /// All zeros, which means no id.
    pub const ZERO: Self = Self(0);
    /// The id of `__cluster_metadata` (KIP-631).
    pub const METADATA_TOPIC: Self = Self(1);

    /// Returns the big-endian bytes, as Kafka's protocol encodes them.
    #[must_use]
    pub const fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// Creates an id from its big-endian bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(u128::from_be_bytes(bytes))
    }

    /// Whether this is [`Uuid::ZERO`].
    #[must_use]
    pub const fn is_zero(self) -> bool {
        self.0 == 0
    }

    /// Creates a version 4 UUID from 128 random bits. Returns `None` for ids that Kafka does not assign: ids
    /// 0 to 99 are reserved, and the text form must not begin with `-`.
    #[must_use]
    pub fn from_random(random: u128) -> Option<Self> {
        let versioned =
            (random & !(0xf_u128 << 76) & !(0x3_u128 << 62)) | (0x4 << 76) | (0x2 << 62);
        let id = Self(versioned);
        (versioned > 99 && !id.to_string().starts_with('-')).then_some(id)
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&Base64Display::new(&self.to_bytes(), &BASE64_URL), f)
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The text is not 22 characters of URL-safe base64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a Kafka uuid is 22 characters of URL-safe base64")]
pub struct UuidError;

impl FromStr for Uuid {
    type Err = UuidError;

    fn from_str(text: &str) -> Result<Self, UuidError> {
        let mut bytes = [0; 16];
        match BASE64_URL.decode_slice(text, &mut bytes) {
            Ok(16) => Ok(Self::from_bytes(bytes)),
            _ => Err(UuidError),
        }
    }
}

/// Identifies a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The id of the topic.
    pub topic_id: TopicId,
    /// The index of the partition within the topic, counted from 0.
    pub partition: i32,
}

/// What a transactional write presents to its partition, to show that the coordinator of the transaction knows the partition (KIP-890).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verification {
    /// Nothing is verified (`transaction.partition.verification.enable=false`).
    Disabled,
    /// The transaction was open in the partition, and has to be still.
    Open,
    /// The write starts the transaction in the partition. The coordinator was asked after the log had reached this point, and no marker of
    /// the producer may have followed.
    Guard {
        /// The leader epoch at that time.
        leader_epoch: LeaderEpoch,
        /// The log end offset at that time.
        log_end: Offset,
    },
}

/// One generation of a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    /// The partition.
    pub partition: TopicPartition,
    /// The log's generation.
    pub generation: Generation,
}

impl LogId {
    /// The range of all generations of a partition's log, for lookups in ordered collections.
    #[must_use]
    pub const fn generations_of(partition: TopicPartition) -> RangeInclusive<Self> {
        let first = Self { partition, generation: Generation::MIN };
        first..=Self { partition, generation: Generation::MAX }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuid_text_round_trips() {
        for (id, text) in [
            (Uuid::ZERO, "AAAAAAAAAAAAAAAAAAAAAA"),
            (Uuid::METADATA_TOPIC, "AAAAAAAAAAAAAAAAAAAAAQ"),
            (Uuid(u128::MAX), "_____________________w"),
        ] {
            assert_eq!(id.to_string(), text);
            assert_eq!(text.parse::<Uuid>(), Ok(id));
        }
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAB".parse::<Uuid>(), Ok(Uuid::ZERO));
        let long = ["AAAAAAAAAAAAAAAAAAAAAAA", "AAAAAAAAAAAAAAAAAAAAAA=="];
        for bad in ["", "AAAAAAAAAAAAAAAAAAAAA+", "AAAA"].into_iter().chain(long) {
            assert_eq!(bad.parse::<Uuid>(), Err(UuidError), "{bad}");
        }
    }

    #[test]
    fn random_ids_are_version_4_and_never_begin_with_a_dash() {
        for i in 0..200_u128 {
            if let Some(id) =
                Uuid::from_random(i.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c834))
            {
                assert_eq!((id.0 >> 76) & 15, 4);
                assert!(!id.to_string().starts_with('-'));
            }
        }
        assert_eq!(Uuid::from_random(0xf8 << 120), None);
    }
}
