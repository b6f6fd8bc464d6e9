//! The features that a node of a cluster supports.

use std::collections::BTreeMap;

use millrace_metadata::bootstrap::feature_ranges;
use millrace_metadata::features::KRAFT_VERSION;
use millrace_metadata::mirrors::MIRROR_FEATURE;
use millrace_metadata::record::FeatureRange;

/// The features that the controllers require of a broker. `kraft.version` only tells how the controllers find each other, and the broker
/// understands both levels.
pub(crate) fn supported_features() -> Vec<FeatureRange> {
    let quorum = FeatureRange {
        name: KRAFT_VERSION.into(),
        min_supported_version: 0,
        max_supported_version: 1,
    };
    feature_ranges().into_iter().chain([quorum, MIRROR_FEATURE.into()]).collect()
}

/// The finalized features of a cluster that this release does not support.
pub(super) fn unsupported_features(finalized: &BTreeMap<String, i16>) -> String {
    let supported = supported_features();
    let range = |name: &str| {
        let range = supported.iter().find(|range| range.name == *name);
        range.map_or((0, 0), |range| (range.min_supported_version, range.max_supported_version))
    };
    let unsupported = finalized.iter().filter_map(|(name, level)| {
        let (min, max) = range(name);
        let is_supported = *level == 0 || (min..=max).contains(level);
        (!is_supported).then(|| format!("{name}={level} (supported: {min} to {max})"))
    });
    unsupported.collect::<Vec<_>>().join(", ")
}
