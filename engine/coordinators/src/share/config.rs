//! The settings with which leaders deliver records to share groups.

use std::str::FromStr;
use std::sync::Arc;

use millrace_metadata::MetadataImage;
use millrace_metadata::group_config::GroupOverrides;

/// The default of `millrace.share.retry.backoff.max.ms`.
const RETRY_BACKOFF_MS_MAX: u64 = 300_000;

/// A setting `group.share.X`, which a group can override between `group.share.min.X` and `group.share.max.X`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overridable<T> {
    /// The value for groups without one of their own.
    pub default: T,
    /// The lower bound.
    pub min: T,
    /// The upper bound.
    pub max: T,
}

impl<T: Ord + FromStr> Overridable<T> {
    /// The group's own value may date from a time when the broker had other bounds.
    fn resolve(self, own: GroupOverrides<'_>, name: &str) -> T {
        own.number::<T>(name).map_or(self.default, |value| value.max(self.min).min(self.max))
    }
}

/// The broker's settings. The defaults are Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareConfig {
    /// `group.share.record.lock.duration.ms`.
    pub lock_ms: Overridable<u64>,
    /// `group.share.delivery.count.limit`.
    pub delivery_limit: Overridable<i16>,
    /// `group.share.partition.max.record.locks`.
    pub locks_max: Overridable<i64>,
    /// `group.share.max.share.sessions`.
    pub sessions_max: usize,
}

impl Default for ShareConfig {
    fn default() -> Self {
        Self {
            lock_ms: Overridable { default: 30_000, min: 15_000, max: 60_000 },
            delivery_limit: Overridable { default: 5, min: 2, max: 10 },
            locks_max: Overridable { default: 2_000, min: 100, max: 4_000 },
            sessions_max: 2_000,
        }
    }
}

impl ShareConfig {
    /// Combines these settings with those of a group.
    #[must_use]
    pub fn of_group(&self, image: &MetadataImage, group_id: &str) -> DeliveryRules {
        let own = GroupOverrides::of(&image.configs, "share", group_id);
        let retry = own.with_kind("millrace.share.retry");
        let errors = own.with_kind("errors.deadletterqueue");
        let topic = errors.text("topic.name");
        let topic = topic.filter(|name| !name.is_empty() && image.features.has_dead_letters());
        DeliveryRules {
            lock_ms: self.lock_ms.resolve(own, "record.lock.duration.ms"),
            delivery_limit: self.delivery_limit.resolve(own, "delivery.count.limit"),
            locks_max: self.locks_max.resolve(own, "partition.max.record.locks"),
            reads_committed: own.text("isolation.level") == Some("read_committed"),
            allows_renewal: own.boolean("renew.acknowledge.enable").unwrap_or(true),
            reset: own.text("auto.offset.reset").and_then(OffsetReset::parse).unwrap_or_default(),
            retry_backoff_ms: retry.number("backoff.ms").unwrap_or(0),
            retry_backoff_max_ms: retry.number("backoff.max.ms").unwrap_or(RETRY_BACKOFF_MS_MAX),
            dead_letters: topic.map(|topic| DeadLetterTarget {
                topic: topic.into(),
                copies_records: errors.boolean("copy.record.enable").unwrap_or(false),
            }),
        }
    }
}

/// The settings that apply to one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryRules {
    /// `share.record.lock.duration.ms`.
    pub lock_ms: u64,
    /// `share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// `share.partition.max.record.locks`: how far beyond the start offset records are delivered.
    pub locks_max: i64,
    /// Whether `share.isolation.level` is `read_committed`.
    pub reads_committed: bool,
    /// `share.renew.acknowledge.enable`.
    pub allows_renewal: bool,
    /// `share.auto.offset.reset`.
    pub reset: OffsetReset,
    /// `millrace.share.retry.backoff.ms`: the delay after the first delivery, which doubles with each further one. 0 turns it off.
    pub retry_backoff_ms: u64,
    /// `millrace.share.retry.backoff.max.ms`.
    pub retry_backoff_max_ms: u64,
    /// `None` if failed records are archived without a dead letter.
    pub dead_letters: Option<DeadLetterTarget>,
}

impl Default for DeliveryRules {
    fn default() -> Self {
        ShareConfig::default().of_group(&MetadataImage::default(), "")
    }
}

/// Where a group starts in a partition for which it has no start offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OffsetReset {
    /// At the start of the log.
    Earliest,
    /// At its end.
    #[default]
    Latest,
    /// At the first record that is at most this old. Milliseconds, not negative.
    ByDuration(i64),
}

