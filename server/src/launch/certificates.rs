//! Keeps the TLS certificates of a running broker up to date.

use std::sync::Arc;

use super::{LaunchError, engine_error};
use crate::api::Service;

/// How often files and dynamic settings are compared with the certificates in use. Milliseconds.
const RELOAD_INTERVAL_MS: u64 = 1_000;

/// Applies the dynamic settings before a shard accepts its first connection. Shard 0 then watches for changes.
pub(super) async fn open(node: &Service) -> Result<(), LaunchError> {
    if node.config.tls.contexts.is_empty() {
        return Ok(());
    }
    let (env, config, current) =
        (node.client.env(), Arc::clone(&node.config), node.current_config());
    env.run_blocking(move || config.tls.open(&current.tls)).await.map_err(engine_error)??;
    watch(node);
    Ok(())
}

pub(super) fn watch(node: &Service) {
    if node.client.shard() == 0 && !node.config.tls.contexts.is_empty() {
        node.client.env().spawn(refresh(node.clone()));
    }
}

async fn refresh(node: Service) {
    let env = node.client.env();
    while node.metadata_owner.refreshes_keys() && !node.client.is_stopping() {
        env.sleep_until(env.now().plus_ms(RELOAD_INTERVAL_MS)).await;
        let (config, current) = (Arc::clone(&node.config), node.current_config());
        if let Err(error) = env.run_blocking(move || config.tls.refresh(&current.tls)).await {
            tracing::warn!(%error, "cannot look for new TLS certificates");
        }
    }
}
