//! The settings of single groups, which `kafka-configs --entity-type groups` changes.

use std::str::FromStr;
use std::sync::Arc;

use super::configs::{ConfigMap, ConfigResource, Configs, ResourceKind};
use super::features::{LEVEL_DEAD_LETTERS, SHARE_VERSION};
use super::image::MetadataImage;

/// The setting that names the dead-letter topic of a share group.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The setting that names the assignor of a streams group.
pub const STREAMS_ASSIGNOR: &str = "streams.assignor.name";
/// The only assignor of streams groups.
pub const STICKY: &str = "sticky";

/// The settings of one group that override the broker's.
///
/// The values were within the broker's bounds when they were set. The bounds may have changed since.
#[derive(Debug, Clone, Copy)]
pub struct GroupOverrides<'a> {
    kind: &'a str,
    values: Option<&'a ConfigMap>,
}

impl<'a> GroupOverrides<'a> {
    /// Looks up the overrides of a group whose names begin with `kind`, such as `consumer`.
    #[must_use]
    pub fn of(configs: &'a Configs, kind: &'a str, group_id: &str) -> Self {
        let resource = ConfigResource { kind: ResourceKind::GROUP, name: Arc::from(group_id) };
        Self { kind, values: configs.get(&resource).map(|values| &**values) }
    }

    /// The overrides of the same group whose names begin with another `kind`.
    #[must_use]
    pub const fn with_kind(self, kind: &'a str) -> Self {
        Self { kind, values: self.values }
    }

    /// The value of a setting. `name` lacks the kind.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&'a str> {
        // A group has few settings, and a search needs no allocation for the full name.
        let (_, value) = self.values?.iter().find(|(key, _)| {
            key.strip_prefix(self.kind).and_then(|rest| rest.strip_prefix('.')) == Some(name)
        })?;
        Some(value.trim_matches(|c| c <= ' '))
    }

    /// The same for a number.
    #[must_use]
    pub fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name)?.parse().ok()
    }

    /// The same for a Boolean.
    #[must_use]
    pub fn boolean(&self, name: &str) -> Option<bool> {
        self.text(name).map(|text| text.eq_ignore_ascii_case("true"))
    }
}

/// The topic that a value of [`DEAD_LETTER_TOPIC`] names.
#[must_use]
pub fn dead_letter_topic(value: &str) -> Option<&str> {
    Some(value.trim_matches(|c| c <= ' ')).filter(|name| !name.is_empty())
}

/// Checks that a feature can be set to `level` without dropping records that should get dead letters.
///
/// # Errors
/// With the reason and the remedy.
pub fn check_dead_letters_kept(
    image: &MetadataImage,
    feature: &str,
    level: i16,
) -> Result<(), String> {
    if feature != SHARE_VERSION || level >= LEVEL_DEAD_LETTERS || !image.features.has_dead_letters()
    {
        return Ok(());
    }
    let mut groups = image.configs.iter().filter(|(resource, values)| {
        resource.kind == ResourceKind::GROUP
            && values.get(DEAD_LETTER_TOPIC).is_some_and(|it| dead_letter_topic(it).is_some())
    });
    let Some((first, _)) = groups.next() else { return Ok(()) };
    Err(format!(
        "Groups with a dead-letter topic ({} in all, such as {:.255}) would drop the records that they give up. Delete their \
         {DEAD_LETTER_TOPIC} first, or accept the loss with --unsafe.",
        1 + groups.count(),
        first.name
    ))
}
