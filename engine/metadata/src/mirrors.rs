//! Mirrors and their topics, as the metadata store them (`docs/internals/decisions/0049-mirroring.md`).
//!
//! Both are configurations with resource types that no request of Kafka's protocol can name.

use std::str::FromStr;
use std::sync::Arc;

use millrace_formats::splitmix::mix;
use millrace_formats::types::{LeaderEpoch, Offset, ProducerId, TimestampMs, TopicId};

use crate::configs::{ConfigMap, ConfigResource, Configs, ResourceKind};
use crate::{MetadataImage, record};

/// A feature and its range. It is finalized while a mirror exists, which keeps out nodes that would accept writes to mirrored topics.
pub const MIRROR_FEATURE: (&str, i16, i16) = ("millrace.mirror.version", 0, 1);

/// The settings of a mirrored topic that must be those of its source. Compaction would otherwise remove records that the source keeps.
pub const COMPACTION_SETTINGS: [&str; 3] =
    ["cleanup.policy", "delete.retention.ms", "min.compaction.lag.ms"];

pub(crate) const SOURCE_ID: &str = "source.id";
pub(crate) const STATE: &str = "state";
pub(crate) const MIRROR: &str = "mirror";
pub(crate) const SINCE: &str = "since";
pub(crate) const SETTING_PREFIX: &str = "setting.";
pub(crate) const PATTERN_PREFIX: &str = "pattern.";

/// The state of a mirrored topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorState {
    /// Its leaders copy the source.
    Mirroring,
    /// Nothing is copied.
    Paused,
    /// Its leaders record where the copies end, and abort open transactions.
    Stopping,
    /// It accepts writes.
    Stopped,
}

impl MirrorState {
    /// The name in the metadata and in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Mirroring => "MIRRORING",
            Self::Paused => "PAUSED",
            Self::Stopping => "STOPPING",
            Self::Stopped => "STOPPED",
        }
    }

    /// Whether further records may be copied, now or later.
    #[must_use]
    pub const fn has_source(self) -> bool {
        matches!(self, Self::Mirroring | Self::Paused)
    }

    fn of(values: &ConfigMap) -> Self {
        let mut known = [Self::Mirroring, Self::Stopping, Self::Stopped].into_iter();
        known.find(|state| state.name() == text(values, STATE)).unwrap_or(Self::Paused)
    }
}

/// A fact about one mirrored partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// The copy may begin after offset 0, because the source had deleted records before it was asked for.
    LateStart,
    /// The offset from which records have to be quarantined before anything is copied.
    Cut,
    /// The leader epoch in which the last cut was completed, and the offset at which the log ended then, with a space between them.
    LastCut,
    /// When the copy began again from an empty log, or 0 if it continues older records.
    Began,
    /// Why the source no longer continues the copy.
    Failure,
    /// The offset after the last copied record.
    End,
    /// The transactions that were open there.
    Aborted,
    /// All in-sync replicas have the markers of these transactions.
    Closed,
}

impl Mark {
    pub(crate) fn key(self, partition: i32) -> String {
        let name = match self {
            Self::LateStart => "late",
            Self::Cut => "cut",
            Self::LastCut => "lastcut",
            Self::Began => "began",
            Self::Failure => "failure",
            Self::End => "end",
            Self::Aborted => "aborted",
            Self::Closed => "closed",
        };
        format!("{name}.{partition}")
    }
}

fn text<'a>(values: &'a ConfigMap, key: &str) -> &'a str {
    values.get(key).map_or("", String::as_str)
}

/// A mirror.
#[derive(Clone, Copy)]
pub struct Mirror<'a> {
    /// Its name.
    pub name: &'a str,
    pub(crate) values: &'a ConfigMap,
}

impl<'a> Mirror<'a> {
    /// All mirrors.
    pub fn all(configs: &'a Configs) -> impl Iterator<Item = Self> {
        configs.of_kind(ResourceKind::MIRROR).map(|(name, values)| Self { name, values })
    }

    /// The mirror with this name.
    #[must_use]
    pub fn named(configs: &'a Configs, name: &str) -> Option<Self> {
        Self::all(configs).find(|mirror| mirror.name == name)
    }

    /// Whether mirrors may have other work in one image than in the other.
    #[must_use]
    pub fn may_differ(old: &'a MetadataImage, new: &'a MetadataImage) -> bool {
        !(Arc::ptr_eq(&old.configs, &new.configs) && Arc::ptr_eq(&old.topics, &new.topics))
            && [old, new].iter().any(|image| Self::all(&image.configs).next().is_some())
    }

    /// The cluster id of the source.
    #[must_use]
    pub fn source_id(self) -> &'a str {
        text(self.values, SOURCE_ID)
    }

    /// The settings, with their secrets.
    #[must_use]
    pub fn settings(self) -> ConfigMap {
        let own = |(key, value): (&String, &String)| {
            Some((key.strip_prefix(SETTING_PREFIX)?.to_owned(), value.clone()))
        };
        self.values.iter().filter_map(own).collect()
    }

    /// The patterns of the topics to copy.
    pub fn patterns(self) -> impl Iterator<Item = &'a str> {
        self.values.keys().filter_map(|key| key.strip_prefix(PATTERN_PREFIX))
    }

    /// Whether it takes on new topics of the source.
    #[must_use]
    pub fn adds_topics(self) -> bool {
        MirrorState::of(self.values) == MirrorState::Mirroring && self.patterns().next().is_some()
    }
}

