//! UpdateFeatures, versions 0 to 2.
//!
//! Changes the levels of finalized features, all or none of them (KIP-584). Instead of an upgrade type, version 0
//! has a flag that allows safe downgrades. Up to version 1, a successful response has a result for each feature.

use millrace_metadata::controller::call::{FeatureUpdate, StoreFeature, UpdateFeatures};
use millrace_metadata::features::SHARE_VERSION;
use millrace_metadata::group_config::check_dead_letters_kept;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{NodeContext, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::protocol::ErrorCode;
use crate::protocol::messages::update_features::{
    UpdateFeaturesRequestFeatureUpdate, UpdateFeaturesResponseFeature,
};
use crate::protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let error = update(node, context, &request).await.err().unwrap_or(ApiError::NONE);
    let has_results = context.version() <= 1 && error == ApiError::NONE;
    let results = if has_results { request.feature_updates } else { Vec::new() };
    let results = results.into_iter().map(|update| UpdateFeaturesResponseFeature {
        feature: update.feature,
        ..UpdateFeaturesResponseFeature::default()
    });
    UpdateFeaturesResponse {
        error_code: error.code,
        error_message: error.message,
        results: results.collect(),
        ..UpdateFeaturesResponse::default()
    }
}

/// Stores a feature that a client is about to use, if the metadata only imply it. The release before, which cannot continue with the
/// client's records, refuses to start from then on.
pub(super) async fn store_if_implied(node: &NodeContext, name: &'static str) {
    if node.image().features.is_implied(name) {
        // If the metadata log is offline, the next start implies the feature again.
        node.call_controller(StoreFeature { name }).await.ok();
    }
}

async fn update(
    node: &NodeContext,
    context: &RequestContext,
    request: &UpdateFeaturesRequest,
) -> Result<(), ApiError> {
    node.authorize(context, Operation::Alter, Resource::Cluster).map_err(ApiError::from_code)?;
    let update = |update: &UpdateFeaturesRequestFeatureUpdate| FeatureUpdate {
        name: update.feature.to_string(),
        level: update.max_version_level,
        upgrade_type: upgrade_type(context, update),
    };
    let call = UpdateFeatures {
        updates: request.feature_updates.iter().map(update).collect(),
        validate_only: request.validate_only,
    };
    node.call_controller(call).await?.map_err(|error| {
        let message = format!("No feature was updated, because one update is invalid: {error}");
        ApiError::with_message(error.error_code(), message)
    })
}

fn upgrade_type(context: &RequestContext, update: &UpdateFeaturesRequestFeatureUpdate) -> i8 {
    match (context.version(), update.allow_downgrade) {
        (0, true) => SAFE_DOWNGRADE,
        (0, false) => UPGRADE,
        _ => update.upgrade_type,
    }
}

/// Refuses a safe downgrade that would drop dead letters, which Kafka's controllers would accept.
pub(super) fn check_before_forwarding(
    node: &NodeContext,
    context: &RequestContext,
    request: &UpdateFeaturesRequest,
) -> Result<(), ApiError> {
    // The last update of a feature counts.
    let update = request.feature_updates.iter().rfind(|it| it.feature == *SHARE_VERSION);
    if let Some(update) = update.filter(|it| upgrade_type(context, it) == SAFE_DOWNGRADE)
        && let Err(reason) =
            check_dead_letters_kept(&node.image(), SHARE_VERSION, update.max_version_level)
    {
        node.authorize(context, Operation::Alter, Resource::Cluster)?;
        return Err(ApiError::with_message(ErrorCode::InvalidUpdateVersion, reason));
    }
    Ok(())
}
