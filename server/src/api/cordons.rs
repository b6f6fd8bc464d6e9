//! Delays the response to a change of `cordoned.log.dirs` until the controllers act on it.
//!
//! The setting has paths, which only its broker understands. The controllers learn the ids of the directories from a later heartbeat.

use std::collections::BTreeSet;

use millrace_metadata::broker_config::BrokerOverrides;
use millrace_metadata::controller::call::ConfigOp;
use millrace_metadata::record::LEVEL_CORDONED;

use super::Broker;
use super::api_error::ApiError;
use crate::limits::{CORDON_WAIT_MS, METADATA_CHECK_INTERVAL_MS};
use crate::protocol::ErrorCode;
use crate::protocol::messages::alter_configs::AlterConfigsRequestResource;
use crate::protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequestResource;

pub(super) const CORDONED: &str = "cordoned.log.dirs";

pub(super) struct CordonChange<'a> {
    op: ConfigOp,
    paths: Option<&'a str>,
}

impl<'a> CordonChange<'a> {
    pub(super) fn of_changes(resource: &'a IncrementalAlterConfigsRequestResource) -> Option<Self> {
        let config = resource.configs.iter().find(|config| config.name == CORDONED)?;
        Some(Self {
            op: ConfigOp::from_id(config.config_operation)?,
            paths: config.value.as_deref(),
        })
    }

    /// AlterConfigs deletes the settings that it omits.
    pub(super) fn of_values(resource: &'a AlterConfigsRequestResource) -> Self {
        let config = resource.configs.iter().find(|config| config.name == CORDONED);
        let paths = config.and_then(|config| config.value.as_deref());
        Self { op: if paths.is_some() { ConfigOp::Set } else { ConfigOp::Delete }, paths }
    }

    /// Waits until the metadata have this change, and then the registration that follows from it.
    pub(super) async fn await_effect(&self, broker: &Broker) -> Result<(), ApiError> {
        let env = broker.client.env();
        let deadline = env.now().plus_ms(CORDON_WAIT_MS);
        let mut was_stored = false;
        while env.now() < deadline && !broker.client.is_stopping() {
            let overrides = BrokerOverrides::of(&broker.image().configs, broker.node_id());
            was_stored |= self.is_in(overrides.broker.get(CORDONED).map(String::as_str));
            if was_stored && are_cordons_registered(broker) {
                return Ok(());
            }
            env.sleep_until(env.now().plus_ms(METADATA_CHECK_INTERVAL_MS)).await;
        }
        let message = "The settings are stored, but the controllers have not confirmed the cordoned log directories. Repeat the request.";
        Err(ApiError::with_message(ErrorCode::RequestTimedOut, message))
    }

    fn is_in(&self, stored: Option<&str>) -> bool {
        let (named, found) = (items(self.paths), items(stored));
        match self.op {
            ConfigOp::Set => stored.is_some() && named == found,
            ConfigOp::Delete => stored.is_none(),
            ConfigOp::Append => named.is_subset(&found),
            ConfigOp::Subtract => stored.is_some() && named.is_disjoint(&found),
        }
    }
}

fn items(list: Option<&str>) -> BTreeSet<&str> {
    list.unwrap_or_default().split(',').map(str::trim).filter(|it| !it.is_empty()).collect()
}

fn are_cordons_registered(broker: &Broker) -> bool {
    let (image, config) = (broker.image(), broker.current_config());
    let log_dirs = broker.client.log_dirs();
    let ids: Vec<_> = config.cordoned_log_dirs.iter().filter_map(|it| log_dirs.id(*it)).collect();
    image.features.metadata_version() < LEVEL_CORDONED
        || image.cluster.broker(broker.node_id()).is_none_or(|own| {
            own.uncordoned_dirs().eq(own.log_dirs.iter().copied().filter(|id| !ids.contains(id)))
        })
}
