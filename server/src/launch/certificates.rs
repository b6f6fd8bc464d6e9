//! Keeps the TLS certificates of a running broker up to date.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{LaunchError, engine_error};
use crate::api::Broker;

/// How often files and dynamic settings are compared with the certificates in use. Milliseconds.
const RELOAD_INTERVAL_MS: u64 = 1_000;

/// Applies the dynamic settings before a shard accepts its first connection. Shard 0 then watches for changes.
pub(super) async fn open(broker: &Rc<Broker>) -> Result<(), LaunchError> {
    if broker.config.tls.contexts.is_empty() {
        return Ok(());
    }
    let (env, config, current) =
        (broker.client.env(), Arc::clone(&broker.config), broker.current_config());
    env.run_blocking(move || config.tls.open(&current.tls)).await.map_err(engine_error)??;
    watch(broker);
    Ok(())
}

pub(super) fn watch(broker: &Rc<Broker>) {
    if broker.client.shard() == 0 && !broker.config.tls.contexts.is_empty() {
        broker.client.env().spawn(refresh(Rc::clone(broker)));
    }
}

/// Whether this thread keeps the certificates and keys of all listeners up to date. A controller does until a broker runs beside it.
pub(super) fn is_responsible(broker: &Broker) -> bool {
    let is_relieved =
        broker.controller.as_ref().is_some_and(|it| it.report.has_broker.load(Ordering::Relaxed));
    !is_relieved && !broker.client.is_stopping()
}

async fn refresh(broker: Rc<Broker>) {
    let env = broker.client.env();
    while is_responsible(&broker) {
        env.sleep_until(env.now().plus_ms(RELOAD_INTERVAL_MS)).await;
        let (config, current) = (Arc::clone(&broker.config), broker.current_config());
        if let Err(error) = env.run_blocking(move || config.tls.refresh(&current.tls)).await {
            tracing::warn!(%error, "cannot look for new TLS certificates");
        }
    }
}
