//! The settings of single groups, which `kafka-configs --entity-type groups` changes.

use std::str::FromStr;
use std::sync::Arc;

use super::configs::{ConfigMap, ConfigResource, Configs, ResourceKind};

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

    /// The value of a setting. `name` lacks the kind.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&'a str> {
        let value = self.values?.get(format!("{}.{name}", self.kind).as_str())?;
        Some(value.trim_matches(|c| c <= ' '))
    }

    /// The same for a number.
    #[must_use]
    pub fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name)?.parse().ok()
    }
}
