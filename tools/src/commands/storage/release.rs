//! The levels of features that `--release-version` and `--feature` select.

use std::collections::BTreeMap;

use millrace_metadata::bootstrap::{INITIAL_METADATA_VERSION, SUPPORTED_FEATURES};
use millrace_metadata::features::{
    ELR_VERSION, GROUP_VERSION, KRAFT_VERSION, METADATA_VERSION, METADATA_VERSION_MAX,
    METADATA_VERSION_MIN, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION,
};

use crate::commands::error::{CommandError, invalid};

/// The names of the levels of `metadata.version`, from the lowest.
const NAMES: [&str; (METADATA_VERSION_MAX - METADATA_VERSION_MIN + 1) as usize] = [
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2",
    "3.7-IV0", "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0",
    "4.0-IV1", "4.0-IV2", "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0",
    "4.4-IV0", "4.4-IV1", "4.4-IV2",
];
/// The lowest `metadata.version` that allows `kraft.version` 1: 3.9-IV0.
pub(in crate::commands) const DYNAMIC_QUORUM_LEVEL: i16 = 21;
/// The lowest one with SCRAM credentials: 3.5-IV2.
pub(super) const SCRAM_LEVEL: i16 = 11;
/// The lowest one with eligible leader replicas: 4.0-IV1.
const ELR_LEVEL: i16 = 23;
/// Each feature with its default levels, and the `metadata.version` from which each applies. The order is Kafka's.
const DEFAULTS: [(&str, &[(i16, i16)]); 6] = [
    (KRAFT_VERSION, &[(1, DYNAMIC_QUORUM_LEVEL)]),
    (TRANSACTION_VERSION, &[(2, 24)]),
    (GROUP_VERSION, &[(1, 22)]),
    (ELR_VERSION, &[(1, 26)]),
    (SHARE_VERSION, &[(1, 28), (2, 31)]),
    (STREAMS_VERSION, &[(1, 29)]),
];
/// The features that need a `metadata.version` above level 0.
const DEPENDENCIES: [(&str, i16); 2] =
    [(KRAFT_VERSION, DYNAMIC_QUORUM_LEVEL), (ELR_VERSION, ELR_LEVEL)];

/// The features of a new cluster.
pub(super) struct Release {
    pub(super) metadata_version: i16,
    /// The other features, some of them at level 0.
    pub(super) levels: BTreeMap<String, i16>,
}

fn releases() -> impl Iterator<Item = (i16, &'static str)> + Clone {
    (METADATA_VERSION_MIN..).zip(NAMES)
}

pub(in crate::commands) fn known_name(level: i16) -> Option<&'static str> {
    releases().find(|(it, _)| *it == level).map(|(_, name)| name)
}

pub(in crate::commands) fn name_of(level: i16) -> &'static str {
    known_name(level).unwrap_or("unknown")
}

/// The levels of the other features in the release with this `metadata.version`.
pub(in crate::commands) fn default_levels(metadata_version: i16) -> [(&'static str, i16); 6] {
    DEFAULTS.map(|(name, steps)| {
        let reached = steps.iter().rfind(|(_, since)| metadata_version >= *since);
        (name, reached.map_or(0, |(level, _)| *level))
    })
}

/// The `metadata.version` that Kafka declares as necessary for a level. It declares none for `kraft.version`.
pub(super) fn dependency(name: &str, level: i16) -> Option<i16> {
    (name == ELR_VERSION && level > 0).then_some(ELR_LEVEL)
}

/// Accepts `4.0-IV1`, and `4.0` or `4.0.1` for the last level of a release.
pub(in crate::commands) fn parse_release(text: &str, level_max: i16) -> Result<i16, CommandError> {
    let key = text.split('.').take(2).collect::<Vec<_>>().join(".");
    let known = releases().filter(|(level, _)| *level <= level_max);
    let is_named = |name: &str| name == key || name.split('-').next() == Some(&key);
    match known.clone().filter(|(_, name)| is_named(name)).last() {
        Some((level, _)) => Ok(level),
        None => invalid(format!(
            "Unknown metadata.version '{text}'. Supported metadata.version are: {}",
            known.map(|(_, name)| name).collect::<Vec<_>>().join(", ")
        )),
    }
}

/// Splits `NAME=LEVEL`.
pub(in crate::commands) fn parse_level(text: &str) -> Result<(&str, i16), CommandError> {
    match text.split_once('=').map(|(name, level)| (name.trim(), level.trim().parse())) {
        Some((name, Ok(level))) => Ok((name, level)),
        _ => invalid(format!("--feature {text} must have the form name=level")),
    }
}

/// Like [`parse_level`], for a feature and a level that this release knows.
pub(super) fn parse_feature(text: &str) -> Result<(String, i16), CommandError> {
    let (name, level) = parse_level(text)?;
    let mut known: BTreeMap<_, _> =
        SUPPORTED_FEATURES.iter().map(|&(name, min, max)| (name, min..=max)).collect();
    known.insert(KRAFT_VERSION, 0..=1);
    match known.get(name) {
        Some(range) if range.contains(&level) => Ok((name.to_owned(), level)),
        Some(range) => invalid(format!(
            "{name} has no level {level}: use {} to {}",
            range.start(),
            range.end()
        )),
        None => invalid(format!(
            "Unsupported feature: {name}. Supported features are: {}",
            known.into_keys().collect::<Vec<_>>().join(", ")
        )),
    }
}

impl Release {
    /// As in Kafka, levels that are not stable need `unstable.feature.versions.enable`.
    pub(super) fn select(
        release: Option<&str>,
        features: &[String],
        allows_unstable: bool,
    ) -> Result<Self, CommandError> {
        let level_max =
            if allows_unstable { METADATA_VERSION_MAX } else { INITIAL_METADATA_VERSION };
        let mut levels: BTreeMap<_, _> =
            features.iter().map(|text| parse_feature(text)).collect::<Result<_, _>>()?;
        let metadata_version = match (release, levels.remove(METADATA_VERSION)) {
            (Some(_), Some(_)) => {
                return invalid("use either --release-version or --feature metadata.version");
            }
            (Some(text), None) => parse_release(text, level_max)?,
            (None, Some(level)) if level > level_max => {
                return invalid(format!("metadata.version {} is not yet stable.", name_of(level)));
            }
            (None, level) => level.unwrap_or(INITIAL_METADATA_VERSION),
        };
        for (name, level) in default_levels(metadata_version) {
            // The kind of quorum decides `kraft.version`.
            if level > 0 && name != KRAFT_VERSION {
                levels.entry(name.to_owned()).or_insert(level);
            }
        }
        Ok(Self { metadata_version, levels })
    }

    pub(super) fn check_dependencies(&self) -> Result<(), CommandError> {
        for (name, needed) in DEPENDENCIES {
            let level = self.levels.get(name).copied().unwrap_or_default();
            if level > 0 && self.metadata_version < needed {
                return invalid(format!(
                    "{name} could not be set to {level} because it depends on {METADATA_VERSION} level {needed} ({})",
                    name_of(needed)
                ));
            }
        }
        Ok(())
    }
}
