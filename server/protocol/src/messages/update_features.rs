//! UpdateFeatures, API key 57. Versions 0 to 2, flexible.
//!
//! - 1: upgrade type, `validate_only`.
//! - 2: no results for individual features.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Changes finalized features (KIP-584).
    pub struct UpdateFeaturesRequest(0..=2, flexible 0..) {
        timeout_ms: i32 = 60_000,
        feature_updates: Vec<UpdateFeaturesRequestFeatureUpdate>,
        validate_only: bool [1..],
    }

    /// An element of [`UpdateFeaturesRequest::feature_updates`].
    pub struct UpdateFeaturesRequestFeatureUpdate {
        feature: Str,
        max_version_level: i16,
        allow_downgrade: bool [0..=0],
        /// 1 upgrade, 2 safe downgrade, 3 unsafe downgrade.
        upgrade_type: i8 [1..] = 1,
    }

    /// The result of the feature update.
    pub struct UpdateFeaturesResponse(0..=2, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        results: Vec<UpdateFeaturesResponseFeature> [..=1],
    }

    /// An element of [`UpdateFeaturesResponse::results`].
    pub struct UpdateFeaturesResponseFeature {
        feature: Str,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