/// A topic that a mirror copies or has copied.
#[derive(Debug, Clone, Copy)]
pub struct MirroredTopic<'a> {
    /// Its name in both clusters.
    pub name: &'a str,
    values: &'a ConfigMap,
}

impl<'a> MirroredTopic<'a> {
    /// The topics of a mirror.
    pub fn of_mirror(configs: &'a Configs, mirror: &'a str) -> impl Iterator<Item = Self> {
        let all = configs.of_kind(ResourceKind::MIRRORED_TOPIC);
        all.map(|(name, values)| Self { name, values }).filter(move |it| it.mirror() == mirror)
    }

    /// The topic with this name, if it belongs to a mirror.
    #[must_use]
    pub fn named(configs: &'a Configs, name: &'a str) -> Option<Self> {
        let resource = ConfigResource { kind: ResourceKind::MIRRORED_TOPIC, name: name.into() };
        Some(Self { name, values: configs.get(&resource)? })
    }

    /// The name of its mirror.
    #[must_use]
    pub fn mirror(self) -> &'a str {
        text(self.values, MIRROR)
    }

    /// Its state.
    #[must_use]
    pub fn state(self) -> MirrorState {
        MirrorState::of(self.values)
    }

    /// Its id in the source, or zero if that has no topic ids.
    #[must_use]
    pub fn source_id(self) -> TopicId {
        text(self.values, SOURCE_ID).parse().unwrap_or(TopicId::ZERO)
    }

    /// When the mirror took it on.
    #[must_use]
    pub fn since_ms(self) -> TimestampMs {
        text(self.values, SINCE).parse().unwrap_or_default()
    }

    /// The value of a mark.
    #[must_use]
    pub fn mark<T: FromStr>(self, mark: Mark, partition: i32) -> Option<T> {
        self.values.get(&mark.key(partition))?.parse().ok()
    }

    /// The value of [`Mark::LastCut`].
    pub(crate) fn last_cut(self, partition: i32) -> Option<(LeaderEpoch, Offset)> {
        let (epoch, offset) = text(self.values, &Mark::LastCut.key(partition)).split_once(' ')?;
        epoch.parse().ok().zip(offset.parse().ok())
    }

    /// Whether a partition has a mark.
    #[must_use]
    pub fn has(self, mark: Mark, partition: i32) -> bool {
        self.values.contains_key(&mark.key(partition))
    }

    /// Whether records of the source may be appended to a partition.
    #[must_use]
    pub fn is_copying(self, partition: i32) -> bool {
        self.state() == MirrorState::Mirroring
            && !self.has(Mark::Cut, partition)
            && !self.has(Mark::Failure, partition)
    }
}

/// Whether only a mirror may write to this topic.
#[must_use]
pub fn is_read_only(configs: &Configs, topic: &str) -> bool {
    MirroredTopic::named(configs, topic).is_some_and(|it| it.state() != MirrorState::Stopped)
}

/// Whether a setting of a mirror may be shown and uploaded.
#[must_use]
pub fn is_public_setting(name: &str) -> bool {
    name.starts_with("mirror.")
        || ["bootstrap.servers", "client.id", "security.protocol", "sasl.mechanism"].contains(&name)
}

/// Whether a record may contain the credentials of a mirror.
#[must_use]
pub fn is_secret(record: &record::Config) -> bool {
    record.resource_type == ResourceKind::MIRROR.0
        && record.name.strip_prefix(SETTING_PREFIX).is_some_and(|name| !is_public_setting(name))
}

/// Stored producer ids and ACLs depend on this function, so it must never change.
pub(crate) fn hash(text: &str) -> u64 {
    text.bytes().fold(0, |state, byte| mix(state.wrapping_add(byte.into())))
}

/// The bits in which the id of a producer differs between two clusters. All clusters assign ids from 0, so copied producers would otherwise
/// be mistaken for local ones. The masks along any chain of mirrors cancel out when records return to their first cluster.
#[must_use]
pub fn producer_id_mask(one_cluster: &str, other_cluster: &str) -> ProducerId {
    (hash(one_cluster) ^ hash(other_cluster)).cast_signed() & 0x3fff_ffff_0000_0000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producers_get_their_own_ids_back_only_in_their_first_cluster() {
        let [ab, bc, ca] =
            [("a", "b"), ("b", "c"), ("c", "a")].map(|(x, y)| producer_id_mask(x, y));
        assert!([ab, ab ^ bc].iter().all(|mask| *mask >= 1 << 32));
        assert_eq!(ab ^ bc ^ ca, 0);
        assert_eq!(ab, 0x1c07_90ad_0000_0000, "stored batches depend on the function");
    }
}