impl OffsetReset {
    /// Parses a value of `share.auto.offset.reset`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => duration_ms(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// Parses `PnDTnHnMn.nS` as Java does, which allows a sign before the whole and before each number. The sum must not be negative.
#[must_use]
pub fn duration_ms(text: &str) -> Option<i64> {
    const SECOND_NS: i128 = 1_000_000_000;
    let sign = |text: &str| if text.starts_with('-') { -1 } else { 1 };
    let text = text.to_ascii_uppercase();
    let body = text.strip_prefix(['+', '-']).unwrap_or(&text).strip_prefix('P')?;
    let (date, time) = body.split_once('T').unwrap_or((body, ""));
    let (mut rest, mut ns) = ([date, time], 0);
    for (part, unit, seconds) in [(0, 'D', 86_400), (1, 'H', 3_600), (1, 'M', 60), (1, 'S', 1)] {
        let Some((number, after)) = rest[part].split_once(unit) else { continue };
        rest[part] = after;
        let (whole, fraction) =
            number.split_once(['.', ',']).filter(|_| unit == 'S').unwrap_or((number, ""));
        if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        ns += i128::from(whole.parse::<i64>().ok()?.checked_mul(seconds)?) * SECOND_NS;
        ns += sign(whole) * format!("{fraction:0<9}").parse::<i128>().ok()?;
    }
    ns *= sign(&text);
    let is_complete = rest == ["", ""] && !body.is_empty() && !body.ends_with('T');
    (is_complete && ns >= 0 && i64::try_from(ns / SECOND_NS).is_ok())
        .then(|| i64::try_from(ns / 1_000_000).unwrap_or(i64::MAX))
}

/// Where the dead letters of a group go (KIP-1191).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetterTarget {
    /// `errors.deadletterqueue.topic.name`.
    pub topic: Arc<str>,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copies_records: bool,
}

#[cfg(test)]
mod tests {
    use millrace_metadata::configs::ResourceKind;
    use millrace_metadata::features::SHARE_VERSION;
    use millrace_metadata::image_builder::ImageBuilder;
    use millrace_metadata::record::{Config, FeatureLevel};

    use super::*;

    fn rules(feature_level: i16, settings: &str) -> DeliveryRules {
        let mut builder = ImageBuilder::new(&MetadataImage::default());
        builder.apply(FeatureLevel { name: SHARE_VERSION.into(), feature_level }.into()).unwrap();
        for (name, value) in settings.split(';').filter_map(|it| it.split_once('=')) {
            let (name, value) = (name.into(), Some(value.into()));
            let resource_type = ResourceKind::GROUP.0;
            let config = Config { resource_type, resource_name: "g".into(), name, value };
            builder.apply(config.into()).unwrap();
        }
        ShareConfig::default().of_group(builder.image(), "g")
    }

    #[test]
    fn settings_of_a_group_apply_within_the_current_bounds() {
        let settings = "share.record.lock.duration.ms=1000;share.delivery.count.limit=25;share.partition.max.record.locks= 300;\
            share.isolation.level=read_committed;share.renew.acknowledge.enable=FALSE;share.auto.offset.reset=earliest;\
            millrace.share.retry.backoff.ms=7;millrace.share.retry.backoff.max.ms=8;errors.deadletterqueue.topic.name=dlq.a;\
            errors.deadletterqueue.copy.record.enable=True";
        let expected = DeliveryRules {
            lock_ms: 15_000,
            delivery_limit: 10,
            locks_max: 300,
            reads_committed: true,
            allows_renewal: false,
            reset: OffsetReset::Earliest,
            retry_backoff_ms: 7,
            retry_backoff_max_ms: 8,
            dead_letters: Some(DeadLetterTarget { topic: "dlq.a".into(), copies_records: true }),
        };
        assert_eq!(rules(2, settings), expected);
        assert_eq!(rules(1, settings).dead_letters, None);
        assert_eq!(rules(2, "errors.deadletterqueue.topic.name= "), DeliveryRules::default());
    }

    #[test]
    fn durations_are_parsed_as_in_java() {
        for (text, ms) in [
            ("P1DT2H3M4.5S", 93_784_500),
            ("+pt1,0019s", 1_001),
            ("PT1.S", 1_000),
            ("PT1M-0.5S", 59_500),
            ("-P-1D", 86_400_000),
            ("PT9223372036854775807S", i64::MAX),
        ] {
            assert_eq!(duration_ms(text), Some(ms), "{text}");
        }
        let invalid = " P PT P1DT P1H PT1D P1W PT1S1M PT1.5H PT.5S PT1.+5S PT1.0000000001S -PT0.0001S PT1 PTäS P999999999999999D";
        for text in invalid.split(' ') {
            assert_eq!(duration_ms(text), None, "{text}");
        }
    }
}
